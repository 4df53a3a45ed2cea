//! What the log remembers of a shard's removed entries (O3).

use std::ops::RangeInclusive;

use headwater_protocol::feed::Cursor;
use headwater_protocol::{EntryMeta, Lsn, PackedMeta, Seqno, ShardName};

use crate::{Cold, ColdRead, Shard};

/// A shard's latest truncate or deletion in log format 3. It outlasts a recreation.
///
/// Entries are removed oldest first, so a feed that has passed `entry` has passed all removed ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Removal {
    /// The LSN, step and time of the change.
    pub meta: PackedMeta,
    /// Whether it deleted the shard.
    pub is_delete: bool,
    /// The last entry that it removed.
    pub last: Seqno,
    /// That entry's metadata, or an upper bound.
    pub entry: PackedMeta,
    /// False if the entry was evicted (H1), until it is [looked up](crate::ShardLog::correct_removal).
    pub is_exact: bool,
    /// A lower bound on the entry's LSN.
    lsn_min: Lsn,
}

impl Removal {
    /// The size of the encoding.
    pub const BYTES: usize = 56;

    /// The change at `meta`, which is about to remove the entries of `shard` up to `last`, at most its head.
    #[inline]
    pub(crate) fn of(shard: &Shard, last: Seqno, is_delete: bool, meta: EntryMeta) -> Removal {
        let first_known = shard.first_with_meta();
        let resident = shard.meta(last.max(first_known));
        let exact = Removal {
            meta: meta.into(),
            is_delete,
            last,
            entry: resident,
            is_exact: true,
            lsn_min: Lsn::ZERO,
        };
        if last >= first_known {
            return exact;
        }
        // During replay, the entry can also be missing from a checkpoint.
        let lsns = shard.cold().map_or(Lsn::ZERO..=resident.lsn(), |cold| cold.lsn_of(last.get()));
        let entry = PackedMeta::from(EntryMeta::new(*lsns.end(), u16::MAX, meta.time_ms));
        Removal { entry, is_exact: entry.is_none(), lsn_min: *lsns.start(), ..exact }
    }

    pub(crate) fn corrected(self, entry: PackedMeta) -> Removal {
        Removal { entry, is_exact: true, lsn_min: Lsn::ZERO, ..self }
    }

    /// Whether it is later than `other`, or more exact. Within one record, seqnos give the order.
    #[inline]
    pub(crate) fn supersedes(&self, other: &Removal) -> bool {
        (self.meta.lsn(), self.last, self.is_exact) > (other.meta.lsn(), other.last, other.is_exact)
    }

    /// The one of the two that a shard keeps.
    pub(crate) fn latest(new: Option<Removal>, old: Option<Removal>) -> Option<Removal> {
        new.filter(|new| old.is_none_or(|old| new.supersedes(&old))).or(old)
    }

    /// Whether its bounds alone prove that its last entry was still to come.
    pub(crate) fn follows(&self, cursor: &Cursor) -> bool {
        self.lsn_min > cursor.lsn && cursor.since_ms == 0
    }

    /// Bounds on the LSN of its last entry.
    pub fn lsns(&self) -> RangeInclusive<Lsn> {
        self.lsn_min..=self.entry.lsn()
    }

    /// The read of its last entry, which stays in its layer until compaction.
    pub(crate) fn lookup(&self, shard: &ShardName) -> ColdRead {
        let cold = Cold::of_one(self.last.get(), self.lsns());
        ColdRead::new(shard, &cold, cold.seqnos(), false, 1)
    }

    /// Encodes it for a checkpoint.
    pub fn to_bytes(&self) -> [u8; Removal::BYTES] {
        let flags = u64::from(self.is_delete) | u64::from(self.is_exact) << 1;
        let mut bytes = [0; Removal::BYTES];
        let (metas, words) = bytes.split_at_mut(2 * PackedMeta::BYTES);
        metas.copy_from_slice([self.meta, self.entry].map(PackedMeta::to_bytes).as_flattened());
        words.copy_from_slice(
            [self.last.get(), self.lsn_min.get(), flags].map(u64::to_le_bytes).as_flattened(),
        );
        bytes
    }

    /// `None` unless the bytes are a valid removal.
    pub fn from_bytes(bytes: &[u8]) -> Option<Removal> {
        Removal::decode(bytes)
            .filter(|it| !it.meta.is_none() && (it.lsn_min..=it.meta.lsn()).contains(&it.entry.lsn()))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Removal> {
        let (metas, words) = bytes.split_at_checked(2 * PackedMeta::BYTES)?;
        let ((&[meta, entry], []), (&[last, lsn_min, flags], [])) = (metas.as_chunks(), words.as_chunks())
        else {
            return None;
        };
        let [last, lsn_min, flags] = [last, lsn_min, flags].map(u64::from_le_bytes);
        let (meta, entry) = (PackedMeta::from_bytes(meta)?, PackedMeta::from_bytes(entry)?);
        let (last, lsn_min) = (Seqno::new(last).ok()?, Lsn::new(lsn_min));
        (flags <= 3).then_some(Removal {
            meta,
            is_delete: flags & 1 > 0,
            last,
            entry,
            is_exact: flags & 2 > 0,
            lsn_min,
        })
    }
}
