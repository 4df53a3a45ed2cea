mod codec;

use thiserror::Error;

use crate::text::Name;
use crate::{Lsn, Seqno, ShardName};

/// Whether a failed operation may have happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// The operation had no effect and is safe to retry.
    Determinate,
    /// The operation may have taken effect, or still may. Read the shard before retrying.
    Indeterminate,
}

/// An error response from a node. [`Error::kind`] says whether the operation may still have taken effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Error {
    /// Too many requests are in flight (W6). Retry after a short delay.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// The RW's disk is full (W5). Reads continue; writes resume when space is freed.
    #[error(
        "the RW's disk is full: writes are rejected until space is freed; truncate or delete shards, or add space"
    )]
    DiskFull,
    /// This node is read-only. Send the write to `rw`.
    #[error("{}", not_writable(.rw))]
    NotWritable {
        /// The RW's address; empty if unknown.
        rw: String,
    },
    /// An RO, or an RW that may have been superseded, could not meet the consistency level before the deadline. Also returned for a write
    /// that such an RW rejected on possibly stale state; nothing was written. Retry, use another node, or choose a weaker level.
    #[error("the node cannot meet the requested consistency level (applied LSN {applied}): {why}")]
    ReplicaBehind {
        /// The node's applied LSN.
        applied: Lsn,
        /// What the node was waiting for.
        why: String,
    },
    /// The request is invalid. The text says why.
    #[error("invalid argument: {0}")]
    InvalidArgument(String),
    /// A truncate of a shard that was never written.
    #[error("the shard does not exist")]
    UnknownShard,
    /// A truncate above the head. Nothing was removed.
    #[error("cannot truncate beyond the head (seqno {head}); nothing was removed")]
    CutAboveHead {
        /// The shard's head.
        head: Seqno,
    },
    /// An attempt to create, at a given seqno, a shard that already exists.
    #[error("the shard already exists; its head is {head}")]
    NotEmpty {
        /// The shard's head.
        head: Seqno,
    },
    /// A watch that starts at a truncated entry.
    #[error("entries before seqno {lo} were truncated; start at {lo} or later")]
    TooFarBack {
        /// The shard's lowest seqno.
        lo: Seqno,
    },
    /// The node is shutting down. Use another node, or retry later.
    #[error("the node is stopping")]
    Stopping,
    /// The write is in the log, but its commit condition was not met before the deadline (W8). The text names the condition.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// Too few ROs are attached for the commit mode, and the RW is configured to reject such writes. Nothing was written.
    #[error(
        "too few ROs for the commit quorum: {needed} required, {attached} available; nothing was written"
    )]
    TooFewReplicas {
        /// Attached ROs that count toward the commit quorum.
        attached: u32,
        /// ROs that the commit mode waits for.
        needed: u32,
    },
    /// The user lacks permission. The text says why.
    #[error("denied: {0}")]
    Denied(String),
    /// A write to, or a watch of, a deleted shard.
    #[error("invalid argument: {}", self.parts().1)]
    ShardDeleted {
        /// The shard's name, as it is displayed.
        shard: Box<str>,
        /// Its last head.
        head: Seqno,
        /// In a commit of several operations: the index of the one that failed.
        operation: Option<u32>,
    },
    /// In a commit of several operations, one does not fit its shard.
    #[error("invalid argument: {}", self.parts().1)]
    OperationFailed {
        /// The operation's index.
        index: u32,
        /// The shard's name, as it is displayed.
        shard: Box<str>,
        /// The cause.
        why: Box<str>,
    },
    /// An append would exceed the memory quota. That persists until data is removed. The text has the figures.
    #[error("overloaded: {}", self.parts().1)]
    MemoryQuota(String),
    /// The request id belongs to another write. The text says what became of that one.
    #[error("invalid argument: {}", self.parts().1)]
    IdReused(String),
    /// A retry's receipt, if it had one, may have been dropped (I3).
    #[error("outcome unknown: {}", self.parts().1)]
    IdExpired,
    /// A feed starts after changes that the log does not have. The text says why.
    #[error("invalid argument: {}", self.parts().1)]
    HistoryLost(String),
    /// The node cannot read a history file. Use another node.
    #[error("the node cannot meet the requested consistency level (applied LSN {applied}): {}", self.parts().1)]
    HistoryUnreadable {
        /// The node's applied LSN.
        applied: Lsn,
        /// The cause.
        why: String,
    },
}

fn not_writable(rw: &str) -> String {
    if rw.is_empty() {
        "this node is read-only and does not know the RW's address".into()
    } else {
        format!("this node is read-only: the RW is at {rw}")
    }
}

impl Error {
    /// The error for a write to, or a watch of, a shard that was deleted with this head.
    pub fn shard_deleted(shard: &ShardName, head: Seqno) -> Error {
        Error::ShardDeleted { shard: Name(shard.as_str()).to_string().into(), head, operation: None }
    }

    /// The error of a commit whose operation at `index` does not fit its shard. `why` must not name the shard.
    pub fn operation_failed(index: u32, shard: &ShardName, why: &str) -> Error {
        Error::OperationFailed { index, shard: Name(shard.as_str()).to_string().into(), why: why.into() }
    }

    /// Removes the shard's name from an error that a receipt can hold (X5).
    pub fn erase_shard_name(&mut self) {
        if let Error::ShardDeleted { shard, .. } | Error::OperationFailed { shard, .. } = self {
            *shard = "(erased)".into();
        }
    }

    /// Whether the operation may have happened.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Unknown(_) | Error::IdExpired => ErrorKind::Indeterminate,
            _ => ErrorKind::Determinate,
        }
    }

    /// Whether the same request may succeed later, unchanged.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Error::Overloaded(_)
                | Error::MemoryQuota(_)
                | Error::HistoryUnreadable { .. }
                | Error::DiskFull
                | Error::ReplicaBehind { .. }
                | Error::Stopping
                | Error::TooFewReplicas { .. }
        )
    }
}
