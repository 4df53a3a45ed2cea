//! `headwater shards --long`: bounds, sizes and tombstones.

use headwater_client::{Client, ClientError, List};
use headwater_json::ShardJson;
use headwater_protocol::limits::SHARDS_NAMES_MAX;
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, ShardInfo};
use serde_json::json;

use super::{ShardsArgs, note_more};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

pub(super) async fn run(
    out: Output,
    client: &Client,
    args: &ShardsArgs,
    consistency: Consistency,
) -> Result<Exit, Failure> {
    let list = list(client, args, consistency).await.map_err(Failure::of("cannot list shards"))?;
    let json = json!({
        "shards": Vec::from_iter(list.shards.iter().map(|shard| &shard.name)),
        "details": Vec::from_iter(list.shards.iter().map(|shard| ShardJson::new(&shard.name, Some(shard)))),
        "more": list.more,
        "lsn": list.reflects.lsn,
        "served": list.reflects.served.name(),
    });
    out.emit(&json, || {
        let header = ["shard", "first", "head", "entries", "size", "last LSN"];
        let mut table = out.table(header, &header[1..]).optional(&["last LSN", "first", "entries"]);
        for shard in &list.shards {
            table.add_row([
                Name(shard.name.as_str()).to_string(),
                if shard.deleted { "deleted".into() } else { shard.lo.to_string() },
                shard.head.to_string(),
                units::count(shard.entries()),
                units::bytes(shard.data_bytes),
                shard.lsn.to_string(),
            ]);
        }
        table.to_string()
    })?;
    note_more(out, list.more);
    Ok(Exit::Done)
}

/// Reads up to `--limit` shards, page by page.
async fn list(client: &Client, args: &ShardsArgs, consistency: Consistency) -> Result<List, ClientError> {
    let mut shards: Vec<ShardInfo> = Vec::new();
    loop {
        let wanted = (args.limit - shards.len() as u64).min(SHARDS_NAMES_MAX.into()) as u32;
        let after = shards.last().map_or(args.after.as_str(), |shard| shard.name.as_str());
        let mut page = if args.deleted {
            client.list_with_deleted(&args.prefix, after, wanted, consistency).await?
        } else {
            client.list(&args.prefix, after, wanted, consistency).await?
        };
        let more = page.more && !page.shards.is_empty();
        shards.append(&mut page.shards);
        if !more || shards.len() as u64 >= args.limit {
            page.shards = shards;
            return Ok(page);
        }
    }
}
