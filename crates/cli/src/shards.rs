mod long;

use clap::Args;
use headwater_client::{Client, ClientError, Shards};
use headwater_protocol::limits::SHARDS_NAMES_MAX;
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, ShardName};
use serde_json::json;

use crate::cluster::{ClusterArgs, ReadArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Which names to list.
#[derive(Args, Debug)]
pub(crate) struct ShardsArgs {
    /// List only names with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// List only names that sort after this one
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    after: String,
    /// Maximum number of names
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = crate::arguments::limit)]
    limit: u64,
    /// Also show each shard's bounds, size and last LSN
    #[arg(long)]
    long: bool,
    /// Include deleted shards; implies --long
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    read: ReadArgs,
}

/// Lists shards.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: ShardsArgs) -> Result<Exit, Failure> {
    let (client, consistency) = cluster.connect(&args.read).await?;
    if args.long || args.deleted {
        return long::run(out, &client, &args, consistency).await;
    }
    let page = list(&client, &args.prefix, &args.after, args.limit, consistency)
        .await
        .map_err(Failure::of("cannot list shards"))?;
    let json = json!({
        "shards": page.names,
        "more": page.more,
        "lsn": page.reflects.lsn,
        "served": page.reflects.served.name(),
    });
    out.emit(&json, || page.names.iter().map(|name| format!("{}\n", Name(name.as_str()))).collect())?;
    note_more(out, page.more);
    Ok(Exit::Done)
}

fn note_more(out: Output, more: bool) {
    if more && !out.is_json() {
        out.note("more shards follow; raise --limit, or pass the last name to --after");
    }
}

/// Every shard whose name begins with `prefix`.
pub(crate) async fn all(
    client: &Client,
    prefix: &str,
    consistency: Consistency,
) -> Result<Vec<ShardName>, ClientError> {
    Ok(list(client, prefix, "", u64::MAX, consistency).await?.names)
}

/// Reads up to `limit` names, page by page.
async fn list(
    client: &Client,
    prefix: &str,
    after: &str,
    limit: u64,
    consistency: Consistency,
) -> Result<Shards, ClientError> {
    let mut names: Vec<ShardName> = Vec::new();
    loop {
        let wanted = (limit - names.len() as u64).min(SHARDS_NAMES_MAX.into()) as u32;
        let mut page =
            client.shards(prefix, names.last().map_or(after, ShardName::as_str), wanted, consistency).await?;
        let more = page.more && !page.names.is_empty();
        names.append(&mut page.names);
        if !more || names.len() as u64 >= limit {
            return Ok(Shards { names, ..page });
        }
    }
}
