mod evict;
mod idle;
mod newest;
mod older;

use std::collections::{VecDeque, vec_deque};
use std::iter::Chain;
use std::mem::replace;
use std::option;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use headwater_protocol::text::Name;
use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno, ShardName};
use thiserror::Error;
use xxhash_rust::xxh3::Xxh3;

use crate::Cold;
use newest::Newest;
use older::Older;

/// Where a shard begins and ends, at one instant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// The lowest seqno that has not been truncated.
    pub lo: Seqno,
    /// The largest seqno.
    pub head: Seqno,
    /// LSN of the shard's last change.
    pub lsn: Lsn,
}

/// The data of a shard's entries, in order.
pub type Entries<'a> = Chain<vec_deque::Iter<'a, Bytes>, option::IntoIter<&'a Bytes>>;

/// The result of a scan, at one instant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scan {
    /// The entries in ascending order, without gaps. They share their bytes with the log.
    pub entries: Vec<Entry>,
    /// Whether a limit was reached: more entries follow the last one returned.
    pub more: bool,
    /// The shard's bounds at the instant of the scan.
    pub bounds: Bounds,
}

/// A change that does not fit its shard's state. Nothing was applied, and the log that it came from is
/// corrupt.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Violation {
    /// An append anywhere but one past the head.
    #[error("append of {seqno} to shard {}, whose head is {head}", Name(shard.as_str()))]
    NotNext {
        /// The shard.
        shard: ShardName,
        /// The seqno of the refused entry.
        seqno: Seqno,
        /// The shard's head.
        head: Seqno,
    },
    /// A truncate of a shard that was never written.
    #[error("truncate of shard {}, which does not exist", Name(shard.as_str()))]
    NeverWritten {
        /// The shard.
        shard: ShardName,
    },
    /// A truncate that would remove the head.
    #[error("truncate below {cut} of shard {}, whose head is {head}", Name(shard.as_str()))]
    PastHead {
        /// The shard.
        shard: ShardName,
        /// The refused lowest seqno.
        cut: Seqno,
        /// The shard's head.
        head: Seqno,
    },
}

/// A live shard's state at an earlier LSN.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Earlier {
    /// It had never been written.
    Unwritten,
    /// It had been deleted at this LSN.
    Deleted(Lsn),
    /// It had these bounds, and still has all of those entries.
    Live(Bounds),
}

/// The resident contents of a shard, as its log counts them.
#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    pub(crate) entries: u64,
    pub(crate) data_bytes: u64,
    /// The entries that have a slot for metadata.
    pub(crate) metas: u64,
}

impl Size {
    #[inline]
    fn minus(self, other: Size) -> Size {
        Size {
            entries: self.entries - other.entries,
            data_bytes: self.data_bytes - other.data_bytes,
            metas: self.metas - other.metas,
        }
    }
}

/// One shard that was written.
///
/// - Its seqnos are the interval `[lo, head]`: those of `cold`, then of `older`, then of `newest`.
///   In an [idle](Shard::is_idle) shard, `cold` has them all, and only `newest_meta` remains of the head.
/// - `head` is at most [`Seqno::MAX`].
/// - `lo`, `head` and `horizon` never fall.
/// - Every change after `horizon` appended an entry with metadata. The shard's LSN and its states since then
///   therefore follow from its entries (R8).
///
/// There may be millions of these with one entry each: it has no redundant field, and allocates nothing for a single
/// entry.
pub struct Shard {
    head: Seqno,
    horizon: Lsn,
    newest: Newest,
    newest_meta: PackedMeta,
    older: Older,
    cold: Option<Box<Cold>>,
    /// About the log's position at the last read by a client, or [`idle::IDLE`].
    read_at: AtomicU64,
}

impl Shard {
    /// A shard whose first write is at `seqno`. `deleted` is the LSN of the tombstone that it replaces, or 0.
    pub(crate) fn new(seqno: Seqno, data: Bytes, lsn: Lsn, meta: PackedMeta, deleted: Lsn) -> Shard {
        let horizon = if meta.is_none() { lsn } else { deleted };
        Shard {
            head: seqno,
            horizon,
            newest: Newest::Data(data),
            newest_meta: meta,
            older: Older::default(),
            cold: None,
            read_at: 0.into(),
        }
    }

