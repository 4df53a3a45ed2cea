use clap::Args;
use headwater_client::ReadFrom;
use headwater_protocol::text::Name;
use headwater_protocol::{Seqno, ShardName};
use serde_json::json;

use crate::cluster::{ClusterArgs, WriteArgs, seqno, shard_name};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

/// Arguments of `truncate`.
#[derive(Args, Debug)]
pub(crate) struct TruncateArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    /// First seqno to keep, at most the head; earlier entries are removed
    #[arg(value_parser = seqno)]
    cut: Seqno,
    #[command(flatten)]
    write: WriteArgs,
}

/// Removes a shard's oldest entries.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: TruncateArgs) -> Result<Exit, Failure> {
    let client = args.write.client(cluster, ReadFrom::Replicas).await?;
    let (shard, cut) = (&args.shard, args.cut);
    let done = client.truncate(shard, cut).await.map_err(Failure::shard(shard))?;
    let json = json!({ "shard": shard, "cut": cut, "removed": done.removed, "lsn": done.lsn });
    Ok(out.outcome(Exit::Done, &json, || {
        let removed = units::of(done.removed, "entry", "entries");
        format!("removed {removed} of {} below {cut}; LSN {}", Name(shard.as_str()), done.lsn)
    }))
}
