//! Atomic commits: conditions and operations on several shards that take effect together or not at all.

use bytes::Bytes;

use crate::limits::{
    COMMIT_CONDITIONS_MAX, COMMIT_OPERATIONS_MAX, COMMIT_PREFIXES_MAX, SHARD_NAME_BYTES_MAX,
};
use crate::{Error, Lsn, Seqno, ShardName};

/// What each condition and operation counts toward a commit's size, besides its name and data.
pub const ITEM_BYTES: usize = 16;

/// Conditions and operations. If every condition holds, the operations are applied in order, at one LSN.
///
/// ```
/// # use headwater_protocol::{Seqno, ShardName, commit::Commit};
/// let (orders, audit) = (ShardName::new("orders")?, ShardName::new("audit")?);
/// let commit = Commit::new().if_head(&orders, Some(Seqno::ZERO)).append(&orders, "paid").append(&audit, "payment");
/// assert_eq!(commit.operations.len(), 2);
/// # Ok::<(), headwater_protocol::InvalidName>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
#[must_use]
pub struct Commit {
    /// Checked against the state before the first operation.
    pub conditions: Vec<Condition>,
    /// Each sees the effects of those before it.
    pub operations: Vec<Operation>,
}

/// A requirement on the state before a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Condition {
    /// The shard's head is `expected`. It never holds for a deleted shard.
    Head {
        /// The shard.
        shard: ShardName,
        /// The head; none if the shard must never have been written.
        expected: Option<Seqno>,
    },
    /// The shard's last append, truncate or deletion has exactly this LSN.
    Version {
        /// The shard.
        shard: ShardName,
        /// Its [`ShardInfo::lsn`](crate::ShardInfo::lsn); zero if it must never have been written.
        lsn: Lsn,
    },
    /// No shard with this prefix was created, changed or deleted after `since`.
    PrefixUnchanged {
        /// The prefix of the names; empty for all.
        prefix: String,
        /// The LSN of the state that was read.
        since: Lsn,
    },
}

/// A change to one shard. An operation that does not fit its shard fails the whole commit with an error.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Operation {
    /// Adds an entry after the head, or at 0 in a new shard.
    Append {
        /// The shard.
        shard: ShardName,
        /// The entry's bytes.
        data: Bytes,
    },
    /// Creates a shard that was never written, with its first entry at `seqno`.
    Begin {
        /// The shard.
        shard: ShardName,
        /// The first entry's seqno.
        seqno: Seqno,
        /// The entry's bytes.
        data: Bytes,
    },
    /// Removes the entries below `cut`, never the head.
    Truncate {
        /// The shard.
        shard: ShardName,
        /// The new lowest seqno.
        cut: Seqno,
    },
    /// Removes all entries. A tombstone keeps the last head, and rejects every write but [`Operation::Recreate`].
    /// Deleting a deleted shard has no effect.
    Delete {
        /// The shard.
        shard: ShardName,
    },
    /// Reuses the name of a deleted shard.
    Recreate {
        /// The shard.
        shard: ShardName,
        /// The first entry's seqno. It must exceed the deleted head, so that no stale compare-and-set can match.
        seqno: Seqno,
        /// The entry's bytes.
        data: Bytes,
    },
}

/// What one operation did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Effect {
    /// It added the entry with this seqno.
    Appended(Seqno),
    /// It removed this number of entries.
    Removed(u64),
}

/// The result of a commit. A conflict is not an error.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[must_use]
pub enum Outcome {
    /// All operations are durable and visible.
    Committed {
        /// A read at this LSN or later sees all of them.
        lsn: Lsn,
        /// One effect per operation, in order.
        effects: Vec<Effect>,
    },
    /// A condition does not hold, and nothing was written.
    Conflict {
        /// The index of the first such condition.
        condition: u32,
        /// The head of its shard, or the last head if that is deleted. None for a prefix or an unwritten shard.
        head: Option<Seqno>,
        /// Whether its shard is deleted.
        deleted: bool,
        /// A read at this LSN or later sees the conflicting state.
        lsn: Lsn,
    },
}

impl Commit {
    /// A commit without conditions or operations.
    pub fn new() -> Commit {
        Commit::default()
    }

    /// Adds a [`Condition::Head`].
    pub fn if_head(mut self, shard: &ShardName, expected: Option<Seqno>) -> Commit {
        self.conditions.push(Condition::Head { shard: shard.clone(), expected });
        self
    }

    /// Adds a [`Condition::Version`].
    pub fn if_version(mut self, shard: &ShardName, lsn: Lsn) -> Commit {
        self.conditions.push(Condition::Version { shard: shard.clone(), lsn });
        self
    }

