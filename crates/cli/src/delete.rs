//! `headwater delete` and `headwater recreate`.

use clap::Args;
use headwater_client::{Commit, Effect, Outcome, ReadFrom};
use headwater_protocol::text::Name;
use headwater_protocol::{Seqno, ShardName};
use serde_json::json;

use crate::cas::committed;
use crate::cluster::{ClusterArgs, WriteArgs, seqno, shard_name};
use crate::commit::{describe_head, unexpected};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::input::DataArgs;
use crate::output::Output;
use crate::units;

/// Arguments of `delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    /// Seqno of the current head; the shard is deleted only if it matches
    #[arg(long, value_name = "SEQNO", value_parser = seqno)]
    expected: Option<Seqno>,
    #[command(flatten)]
    write: WriteArgs,
}

/// Arguments of `recreate`.
#[derive(Args, Debug)]
pub(crate) struct RecreateArgs {
    /// Name of a deleted shard
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    #[command(flatten)]
    data: DataArgs,
    #[command(flatten)]
    write: WriteArgs,
}

/// Deletes a shard.
pub(crate) async fn delete(out: Output, cluster: &ClusterArgs, args: DeleteArgs) -> Result<Exit, Failure> {
    let client = args.write.client(cluster, ReadFrom::Replicas).await?;
    let shard = &args.shard;
    let commit = args.expected.map_or_else(Commit::new, |head| Commit::new().if_head(shard, Some(head)));
    let outcome = client.commit(&commit.delete(shard)).await.map_err(|error| {
        let advice =
            "Repeat this command; without --expected, it would also delete a shard that was recreated since";
        Failure::shard(shard)(error).if_unknown(advice, None)
    })?;
    match outcome {
        Outcome::Committed { lsn, ref effects } => {
            let [Effect::Removed(removed)] = effects[..] else { return Err(unexpected(&outcome)) };
            let json = json!({ "shard": shard, "committed": true, "removed": removed, "lsn": lsn });
            Ok(out.outcome(Exit::Done, &json, || match (Name(shard.as_str()), removed) {
                (name, 0) => format!("{name} was already deleted; LSN {lsn}"),
                (name, _) => {
                    format!("deleted {name} and its {}; LSN {lsn}", units::of(removed, "entry", "entries"))
                }
            }))
        }
        Outcome::Conflict { head, deleted, lsn, .. } => {
            let json =
                json!({ "shard": shard, "committed": false, "head": head, "deleted": deleted, "lsn": lsn });
            let state = describe_head(shard.as_str(), head, deleted);
            Ok(out.outcome(Exit::Mismatch, &json, || format!("not written: {state}")))
        }
        _ => Err(unexpected(&outcome)),
    }
}

/// Writes the first entry of a deleted shard's successor.
pub(crate) async fn recreate(
    out: Output,
    cluster: &ClusterArgs,
    args: RecreateArgs,
) -> Result<Exit, Failure> {
    let data = args.data.read()?;
    let client = args.write.client(cluster, ReadFrom::Replicas).await?;
    let shard = &args.shard;
    let (seqno, lsn) = client.recreate(shard, data).await.map_err(|error| {
        Failure::shard(shard)(error).if_unknown("Repeat this command; it fails if the shard exists", None)
    })?;
    committed(out, shard, seqno, lsn)
}
