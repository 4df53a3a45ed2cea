mod cursor_file;
mod prefix;

use std::pin::pin;

use clap::Args;
use headwater_client::ReadFrom;
use headwater_json::EntryJson;
use headwater_protocol::text::Name;
use headwater_protocol::{Seqno, ShardName};

use crate::cluster::{ClusterArgs, seqno, shard_name};
use crate::data::watch_line;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Arguments of `watch`.
#[derive(Args, Debug)]
pub(crate) struct WatchArgs {
    /// Shard name; required unless --prefix is given
    #[arg(value_parser = shard_name, required_unless_present = "prefix")]
    #[arg(conflicts_with_all = ["prefix", "existing", "cursor", "skip_gaps"])]
    shard: Option<ShardName>,
    /// First seqno to print [default: the next write]
    #[arg(long = "start", value_name = "SEQNO", value_parser = seqno, conflicts_with = "prefix")]
    start: Option<Seqno>,
    #[command(flatten)]
    prefix: prefix::PrefixArgs,
}

/// Shows a shard's entries as each becomes visible, until it is interrupted.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: WatchArgs) -> Result<Exit, Failure> {
    let Some(shard) = &args.shard else { return prefix::run(out, cluster, args.prefix).await };
    let client = cluster.client(ReadFrom::Replicas).await?;
    let of = || Failure::shard(shard);
    let watch = match args.start {
        Some(start) => client.watch_with_meta(shard, start).await,
        None => client.watch_next_with_meta(shard).await,
    };
    let mut watch = watch.map_err(of())?;
    let mut abandoned = pin!(out.abandoned());
    loop {
        let entry = tokio::select! {
            entry = watch.next_with_meta() => entry,
            // `headwater watch … | head` ends though nothing more is written.
            () = &mut abandoned => return Ok(Exit::Done),
        };
        let Some((entry, meta)) = entry.transpose().map_err(of())? else { break };
        out.emit(&EntryJson::new(&entry, meta), || watch_line(&entry, meta))?;
    }
    Err(Failure::Failed(format!(
        "shard {}: no node can resume the watch; check `headwater status`",
        Name(shard.as_str())
    )))
}
