//! Builds and sends atomic commits.

use headwater_client::{Bytes, Client, Condition, Lsn, Operation, Outcome, Seqno, ShardName};
use pyo3::prelude::*;

use crate::arguments::Arg;
use crate::errors::Failure;
use crate::results::{Committed, unsupported};

/// Conditions and operations for `commit`. Each method adds one, and returns this object.
#[pyclass(module = "headwater")]
pub(crate) struct Commit(pub(crate) headwater_client::Commit);

type This<'py> = PyRefMut<'py, Commit>;

fn require(mut commit: This<'_>, condition: Condition) -> This<'_> {
    commit.0.conditions.push(condition);
    commit
}

fn apply(mut commit: This<'_>, operation: Operation) -> This<'_> {
    commit.0.operations.push(operation);
    commit
}

#[pymethods]
impl Commit {
    #[new]
    fn new() -> Commit {
        Commit(headwater_client::Commit::new())
    }

    /// Requires this head, or with None a shard that was never written. It never holds for a deleted shard.
    fn if_head(this: This<'_>, shard: Arg<ShardName>, expected: Option<Arg<Seqno>>) -> This<'_> {
        require(this, Condition::Head { shard: shard.0, expected: expected.map(|seqno| seqno.0) })
    }

    /// Requires this `Shard.lsn`, or with 0 a shard that was never written.
    fn if_version(this: This<'_>, shard: Arg<ShardName>, lsn: Arg<Lsn>) -> This<'_> {
        require(this, Condition::Version { shard: shard.0, lsn: lsn.0 })
    }

    /// Requires that no shard with this prefix has changed after the LSN `since`.
    fn if_prefix_unchanged(this: This<'_>, prefix: String, since: Arg<Lsn>) -> This<'_> {
        require(this, Condition::PrefixUnchanged { prefix, since: since.0 })
    }

    /// Adds an entry after the head, or at 0 in a new shard.
    fn append(this: This<'_>, shard: Arg<ShardName>, data: Arg<Bytes>) -> This<'_> {
        apply(this, Operation::Append { shard: shard.0, data: data.0 })
    }

    /// Creates a shard with its first entry at `seqno`.
    fn begin(this: This<'_>, shard: Arg<ShardName>, seqno: Arg<Seqno>, data: Arg<Bytes>) -> This<'_> {
        apply(this, Operation::Begin { shard: shard.0, seqno: seqno.0, data: data.0 })
    }

    /// Reuses the name of a deleted shard. `seqno` must exceed its last head.
    fn recreate(this: This<'_>, shard: Arg<ShardName>, seqno: Arg<Seqno>, data: Arg<Bytes>) -> This<'_> {
        apply(this, Operation::Recreate { shard: shard.0, seqno: seqno.0, data: data.0 })
    }

    /// Removes the entries below the seqno `before`.
    fn truncate(this: This<'_>, shard: Arg<ShardName>, before: Arg<Seqno>) -> This<'_> {
        apply(this, Operation::Truncate { shard: shard.0, cut: before.0 })
    }

    /// Deletes a shard.
    fn delete(this: This<'_>, shard: Arg<ShardName>) -> This<'_> {
        apply(this, Operation::Delete { shard: shard.0 })
    }
}

pub(crate) async fn send(client: Client, commit: headwater_client::Commit) -> Result<Committed, Failure> {
    match client.commit(&commit).await? {
        Outcome::Committed { lsn, effects } => Ok(Committed(lsn, effects)),
        Outcome::Conflict { condition, head, deleted, .. } => {
            let shard = commit.conditions.get(condition as usize).map_or("", Condition::name).into();
            Err(Failure::Conflict { condition, shard, head, deleted })
        }
        other => Err(unsupported(other).into()),
    }
}
