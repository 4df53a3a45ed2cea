//! `headwater commit`: an atomic commit from a JSON document.

mod document;

use std::path::PathBuf;

use clap::Args;
use headwater_client::{Commit, Condition, Outcome, ReadFrom};
use headwater_json::EffectJson;
use headwater_protocol::Seqno;
use headwater_protocol::text::Name;
use serde_json::json;

use crate::cluster::{ClusterArgs, WriteArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

/// Arguments of `commit`.
#[derive(Args, Debug)]
pub(crate) struct CommitCommandArgs {
    /// JSON document with the conditions and operations, or `-` for standard input
    file: PathBuf,
    #[command(flatten)]
    write: WriteArgs,
}

/// Sends one atomic commit.
pub(crate) async fn run(
    out: Output,
    cluster: &ClusterArgs,
    args: CommitCommandArgs,
) -> Result<Exit, Failure> {
    let commit = document::read(&args.file)?;
    let client = args.write.client(cluster, ReadFrom::Replicas).await?;
    let outcome = client.commit(&commit).await.map_err(|error| {
        let advice = "All operations take effect, or none. The commit is safe to repeat if it has a `head` condition \
                      on a shard that it appends to";
        Failure::of(subject(&commit))(error).if_unknown(advice, None)
    })?;
    match &outcome {
        Outcome::Committed { lsn, effects } => {
            let json = json!({ "committed": true, "effects": EffectJson::all(&commit, effects), "lsn": lsn });
            Ok(out.outcome(Exit::Done, &json, || {
                format!("committed {}; LSN {lsn}", units::of(effects.len() as u64, "operation", "operations"))
            }))
        }
        &Outcome::Conflict { condition, head, deleted, lsn } => {
            let state = match commit.conditions.get(condition as usize).ok_or_else(|| unexpected(&outcome))? {
                Condition::PrefixUnchanged { prefix, since } => {
                    format!("a shard with the prefix {} changed after LSN {since}", Name(prefix))
                }
                Condition::Version { shard, lsn } => {
                    format!("the last change of {} is not at LSN {lsn}", Name(shard.as_str()))
                }
                other => describe_head(other.name(), head, deleted),
            };
            let json = json!({ "committed": false, "condition": condition, "head": head, "deleted": deleted, "lsn": lsn });
            Ok(out.outcome(Exit::Mismatch, &json, || {
                format!("not written: condition {condition} failed: {state}")
            }))
        }
        _ => Err(unexpected(&outcome)),
    }
}

/// The start of an error message. The RW names the failed operation only if there are several.
fn subject(commit: &Commit) -> String {
    match &commit.operations[..] {
        [only] => format!("cannot commit the operation at index 0, on shard {}", Name(only.shard().as_str())),
        _ => "cannot commit".into(),
    }
}

/// The state of a shard whose head is not the expected one.
pub(crate) fn describe_head(shard: &str, head: Option<Seqno>, deleted: bool) -> String {
    match (Name(shard), head) {
        (name, Some(head)) if deleted => format!("{name} was deleted at seqno {head}"),
        (name, Some(head)) => format!("the head of {name} is {head}"),
        (name, None) => format!("{name} does not exist"),
    }
}

/// An outcome that does not fit the commit. The write may have happened.
pub(crate) fn unexpected(outcome: &Outcome) -> Failure {
    let error = headwater_protocol::Error::Unknown(format!("the RW sent an unexpected result: {outcome:?}"));
    Failure::of("cannot commit")(error.into())
}
