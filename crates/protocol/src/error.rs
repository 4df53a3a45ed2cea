use std::fmt::Display;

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
}

fn not_writable(rw: &str) -> String {
    if rw.is_empty() {
        "this node is read-only and does not know the RW's address".into()
    } else {
        format!("this node is read-only: the RW is at {rw}")
    }
}

// `Error` is exhaustive and version 1 clients must decode it, so these texts mark the newer kinds of error.
pub(crate) const SHARD_DELETED: &str = "the shard was deleted";
pub(crate) const BEFORE_DELETED_HEAD: &str = " ended at seqno ";
const AFTER_DELETED_HEAD: &str = "; to reuse the name, recreate it at a higher seqno";
const MEMORY_QUOTA: &str = "the memory quota is exhausted";
const UPGRADE_NEEDED: &str = "this write needs log format 2";
const FORMAT_3_NEEDED: &str = "needs log format 3; run `headwater upgrade-format`";
const FORMAT_4_NEEDED: &str = "needs log format 4; run `headwater upgrade-format`";
const ID_REUSED: &str = "the request id was used for another write";
const ID_EXPIRED: &str = "the request id has expired";
const HISTORY_UNREADABLE: &str = "it cannot read its history";
const HISTORY_LOST: &str = "the position is not in this cluster's history";

impl Error {
    /// The [`Error::InvalidArgument`] for a write to, or a watch of, a shard that was deleted with this head.
    pub fn shard_deleted(shard: &ShardName, head: Seqno) -> Error {
        let shard = Name(shard.as_str());
        Error::InvalidArgument(format!(
            "{SHARD_DELETED}: {shard}{BEFORE_DELETED_HEAD}{head}{AFTER_DELETED_HEAD}"
        ))
    }

    /// Whether this is an [`Error::shard_deleted`].
    pub fn is_shard_deleted(&self) -> bool {
        matches!(self, Error::InvalidArgument(text) if text.starts_with(SHARD_DELETED))
    }

    /// The last head of the shard, if this is an [`Error::shard_deleted`].
    pub fn deleted_head(&self) -> Option<Seqno> {
        let Error::InvalidArgument(text) = self else { return None };
        // From the end, because the shard's name can contain any text.
        let (before, _) = text.strip_prefix(SHARD_DELETED)?.rsplit_once(AFTER_DELETED_HEAD)?;
        Seqno::new(before.rsplit(' ').next()?.parse().ok()?).ok()
    }

    /// The [`Error::Overloaded`] for an append past the memory quota. It persists until data is removed.
    pub fn memory_quota(detail: impl Display) -> Error {
        Error::Overloaded(format!("{MEMORY_QUOTA}: {detail}"))
    }

    /// Whether this is an [`Error::memory_quota`].
    pub fn is_memory_quota(&self) -> bool {
        matches!(self, Error::Overloaded(text) if text.starts_with(MEMORY_QUOTA))
    }

    /// The [`Error::InvalidArgument`] for a write whose record some member could not read. `detail` names it.
    pub fn upgrade_needed(detail: impl Display) -> Error {
        Error::InvalidArgument(format!("{UPGRADE_NEEDED}: {detail}"))
    }

    /// The [`Error::InvalidArgument`] for a `feature` that needs the LSNs and times of entries.
    pub fn needs_format_3(feature: &str) -> Error {
        Error::InvalidArgument(format!("{feature} {FORMAT_3_NEEDED}"))
    }

    /// The [`Error::InvalidArgument`] for a request id on a log that cannot store it.
    pub fn id_needs_format_4() -> Error {
        Error::needs_format_4("a request id")
    }

    /// Like [`Error::needs_format_3`], for log format 4.
    pub fn needs_format_4(feature: &str) -> Error {
        Error::InvalidArgument(format!("{feature} {FORMAT_4_NEEDED}"))
    }

    /// The [`Error::InvalidArgument`] for a request id whose receipt is for other contents.
    pub fn id_reused() -> Error {
        Error::InvalidArgument(format!("{ID_REUSED}; this one was not executed"))
    }

    /// Whether this is an [`Error::id_reused`].
    pub fn is_id_reused(&self) -> bool {
        matches!(self, Error::InvalidArgument(text) if text.starts_with(ID_REUSED))
    }

    /// The [`Error::Unknown`] for a retry whose receipt, if it had one, may have been dropped.
    pub fn id_expired() -> Error {
        Error::Unknown(format!(
            "{ID_EXPIRED}: too many writes have followed its first attempt. Read the shard before you repeat it"
        ))
    }

