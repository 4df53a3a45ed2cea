mod older;

use std::collections::{VecDeque, vec_deque};
use std::iter::Chain;
use std::option;

use bytes::Bytes;
use headwater_protocol::text::Name;
use headwater_protocol::{Entry, Lsn, Seqno, ShardName};
use thiserror::Error;
use xxhash_rust::xxh3::Xxh3;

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

/// One shard that was written.
///
/// - Its seqnos are the interval `[lo, head]`: `older[i]` is the entry at `lo + i`, and `newest` the one at `head`.
/// - `head` is at most [`Seqno::MAX`].
/// - `lo`, `head` and `lsn` never fall.
///
/// There may be millions of these with one entry each: it has no field that can be had from another, and allocates
/// nothing for a single entry.
pub(crate) struct Shard {
    lo: Seqno,
    lsn: Lsn,
    newest: Bytes,
    older: Older,
}

impl Shard {
    /// A shard whose first write is at `seqno`.
    pub(crate) fn new(seqno: Seqno, data: Bytes, lsn: Lsn) -> Shard {
        Shard { lo: seqno, lsn, newest: data, older: Older::default() }
    }

    /// A shard whose entries are these, from `lo` on. Panics if there are none, or if they pass the largest seqno.
    pub(crate) fn of(lo: Seqno, lsn: Lsn, mut entries: VecDeque<Bytes>) -> Shard {
        let newest = entries.pop_back().expect("a shard has at least one entry");
        let older = Older::of(entries);
        assert!(
            older.len() as u64 <= Seqno::MAX.get() - lo.get(),
            "{} entries starting at {lo} exceed the largest seqno",
            older.len() + 1
        );
        Shard { lo, lsn, newest, older }
    }

    /// Adds the entry at `seqno`, or says what the head is.
    #[inline(always)]
    pub(crate) fn append(&mut self, seqno: Seqno, data: Bytes, lsn: Lsn) -> Result<(), Seqno> {
        let head = self.head();
        if head.next() != Some(seqno) {
            return Err(head);
        }
        self.older.push(std::mem::replace(&mut self.newest, data));
        self.changed(lsn);
        Ok(())
    }

    /// Takes out the entries below `cut`, or says what the head is. The caller drops them when it holds no lock.
    #[inline(always)]
    pub(crate) fn truncate(&mut self, cut: Seqno, lsn: Lsn) -> Result<VecDeque<Bytes>, Seqno> {
        let head = self.head();
        if cut > head {
            return Err(head);
        }
        let removed = self.older.remove(self.index(cut));
        self.lo = self.lo.max(cut);
        self.changed(lsn);
        Ok(removed)
    }

    pub(crate) fn bounds(&self) -> Bounds {
        Bounds { lo: self.lo, head: self.head(), lsn: self.lsn }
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
        self.older.ends().unwrap_or((&self.newest, &self.newest))
    }

    pub(crate) fn head_data(&self) -> &Bytes {
        &self.newest
    }

    pub(crate) fn head_entry(&self) -> Entry {
        Entry { seqno: self.head(), data: self.newest.clone() }
    }