    /// A shard as of its change at `lsn`, with `entries` from `lo` on. `metas` belongs to the last of them.
    ///
    /// Panics if there are no entries, fewer than `metas`, or if they exceed the largest seqno.
    pub fn of(lo: Seqno, lsn: Lsn, mut entries: VecDeque<Bytes>, mut metas: VecDeque<PackedMeta>) -> Shard {
        let newest = Newest::Data(entries.pop_back().expect("a shard has at least one entry"));
        let newest_meta = metas.pop_back().unwrap_or_default();
        let older = Older::of(entries, metas);
        assert!(
            older.len() as u64 <= Seqno::MAX.get() - lo.get(),
            "{} entries starting at {lo} exceed the largest seqno",
            older.len() + 1
        );
        let head = valid(lo.get() + older.len() as u64);
        Shard { head, horizon: lsn, newest, newest_meta, older, cold: None, read_at: 0.into() }
    }

    /// Adds the entry at `seqno` and returns its size. The error is the head. The shard must not be idle.
    #[inline(always)]
    pub(crate) fn append(
        &mut self,
        seqno: Seqno,
        data: Bytes,
        lsn: Lsn,
        meta: PackedMeta,
    ) -> Result<Size, Seqno> {
        let head = self.head;
        if head.next() != Some(seqno) {
            return Err(head);
        }
        debug_assert!(lsn >= self.lsn(), "a change at LSN {lsn} after one at {}", self.lsn());
        let metas = u64::from(!meta.is_none() || self.has_metas());
        let size = Size { entries: 1, data_bytes: data.len() as u64, metas };
        if meta.is_none() {
            self.horizon = lsn;
        }
        self.head = seqno;
        self.older.push(self.newest.replace(data), replace(&mut self.newest_meta, meta));
        Ok(size)
    }

    /// Takes out the resident entries below `cut`, for the caller to drop without a lock. The error is the head.
    /// [`Shard::truncate_cold`] must follow.
    #[inline(always)]
    pub(crate) fn truncate(&mut self, cut: Seqno, lsn: Lsn) -> Result<(VecDeque<Bytes>, Size), Seqno> {
        let (head, before) = (self.head, self.size());
        if cut > head {
            return Err(head);
        }
        debug_assert!(lsn >= self.lsn(), "a change at LSN {lsn} after one at {}", self.lsn());
        let removed = self.older.remove(self.index(cut));
        self.horizon = lsn;
        Ok((removed, before.minus(self.size())))
    }

    /// Its bounds.
    #[inline]
    pub fn bounds(&self) -> Bounds {
        Bounds { lo: self.lo(), head: self.head, lsn: self.lsn() }
    }

    /// Its state at `lsn`. `None` if that is unknown: it has since lost entries, gained one without metadata, or was
    /// loaded in a later state (R8). From its [horizon](Shard::horizon) on, `None` means that evicted entries decide.
    pub fn at(&self, lsn: Lsn) -> Option<Earlier> {
        if lsn < self.horizon {
            return None;
        }
        let later = self.older.count_after(lsn) + usize::from(self.newest_meta.lsn() > lsn);
        Some(match self.len().checked_sub(later + 1).map(|index| self.seqno(index)) {
            Some(head) => {
                Earlier::Live(Bounds { lo: self.lo(), head, lsn: self.horizon.max(self.meta(head).lsn()) })
            }
            None if self.cold().is_some_and(|cold| *cold.lsn_of(self.lo().get()).start() <= lsn) => {
                let cold = self.cold().filter(|cold| cold.last_lsn() <= lsn)?;
                let head = Seqno::new(cold.seqnos().end - 1).ok()?;
                Earlier::Live(Bounds { lo: self.lo(), head, lsn: self.horizon.max(cold.last_lsn()) })
            }
            None if self.horizon == Lsn::ZERO => Earlier::Unwritten,
            // A truncate would have left an entry.
            None => Earlier::Deleted(self.horizon),
        })
    }

    /// The LSN since which it has only gained entries with metadata.
    pub fn horizon(&self) -> Lsn {
        self.horizon
    }

    /// The metadata of the entry `seqno`, which must be resident or the head.
    #[inline]
    pub fn meta(&self, seqno: Seqno) -> PackedMeta {
        debug_assert!((self.first_with_meta()..=self.head).contains(&seqno));
        let index = self.index(seqno);
        if index < self.older.len() { self.older.meta(index) } else { self.newest_meta }
    }

    /// The metadata of these entries of the shard.
    pub fn metas(&self, entries: &[Entry]) -> impl Iterator<Item = PackedMeta> {
        entries.iter().map(|entry| self.meta(entry.seqno))
    }

    /// The seqno below which its entries take no memory for metadata.
    pub fn meta_start(&self) -> u64 {
        self.head.get() + 1 - self.size().metas
    }

    /// Drops the head, and returns the other entries.
    pub(crate) fn into_older(mut self) -> VecDeque<Bytes> {
        self.older.remove(self.older.len())
    }

    /// The size of the data below the head.
    pub(crate) fn older_bytes(&self) -> u64 {
        self.older.bytes()
    }

