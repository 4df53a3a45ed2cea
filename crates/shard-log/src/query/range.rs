//! Decides which entries a scan or a tail returns. Nothing here waits or reads a file.

use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, PackedMeta, Seqno, ShardName};

use crate::{Bounds, Cold, ColdRead, Shard, entries_memory};

/// Where a read starts. Its first entry is returned whatever its size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// Ascending from this seqno.
    From(Seqno),
    /// Descending from the head.
    Head,
}

/// The extent of a scan or a tail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Range {
    /// Where it starts.
    pub start: Start,
    /// The most entries.
    pub limit: u32,
    /// The most bytes of data.
    pub bytes_max: u32,
    /// Whether it returns the entries' metadata.
    pub with_meta: bool,
}

/// What a read has collected of the shard at one instant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The shard's bounds at that instant.
    pub bounds: Bounds,
    /// The seqnos that are still to be read, if the limits allow.
    left: std::ops::Range<u64>,
    /// The entries, in reading order.
    pub entries: Vec<Entry>,
    /// Their metadata, if that is requested.
    pub metas: Vec<PackedMeta>,
    /// The size of their data.
    pub bytes: usize,
    /// Whether it takes no further entry.
    pub is_complete: bool,
    /// The shard's evicted entries, if the next one is among them.
    pub cold: Option<Cold>,
}

/// The result of a scan or a tail.
pub struct Scanned {
    /// The entries, in ascending order.
    pub entries: Vec<Entry>,
    /// Their metadata, if that is requested.
    pub metas: Vec<PackedMeta>,
    /// Whether a limit has cut it short.
    pub more: bool,
    /// The state that it reflects.
    pub reflects: Reflects,
}

impl Range {
    /// Limits above the protocol's are lowered to those.
    #[inline]
    pub fn new(start: Start, limit: u32, bytes_max: u32, with_meta: bool) -> Range {
        Range {
            start,
            limit: limit.min(SCAN_ENTRIES_MAX),
            bytes_max: bytes_max.min(SCAN_BYTES_MAX),
            with_meta,
        }
    }

    /// The read's result. A shard without entries has no `progress`.
    pub fn finish(&self, progress: Option<Progress>, reflects: Reflects) -> Scanned {
        let (mut entries, mut metas, more) = match progress {
            Some(Progress { entries, metas, left, .. }) => (entries, metas, !left.is_empty()),
            None => (Vec::new(), Vec::new(), false),
        };
        if matches!(self.start, Start::Head) {
            entries.reverse();
            metas.reverse();
        }
        Scanned { entries, metas, more, reflects }
    }

    /// The read of the next evicted entries.
    pub fn plan(&self, shard: &ShardName, progress: &Progress, cold: &Cold) -> ColdRead {
        let (left, count, is_descending) =
            (&progress.left, self.wanted(progress) as u64, self.start == Start::Head);
        let seqnos = if is_descending { left.end - count..left.end } else { left.start..left.start + count };
        let memory_max =
            entries_memory(count, u64::from(self.bytes_max).saturating_sub(progress.bytes as u64));
        ColdRead::new(shard, cold, seqnos, is_descending, memory_max)
    }

    /// Adds the evicted entries that fit the limits. Returns false if `entries` is empty, because they were removed.
    pub fn add_cold(&self, progress: &mut Progress, entries: Vec<(Entry, PackedMeta)>) -> bool {
        let is_intact = !entries.is_empty();
        for (entry, meta) in entries {
            if self.fits(progress, entry.data.len()) {
                self.add(progress, entry, || meta);
            }
        }
        progress.cold.take_if(|cold| progress.left.start >= cold.seqnos().end);
        is_intact
    }

    /// Reads up to `count` resident entries of the shard as it is now.
    pub fn begin(&self, shard: &Shard, count: usize) -> Progress {
        let bounds = shard.bounds();
        let first = if let Start::From(from) = self.start { from.max(bounds.lo) } else { bounds.lo };
        let left = first.get()..bounds.head.get() + 1;
        let is_complete = left.is_empty() || self.limit == 0;
        let mut progress = Progress {
            bounds,
            left,
            entries: Vec::new(),
            metas: Vec::new(),
            bytes: 0,
            is_complete,
            cold: None,
        };
        self.advance(&mut progress, shard, count);
        progress
    }

    /// The most entries that may still be added.
    pub fn wanted(&self, progress: &Progress) -> usize {
        progress.left.clone().take(self.limit as usize - progress.entries.len()).size_hint().0
    }

    /// Reads up to `count` further entries, and stops at an evicted one. False if the next one is gone.
    pub fn advance(&self, progress: &mut Progress, shard: &Shard, count: usize) -> bool {
        if shard.is_newer_than(progress.bounds.lsn) {
            return false;
        }
        let mut all = shard.entries_from(Seqno::ZERO);
        let (mut lo, mut end) = (shard.first_resident().get(), shard.bounds().head.get() + 1);
        for _ in 0..count.min(self.wanted(progress)) {
            let (seqno, data) = match self.start {
                Start::From(_) => {
                    let seqno = progress.left.start;
                    let skipped = seqno.checked_sub(std::mem::replace(&mut lo, seqno + 1));
                    (seqno, skipped.and_then(|skipped| all.nth(skipped as usize)))
                }
                Start::Head => {
                    let seqno = progress.left.end - 1;
                    let skipped = std::mem::replace(&mut end, seqno).checked_sub(seqno + 1);
                    (seqno, skipped.and_then(|skipped| all.nth_back(skipped as usize)))
                }
            };
            let (Ok(seqno), Some(data)) = (Seqno::new(seqno), data) else {
                // The entry is evicted or removed. A tail can continue only if the lower entries it wants still exist.
                let lowest =
                    if self.start == Start::Head { seqno + 1 - self.wanted(progress) as u64 } else { seqno };
                progress.cold = shard.cold().filter(|cold| cold.seqnos().start <= lowest).cloned();
                return progress.cold.is_some();
            };
            if !self.fits(progress, data.len()) {
                break;
            }
            self.add(progress, Entry { seqno, data: data.clone() }, || shard.meta(seqno));
        }
        true
    }

    /// Whether the next entry is within the limits. Otherwise the read is complete.
    fn fits(&self, progress: &mut Progress, bytes: usize) -> bool {
        progress.is_complete |=
            progress.bytes + bytes > self.bytes_max as usize && !progress.entries.is_empty();
        !progress.is_complete
    }

    fn add(&self, progress: &mut Progress, entry: Entry, meta: impl FnOnce() -> PackedMeta) {
        let Progress { left, entries, metas, bytes, is_complete, .. } = progress;
        let next = if self.start == Start::Head { left.next_back() } else { left.next() };
        assert_eq!(next, Some(entry.seqno.get()), "a scan has no gaps");
        *bytes += entry.data.len();
        entries.push(entry);
        metas.extend(self.with_meta.then(meta));
        *is_complete =
            left.is_empty() || entries.len() == self.limit as usize || *bytes > self.bytes_max as usize;
    }
}