    /// The data of the entries from `from` on, or from `lo` on if that is later.
    pub(crate) fn entries_from(&self, from: Seqno) -> Entries<'_> {
        let first = self.index(from);
        let newest = (first <= self.older.len()).then_some(&self.newest);
        self.older.from(first).chain(newest)
    }

    /// Entries, and bytes of data in them.
    pub(crate) fn size(&self) -> (u64, u64) {
        (self.len() as u64, self.older.bytes() + self.newest.len() as u64)
    }

    /// At most `limit` entries from `from` on, and no more than `bytes_max` bytes of data unless the first alone
    /// has more.
    pub(crate) fn scan(&self, from: Seqno, limit: u32, bytes_max: u32) -> Scan {
        let first = self.index(from);
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (i, data) in (first..).zip(self.entries_from(from)).take(limit as usize) {
            bytes += data.len();
            if bytes > bytes_max as usize && !entries.is_empty() {
                break;
            }
            entries.push(Entry { seqno: self.seqno(i), data: data.clone() });
        }
        let more = first + entries.len() < self.len();
        Scan { entries, more, bounds: self.bounds() }
    }

    /// A digest of the shard named `name`: its name, `lo`, and every entry's bytes. Each part's length goes before
    /// it, so that no two states run into the same bytes; the entries' seqnos follow from `lo` and their order.
    pub(crate) fn digest(&self, name: &str) -> u64 {
        let mut digest = Xxh3::new();
        let mut part = |bytes: &[u8]| {
            digest.update(&(bytes.len() as u64).to_le_bytes());
            digest.update(bytes);
        };
        part(name.as_bytes());
        part(&self.lo.get().to_le_bytes());
        self.entries_from(self.lo).for_each(|data| part(data));
        digest.digest()
    }

    fn len(&self) -> usize {
        self.older.len() + 1
    }

    fn head(&self) -> Seqno {
        self.seqno(self.older.len())
    }

    /// The seqno of the entry with that many before it.
    fn seqno(&self, i: usize) -> Seqno {
        Seqno::new(self.lo.get() + i as u64).expect("no entry was accepted past the largest seqno")
    }

    /// The number of entries below `seqno`.
    fn index(&self, seqno: Seqno) -> usize {
        let below = seqno.get().saturating_sub(self.lo.get());
        usize::try_from(below).map_or(self.len(), |below| below.min(self.len()))
    }

    fn changed(&mut self, lsn: Lsn) {
        debug_assert!(lsn >= self.lsn, "a change at LSN {lsn} after one at {}", self.lsn);
        self.lsn = lsn;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seqno(n: u64) -> Seqno {
        Seqno::new(n).unwrap()
    }

    fn filled(n: u64) -> Shard {
        let mut shard = Shard::new(Seqno::ZERO, Bytes::new(), Lsn::ZERO);
        for i in 1..n {
            shard.append(seqno(i), Bytes::new(), Lsn::ZERO).unwrap();
        }
        shard
    }

    #[test]
    fn stays_small() {
        assert!(size_of::<Shard>() <= 80);
        let mut one = filled(2);
        one.truncate(seqno(1), Lsn::ZERO).unwrap();
        let loaded = Shard::of(Seqno::ZERO, Lsn::ZERO, VecDeque::from([Bytes::new()]));
        for one in [filled(1), one, loaded] {
            assert_eq!(one.older.capacity(), 0);
        }
    }

    #[test]
    fn few_entries_take_few_places() {
        for n in 2..100 {
            let (shard, older) = (filled(n), n as usize - 1);
            assert!(shard.older.capacity() <= 1 + older * 3 / 2, "{older} in {}", shard.older.capacity());
        }
    }

    #[test]
    fn big_truncates_release_memory() {
        let mut shard = filled(10_000);
        let removed = shard.truncate(seqno(9_998), Lsn::ZERO).unwrap();
        assert_eq!(removed.len(), 9_998);
        assert!(shard.older.capacity() < 16, "{}", shard.older.capacity());
    }

    #[test]
    fn many_small_truncates_release_memory_too() {
        let mut shard = filled(10_000);
        for cut in 1..=9_998 {
            assert_eq!(shard.truncate(seqno(cut), Lsn::ZERO).unwrap().len(), 1);
        }
        assert!(shard.older.capacity() < 16, "{}", shard.older.capacity());
    }

    #[test]
    fn digest_tells_where_an_entry_ends() {
        let digest = |first: &'static [u8], second: &'static [u8]| {
            let mut shard = Shard::new(Seqno::ZERO, first.into(), Lsn::ZERO);
            shard.append(seqno(1), second.into(), Lsn::ZERO).unwrap();
            shard.digest("s")
        };
        assert_ne!(digest(b"ab", b"c"), digest(b"a", b"bc"));
    }
}