    /// Whether this is an [`Error::id_expired`].
    pub fn is_id_expired(&self) -> bool {
        matches!(self, Error::Unknown(text) if text.starts_with(ID_EXPIRED))
    }

    /// The [`Error::InvalidArgument`] for a feed that starts after changes that the log does not have.
    pub fn history_lost(why: impl Display) -> Error {
        Error::InvalidArgument(format!(
            "{HISTORY_LOST}: {why}. Discard the feed's results and start from the beginning"
        ))
    }

    /// Whether this is an [`Error::history_lost`].
    pub fn is_history_lost(&self) -> bool {
        matches!(self, Error::InvalidArgument(text) if text.starts_with(HISTORY_LOST))
    }

    /// Whether the request needs a later log format.
    pub fn is_upgrade_needed(&self) -> bool {
        let Error::InvalidArgument(text) = self else { return false };
        text.starts_with(UPGRADE_NEEDED) || text.ends_with(FORMAT_3_NEEDED) || text.ends_with(FORMAT_4_NEEDED)
    }

    /// The [`Error::ReplicaBehind`] of a node that cannot read a history file. Clients then try another node.
    pub fn history_unreadable(applied: Lsn, why: impl Display) -> Error {
        Error::ReplicaBehind { applied, why: format!("{HISTORY_UNREADABLE}: {why}") }
    }

    /// Whether this is an [`Error::history_unreadable`].
    pub fn is_history_unreadable(&self) -> bool {
        matches!(self, Error::ReplicaBehind { why, .. } if why.starts_with(HISTORY_UNREADABLE))
    }

    /// Whether the operation may have happened.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Unknown(_) => ErrorKind::Indeterminate,
            _ => ErrorKind::Determinate,
        }
    }

    /// Whether the same request may succeed later, unchanged.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Error::Overloaded(_)
                | Error::DiskFull
                | Error::ReplicaBehind { .. }
                | Error::Stopping
                | Error::TooFewReplicas { .. }
        )
    }

    /// The error's code on the wire and its name in `--json` output.
    pub fn code(&self) -> (u16, &'static str) {
        match self {
            Error::Overloaded(_) => (1, "overloaded"),
            Error::DiskFull => (2, "disk-full"),
            Error::NotWritable { .. } => (3, "not-writable"),
            Error::ReplicaBehind { .. } => (4, "replica-behind"),
            Error::InvalidArgument(_) => (5, "invalid-argument"),
            Error::UnknownShard => (6, "unknown-shard"),
            Error::CutAboveHead { .. } => (7, "cut-above-head"),
            Error::NotEmpty { .. } => (8, "not-empty"),
            Error::TooFarBack { .. } => (9, "too-far-back"),
            Error::Stopping => (10, "stopping"),
            Error::Unknown(_) => (11, "unknown"),
            Error::TooFewReplicas { .. } => (12, "too-few-replicas"),
            Error::Denied(_) => (13, "denied"),
        }
    }

    /// The number and the text that go with the code on the wire.
    pub(crate) fn parts(&self) -> (u64, &str) {
        match self {
            Error::Overloaded(text)
            | Error::InvalidArgument(text)
            | Error::Unknown(text)
            | Error::Denied(text) => (0, text),
            Error::NotWritable { rw } => (0, rw),
            Error::ReplicaBehind { applied, why } => (applied.get(), why),
            Error::CutAboveHead { head: seqno }
            | Error::NotEmpty { head: seqno }
            | Error::TooFarBack { lo: seqno } => (seqno.get(), ""),
            Error::TooFewReplicas { attached, needed } => {
                (u64::from(*attached) | u64::from(*needed) << 32, "")
            }
            Error::DiskFull | Error::UnknownShard | Error::Stopping => (0, ""),
        }
    }

    pub(crate) fn from_parts(code: u16, number: u64, text: String) -> Option<Error> {
        let seqno = || Seqno::new(number).ok();
        Some(match code {
            1 => Error::Overloaded(text),
            2 => Error::DiskFull,
            3 => Error::NotWritable { rw: text },
            4 => Error::ReplicaBehind { applied: Lsn::new(number), why: text },
            5 => Error::InvalidArgument(text),
            6 => Error::UnknownShard,
            7 => Error::CutAboveHead { head: seqno()? },
            8 => Error::NotEmpty { head: seqno()? },
            9 => Error::TooFarBack { lo: seqno()? },
            10 => Error::Stopping,
            11 => Error::Unknown(text),
            // The cast takes the low half.
            12 => Error::TooFewReplicas { attached: number as u32, needed: (number >> 32) as u32 },
            13 => Error::Denied(text),
            _ => return None,
        })
    }
}
