//! The parts of an atomic commit, as the log records them.

use std::ops::RangeInclusive;

use bytes::Bytes;
use headwater_protocol::{Seqno, ShardName};

use crate::change::Change;

/// What a [`Step`] does. The values are its codes in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum StepKind {
    /// Adds an entry one past the head, or the first entry of a shard that was never written.
    Append = 1,
    /// Removes a shard's lowest entries, never the head.
    Truncate = 2,
    /// Removes all entries and leaves a tombstone.
    Delete = 3,
    /// Replaces a tombstone with an entry above its head.
    Recreate = 4,
    /// Removes a tombstone, after which the name counts as never written (T6). It needs log format 4.
    Expire = 5,
}

impl StepKind {
    /// The kind with this code in a commit record. An expiry has its own encoding.
    pub fn from_code(code: u8) -> Option<StepKind> {
        [StepKind::Append, StepKind::Truncate, StepKind::Delete, StepKind::Recreate]
            .into_iter()
            .find(|kind| *kind as u8 == code)
    }

    /// Whether it adds an entry. The other kinds remove entries or a tombstone.
    pub fn adds(self) -> bool {
        matches!(self, StepKind::Append | StepKind::Recreate)
    }

    /// Its name in the output of programs.
    pub fn name(self) -> &'static str {
        match self {
            StepKind::Append => "append",
            StepKind::Truncate => "truncate",
            StepKind::Delete => "delete",
            StepKind::Recreate => "recreate",
            StepKind::Expire => "expire",
        }
    }
}

/// One change to one shard within an atomic commit. It names the seqnos that it adds or removes, so it can be
/// stamped without the shard's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// What it does.
    pub kind: StepKind,
    /// The shard.
    pub shard: ShardName,
    /// The added entry, or the first removed one.
    pub first: Seqno,
    /// The added entry, or the last removed one.
    pub last: Seqno,
    /// The added entry's bytes, in their own allocation; empty if it removes entries. For an expiry, its scope.
    pub data: Bytes,
}

impl Step {
    /// A step of a kind that adds the entry `seqno`.
    pub fn adding(kind: StepKind, shard: ShardName, seqno: Seqno, data: Bytes) -> Step {
        debug_assert!(kind.adds());
        Step { kind, shard, first: seqno, last: seqno, data }
    }

    /// A step of a kind that removes the entries `[first, last]`.
    pub fn removing(kind: StepKind, shard: ShardName, first: Seqno, last: Seqno) -> Step {
        debug_assert!(!kind.adds() && first <= last);
        Step { kind, shard, first, last, data: Bytes::new() }
    }

    /// The expiry of a tombstone at `head`. The log [remembers](crate::ShardLog::expired) only its *scope*: the first
    /// `scope_bytes` of its name. Panics if the name is shorter.
    pub fn expiring(shard: ShardName, head: Seqno, scope_bytes: usize) -> Step {
        let data = Bytes::copy_from_slice(&shard.as_str().as_bytes()[..scope_bytes]);
        Step { kind: StepKind::Expire, shard, first: head, last: head, data }
    }

    /// The seqnos whose pages it must stamp (R3). A deletion includes the seqno past the head, the only one
    /// that a scan from beyond the head checks: a recreated shard need not start there.
    pub fn touched(&self) -> RangeInclusive<Seqno> {
        let past = self.last.next().filter(|_| self.kind == StepKind::Delete);
        self.first..=past.unwrap_or(self.last)
    }

    /// The format 1 change with the same effect, if there is one.
    pub fn to_change(&self) -> Option<Change> {
        self.clone().into_change().ok()
    }

    /// Like [`Step::to_change`], without the allocation that sharing its data needs.
    #[inline]
    pub fn into_change(self) -> Result<Change, Step> {
        match (self.kind, self.last.next()) {
            (StepKind::Append, _) => {
                Ok(Change::Append { shard: self.shard, seqno: self.first, data: self.data })
            }
            (StepKind::Truncate, Some(cut)) => Ok(Change::Truncate { shard: self.shard, cut }),
            _ => Err(self),
        }
    }
}