    /// The entries at both ends of the queue below the head; the head if there are none.
    #[inline]
    pub(crate) fn ends(&self) -> (&Bytes, &Bytes) {
        self.older.ends().unwrap_or((self.newest.data(), self.newest.data()))
    }

    #[inline]
    pub(crate) fn head(&self) -> Seqno {
        self.head
    }

    /// The head's data, unless the shard is idle.
    #[inline]
    pub fn resident_head(&self) -> Option<&Bytes> {
        (!self.is_idle()).then_some(self.newest.data())
    }

    /// The head's data. Panics if the shard is [idle](Shard::is_idle).
    pub fn head_data(&self) -> &Bytes {
        self.resident_head().expect("the shard is not idle")
    }

    /// The entry with the largest seqno.
    ///
    /// For an [idle](Shard::is_idle) shard of a [`ShardLog`](crate::ShardLog), it reads a file while the log's lock is
    /// held, and panics if that fails. Nodes use [`Shard::resident_head`] instead.
    #[inline]
    pub fn head_entry(&self) -> Entry {
        if let Newest::Evicted(source) = &self.newest {
            return source.read(self.head, self.newest_meta.lsn());
        }
        Entry { seqno: self.head, data: self.head_data().clone() }
    }

    /// The data of the resident entries from `from` on.
    pub fn entries_from(&self, from: Seqno) -> Entries<'_> {
        let first = self.index(from);
        let newest = (first < self.len()).then_some(self.newest.data());
        self.older.from(first).chain(newest)
    }

    #[inline]
    pub(crate) fn size(&self) -> Size {
        Size {
            entries: self.len() as u64,
            data_bytes: self.older.bytes() + self.newest.data().len() as u64,
            metas: self.older.metas() as u64 + u64::from(self.has_metas() && !self.is_idle()),
        }
    }

    /// At most `limit` resident entries from `from` on, and no more than `bytes_max` bytes of data unless the first alone
    /// has more.
    pub fn scan(&self, from: Seqno, limit: u32, bytes_max: u32) -> Scan {
        let first = self.index(from);
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (seqno, data) in (self.first() + first as u64..).zip(self.entries_from(from)).take(limit as usize)
        {
            bytes += data.len();
            if bytes > bytes_max as usize && !entries.is_empty() {
                break;
            }
            entries.push(Entry { seqno: valid(seqno), data: data.clone() });
        }
        let more = first + entries.len() < self.len();
        Scan { entries, more, bounds: self.bounds() }
    }

    /// A digest of the shard named `name`: its name, `lo`, and every entry's bytes and metadata. Each part's length
    /// goes before it, so that no two states run into the same bytes; the entries' seqnos follow from `lo` and their order.
    pub(crate) fn digest(&self, name: &str) -> u64 {
        let mut digest = Xxh3::new();
        let mut part = |bytes: &[u8]| {
            digest.update(&(bytes.len() as u64).to_le_bytes());
            digest.update(bytes);
        };
        part(name.as_bytes());
        part(&self.lo().get().to_le_bytes());
        self.entries_from(Seqno::ZERO).for_each(|data| part(data));
        let metas = (0..self.len()).map(|index| self.meta(self.seqno(index)));
        metas.skip_while(|meta| meta.is_none()).for_each(|meta| digest.update(&meta.to_bytes()));
        digest.digest()
    }

    /// The number of resident entries.
    #[inline]
    fn len(&self) -> usize {
        self.older.len() + usize::from(!self.is_idle())
    }

    #[inline]
    fn lo(&self) -> Seqno {
        valid(
            self.cold().map_or_else(|| self.head.get() - self.older.len() as u64, |cold| cold.seqnos().start),
        )
    }

    /// The seqno of the first resident entry.
    #[inline]
    fn first(&self) -> u64 {
        self.head.get() + 1 - self.len() as u64
    }

    /// The seqno of the entry with `i` resident ones before it.
    fn seqno(&self, i: usize) -> Seqno {
        valid(self.first() + i as u64)
    }

    /// The number of resident entries below `seqno`.
    fn index(&self, seqno: Seqno) -> usize {
        let below = seqno.get().saturating_sub(self.first());
        usize::try_from(below).map_or(self.len(), |below| below.min(self.len()))
    }

    fn lsn(&self) -> Lsn {
        self.horizon.max(self.newest_meta.lsn())
    }

    fn has_metas(&self) -> bool {
        !self.newest_meta.is_none() || self.older.metas() > 0
    }
}

#[inline]
fn valid(seqno: u64) -> Seqno {
    Seqno::new(seqno).expect("no entry was accepted past the largest seqno")
}

#[cfg(test)]
mod tests;
