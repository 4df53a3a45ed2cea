use clap::Args;
use headwater_client::ReadFrom;
use headwater_protocol::text::Name;
use headwater_protocol::{Seqno, ShardName};
use serde_json::json;

use crate::arguments::number_in;
use crate::cas::{self, committed};
use crate::cluster::{ClusterArgs, WriteArgs, shard_name};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::input::DataArgs;
use crate::output::Output;

/// Arguments of `append`.
#[derive(Args, Debug)]
pub(crate) struct AppendArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    #[command(flatten)]
    data: DataArgs,
    /// Shard for this writer's receipts; with --sequence, makes the command safe to repeat
    #[arg(long, value_name = "NAME", value_parser = shard_name, requires = "sequence", conflicts_with = "request_id")]
    producer: Option<ShardName>,
    /// Number of this append: the producer's previous one plus 1, or the same one to repeat it
    #[arg(long, value_name = "N", value_parser = number_in(0..=Seqno::MAX.get()), requires = "producer")]
    sequence: Option<u64>,
    #[command(flatten)]
    write: WriteArgs,
}

/// Arguments of `put`.
#[derive(Args, Debug)]
pub(crate) struct PutArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    #[command(flatten)]
    data: DataArgs,
    #[command(flatten)]
    write: WriteArgs,
}

const REPEAT: &str = "Repeat this command; it cannot write the entry twice";

/// Appends, or recreates a deleted shard.
pub(crate) async fn put(out: Output, cluster: &ClusterArgs, args: PutArgs) -> Result<Exit, Failure> {
    let (shard, data) = (&args.shard, args.data.read()?);
    let client = args.write.client(cluster, ReadFrom::Replicas).await?;
    let advice = match args.write.request_id {
        Some(_) => REPEAT,
        None => "Without --request-id, repeating this command can write the entry twice",
    };
    let failed = |error| Failure::shard(shard)(error).if_unknown(advice, None);
    let (seqno, lsn) = client.put(shard, data).await.map_err(failed)?;
    committed(out, shard, seqno, lsn)
}

/// Without an id or a producer, it uses a compare-and-set, so that an unknown outcome can name the entry's seqno.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: AppendArgs) -> Result<Exit, Failure> {
    let data = args.data.read()?;
    let client = args.write.client(cluster, ReadFrom::Replicas).await?;
    let shard = &args.shard;
    let failed = |error| Failure::shard(shard)(error).if_unknown(REPEAT, None);
    if args.write.request_id.is_some() {
        let (seqno, lsn) = client.append(shard, data).await.map_err(failed)?;
        return committed(out, shard, seqno, lsn);
    }
    let Some((producer, sequence)) = args.producer.zip(args.sequence) else {
        let mut expected = None;
        let appended = client.append_traced(shard, data, |head| expected = head).await;
        let (seqno, lsn) = appended.map_err(|error| cas::failed(shard, expected, error))?;
        return committed(out, shard, seqno, lsn);
    };
    let done = client.append_once(&producer, sequence, shard, data).await.map_err(failed)?;
    let (seqno, lsn, repeated) = (done.seqno, done.lsn, done.repeated);
    let json = json!({ "shard": shard, "committed": true, "seqno": seqno, "lsn": lsn, "repeated": repeated });
    Ok(out.outcome(Exit::Done, &json, || {
        let written = if repeated { "already written" } else { "written" };
        format!("{written}: entry {seqno} of {}; LSN {lsn}", Name(shard.as_str()))
    }))
}
