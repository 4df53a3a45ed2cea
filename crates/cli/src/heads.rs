//! `headwater heads`: several shards at one LSN.

use clap::Args;
use headwater_json::HeadJson;
use headwater_protocol::text::Name;
use headwater_protocol::{Entry, ShardInfo, ShardName};
use serde_json::json;

use crate::cluster::{ClusterArgs, ReadArgs, shard_name};
use crate::data::{meta_cells, preview};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

/// Arguments of `heads`.
#[derive(Args, Debug)]
pub(crate) struct HeadsArgs {
    /// Shard names
    #[arg(value_name = "SHARD", value_parser = shard_name, required = true)]
    shards: Vec<ShardName>,
    #[command(flatten)]
    read: ReadArgs,
}

/// Shows each shard's newest entry. A missing shard is part of the result, not a failure.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: HeadsArgs) -> Result<Exit, Failure> {
    let (client, consistency) = cluster.connect(&args.read).await?;
    let heads = client
        .heads_with_meta(&args.shards, consistency)
        .await
        .map_err(Failure::of("cannot read the heads"))?;
    let shards = || args.shards.iter().zip(heads.shards());
    let entry = |info: &ShardInfo| Some(Entry { seqno: info.head, data: info.head_data.clone()? });
    let rows = shards().map(|(name, (info, meta))| HeadJson::new(name, info, meta));
    let (lsn, served) = (heads.result.reflects.lsn, heads.result.reflects.served.name());
    out.emit(&json!({ "shards": Vec::from_iter(rows), "lsn": lsn, "served": served }), || {
        let mut table = out
            .table(["shard", "head", "LSN", "time", "size", "data"], &["head", "LSN", "time", "size"])
            .optional(&["time", "LSN"]);
        for (name, (info, meta)) in shards() {
            let (size, data) = match (info, info.and_then(entry)) {
                (_, Some(Entry { data, .. })) => (units::bytes(data.len() as u64), preview(&data, 60)),
                (Some(_), None) => ("deleted".into(), String::new()),
                (None, None) => ("missing".into(), String::new()),
            };
            let head = info.map_or_else(String::new, |info| info.head.to_string());
            let [lsn, time] = meta_cells(meta);
            table.add_row([Name(name.as_str()).to_string(), head, lsn, time, size, data]);
        }
        format!("{table}\nas of LSN {lsn}, served: {served}")
    })?;
    Ok(Exit::Done)
}
