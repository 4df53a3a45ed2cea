//! The feed: the changes under a prefix, in commit order. `docs/internals/rules.md` has its O rules.

pub(crate) mod codec;
mod position;

use std::fmt;

use bytes::Bytes;

use crate::text::Name;
use crate::{EntryMeta, Lsn, Seqno, ShardName};
pub use codec::SHARED_BYTES_MIN;
pub use position::{Cursor, FeedPosition, InvalidPosition};

/// Where a feed starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum FeedStart {
    /// With the oldest entries that the log still has. Earlier removals are no gap.
    #[default]
    Beginning,
    /// At the end of the log when a node receives the request. The first batch is empty and marks that point, so wait for it
    /// before a write that the feed must have.
    Now,
    /// After a position from a feed of the same prefix.
    After(FeedPosition),
    /// After the LSN of a write, a read or a snapshot. Unlike a position, it does not identify its cluster.
    AfterLsn(Lsn),
    /// With the first change at or after this time, in Unix milliseconds.
    Since(u64),
}

/// What a [`FeedChange`] did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ChangeKind {
    /// It added the entry `seqno`.
    Append = 1,
    /// It removed the entries up to and including `seqno`.
    Truncate = 2,
    /// It deleted the shard, whose head was `seqno`.
    Delete = 3,
}

impl ChangeKind {
    /// `append`, `truncate` or `delete`.
    pub const fn name(self) -> &'static str {
        match self {
            ChangeKind::Append => "append",
            ChangeKind::Truncate => "truncate",
            ChangeKind::Delete => "delete",
        }
    }
}

/// One change to one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FeedChange {
    /// What it did.
    pub kind: ChangeKind,
    /// The shard.
    pub shard: ShardName,
    /// The added entry, or the last removed one.
    pub seqno: Seqno,
    /// The added entry's data; empty for a removal.
    pub data: Bytes,
    /// Its LSN and commit time; none for an entry from before log format 3.
    pub meta: Option<EntryMeta>,
}

impl FeedChange {
    /// A change with these fields.
    pub fn new(
        kind: ChangeKind,
        shard: ShardName,
        seqno: Seqno,
        data: Bytes,
        meta: Option<EntryMeta>,
    ) -> FeedChange {
        FeedChange { kind, shard, seqno, data, meta }
    }

    /// Its LSN, or 0 if it has none.
    #[inline]
    pub fn lsn(&self) -> Lsn {
        self.meta.map_or(Lsn::ZERO, |meta| meta.lsn)
    }

    /// Whether both belong to one atomic commit. That is unknown, and false, for entries without an LSN.
    #[inline]
    pub fn shares_commit(&self, other: &FeedChange) -> bool {
        self.meta.is_some() && self.lsn() == other.lsn()
    }
}

/// Entries after a feed's position that were truncated or deleted before it reached them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct FeedGap {
    /// The first 100 affected shards by name, each with its last removed seqno.
    pub shards: Vec<(ShardName, Seqno)>,
    /// The number of affected shards, without those whose tombstones have expired.
    pub shard_count: u64,
    /// False if the node could not tell for any of them whether the entries preceded the position.
    pub is_certain: bool,
}

impl fmt::Display for FeedGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_certain { "were" } else { "may have been" };
        write!(f, "entries {verb} truncated or deleted before the feed reached them")?;
        if let Some((shard, last)) = self.shards.first() {
            write!(f, ": up to seqno {last} of shard {}", Name(shard.as_str()))?;
        } else {
            write!(f, ": tombstones have expired")?;
        }
        if self.shard_count > 1 {
            write!(f, " ({} shards in all)", self.shard_count)?;
        }
        Ok(())
    }
}

impl std::error::Error for FeedGap {}

/// Whole commits, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FeedBatch {
    /// The changes. There may be none.
    pub changes: Vec<FeedChange>,
    /// The position after this batch.
    pub position: FeedPosition,
    /// Whether the feed has now passed every change that preceded its start. A later removal can stand for an earlier one.
    pub caught_up: bool,
    /// What the positions of all changes share.
    accepted: Lsn,
    seen: Lsn,
}

impl FeedBatch {
    /// The changes of each commit.
    pub fn commits(&self) -> impl Iterator<Item = &[FeedChange]> {
        self.changes.chunk_by(FeedChange::shares_commit)
    }

    /// Whether it ends at a [clean](Cursor::is_clean) position.
    pub fn is_clean(&self) -> bool {
        self.position.cursor.is_clean()
    }

    /// Takes the changes of the following batch, if the positions of all changes then stay valid.
    pub fn merge(&mut self, next: &mut FeedBatch) -> bool {
        let fits =
            self.position.log == next.position.log && self.accepted == next.accepted && next.is_clean();
        if fits {
            self.changes.append(&mut next.changes);
            (self.position, self.caught_up, self.seen) = (next.position.clone(), next.caught_up, next.seen);
        }
        fits
    }

    /// The position after one of this batch's changes. A feed that starts there delivers the rest of its commit.
    pub fn position_after(&self, change: &FeedChange) -> FeedPosition {
        let cursor = Cursor { seen: self.seen, ..Cursor::after_change(change, self.accepted) };
        let mut position = FeedPosition::new(self.position.log, cursor);
        position.prefix = self.position.prefix;
        position
    }

    /// The position after one of this batch's [commits](FeedBatch::commits), given its last change. A feed that starts there
    /// delivers no more of that commit, not even the removed entries that this batch lacks.
    pub fn position_after_commit(&self, last: &FeedChange) -> FeedPosition {
        let mut position = self.position_after(last);
        position.cursor.end_commit();
        position
    }
}