    /// Adds a [`Condition::PrefixUnchanged`].
    pub fn if_prefix_unchanged(mut self, prefix: impl Into<String>, since: Lsn) -> Commit {
        self.conditions.push(Condition::PrefixUnchanged { prefix: prefix.into(), since });
        self
    }

    /// Adds an [`Operation::Append`].
    pub fn append(self, shard: &ShardName, data: impl Into<Bytes>) -> Commit {
        self.then(Operation::Append { shard: shard.clone(), data: data.into() })
    }

    /// Adds an [`Operation::Begin`].
    pub fn begin(self, shard: &ShardName, seqno: Seqno, data: impl Into<Bytes>) -> Commit {
        self.then(Operation::Begin { shard: shard.clone(), seqno, data: data.into() })
    }

    /// Adds an [`Operation::Truncate`].
    pub fn truncate(self, shard: &ShardName, cut: Seqno) -> Commit {
        self.then(Operation::Truncate { shard: shard.clone(), cut })
    }

    /// Adds an [`Operation::Delete`].
    pub fn delete(self, shard: &ShardName) -> Commit {
        self.then(Operation::Delete { shard: shard.clone() })
    }

    /// Adds an [`Operation::Recreate`].
    pub fn recreate(self, shard: &ShardName, seqno: Seqno, data: impl Into<Bytes>) -> Commit {
        self.then(Operation::Recreate { shard: shard.clone(), seqno, data: data.into() })
    }

    fn then(mut self, operation: Operation) -> Commit {
        self.operations.push(operation);
        self
    }

    /// Its size: the names and data, and [`ITEM_BYTES`] per condition and operation.
    pub fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| ITEM_BYTES + condition.name().len());
        conditions.chain(self.operations.iter().map(Operation::bytes)).sum()
    }

    /// Checks the limits of a node with this `entry_bytes_max`.
    ///
    /// That setting also limits the [size](Commit::bytes) of the commit. A commit with one operation may exceed
    /// it by 3,584 bytes, so that an entry of the largest size can have conditions.
    pub fn check(&self, entry_bytes_max: usize) -> Result<(), Error> {
        let limit = |what: &str, found: usize, max: usize| {
            if found <= max {
                return Ok(());
            }
            Err(Error::InvalidArgument(format!("the commit exceeds the limit of {max} {what}")))
        };
        limit("conditions", self.conditions.len(), COMMIT_CONDITIONS_MAX)?;
        limit("operations", self.operations.len(), COMMIT_OPERATIONS_MAX)?;
        let prefixes = self.conditions.iter().filter(|c| matches!(c, Condition::PrefixUnchanged { .. }));
        limit("conditions on a prefix", prefixes.count(), COMMIT_PREFIXES_MAX)?;
        let longest = self.conditions.iter().map(|condition| condition.name().len()).max();
        limit("bytes in a prefix", longest.unwrap_or(0), SHARD_NAME_BYTES_MAX)?;
        let mut bytes_max = entry_bytes_max;
        if let [operation] = self.operations.as_slice() {
            limit("bytes in an entry (see entry_bytes_max)", operation.data().len(), entry_bytes_max)?;
            bytes_max += 3584;
        }
        limit("bytes (see entry_bytes_max)", self.bytes(), bytes_max)
    }
}

impl Condition {
    /// The shard's name, or the prefix.
    pub fn name(&self) -> &str {
        match self {
            Condition::Head { shard, .. } | Condition::Version { shard, .. } => shard.as_str(),
            Condition::PrefixUnchanged { prefix, .. } => prefix,
        }
    }
}

impl Operation {
    /// The shard that it changes.
    pub fn shard(&self) -> &ShardName {
        let (Operation::Append { shard, .. }
        | Operation::Begin { shard, .. }
        | Operation::Truncate { shard, .. }
        | Operation::Delete { shard }
        | Operation::Recreate { shard, .. }) = self;
        shard
    }

    /// The bytes of the entry that it adds; empty if it adds none.
    pub fn data(&self) -> &[u8] {
        match self {
            Operation::Append { data, .. }
            | Operation::Begin { data, .. }
            | Operation::Recreate { data, .. } => data,
            Operation::Truncate { .. } | Operation::Delete { .. } => &[],
        }
    }

    /// What it counts toward [`Commit::bytes`].
    pub fn bytes(&self) -> usize {
        ITEM_BYTES + self.shard().as_str().len() + self.data().len()
    }
}

impl Outcome {
    /// The LSN that the outcome reflects.
    pub fn lsn(&self) -> Lsn {
        let (Outcome::Committed { lsn, .. } | Outcome::Conflict { lsn, .. }) = self;
        *lsn
    }
}
