use clap::Args;
use headwater_json::EntryJson;
use headwater_protocol::ShardName;
use headwater_protocol::text::Name;
use serde_json::json;

use crate::cluster::{ClusterArgs, ReadArgs, shard_name};
use crate::data::preview;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::{time, units};

/// Arguments of `head`.
#[derive(Args, Debug)]
pub(crate) struct HeadArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    /// Print only the entry data, byte for byte
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    #[command(flatten)]
    read: ReadArgs,
}

/// Shows a shard's newest entry.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: HeadArgs) -> Result<Exit, Failure> {
    let (client, consistency) = cluster.connect(&args.read).await?;
    let shard = &args.shard;
    let name = Name(shard.as_str());
    let head = client.head_with_meta(shard, consistency).await.map_err(Failure::shard(shard))?;
    let (meta, head) = (head.meta(), head.result);
    let exit = if head.entry.is_some() { Exit::Done } else { Exit::Nothing };
    if args.raw {
        match &head.entry {
            Some(entry) => out.raw(&entry.data)?,
            None => out.note(format_args!("shard {name} does not exist or is deleted")),
        }
        return Ok(exit);
    }
    let (lsn, served) = (head.reflects.lsn, head.reflects.served.name());
    let entry = head.entry.as_ref().map(|entry| EntryJson::new(entry, meta));
    let json = json!({ "shard": shard, "entry": entry, "lsn": lsn, "served": served });
    out.emit(&json, || match &head.entry {
        Some(entry) => format!(
            "{name} is at {} ({}{}); as of LSN {lsn}, served: {served}\n{}",
            entry.seqno,
            units::bytes(entry.data.len() as u64),
            meta.map_or_else(String::new, |meta| format!(
                ", LSN {}, {}",
                meta.lsn,
                time::format(meta.time_ms)
            )),
            std::str::from_utf8(&entry.data).map_or_else(|_| preview(&entry.data, 80), str::to_owned),
        ),
        None => format!("{name} does not exist or is deleted; as of LSN {lsn}, served: {served}"),
    })?;
    Ok(exit)
}
