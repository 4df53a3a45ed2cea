//! The entries of a shard below its head.

use std::collections::{VecDeque, vec_deque};

use bytes::Bytes;
use headwater_protocol::{Lsn, PackedMeta};

/// A queue of entries with their total size. Many shards have only a head, so an empty one takes a single word.
#[derive(Default)]
pub(super) struct Older(Option<Box<Queue>>);

/// - `bytes` is the total size of `entries`.
/// - `metas` belongs to the last entries, so those from before log format 3 take no more memory.
#[derive(Default)]
struct Queue {
    entries: VecDeque<Bytes>,
    metas: VecDeque<PackedMeta>,
    bytes: u64,
}

#[inline(always)]
fn total(entries: &VecDeque<Bytes>) -> u64 {
    entries.iter().map(|data| data.len() as u64).sum()
}

/// The default growth (four, then doubling) wastes too much with a few entries in each of many shards.
#[cold]
fn grow<T>(queue: &mut VecDeque<T>) {
    queue.reserve_exact(1 + queue.len() / 2);
}

#[inline(always)]
fn push<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.len() == queue.capacity() {
        grow(queue);
    }
    queue.push_back(item);
}

impl Older {
    pub(super) fn of(mut entries: VecDeque<Bytes>, mut metas: VecDeque<PackedMeta>) -> Older {
        assert!(metas.len() <= entries.len(), "there is metadata without an entry");
        metas.shrink_to_fit();
        entries.shrink_to_fit();
        Older((!entries.is_empty()).then(|| Box::new(Queue { bytes: total(&entries), entries, metas })))
    }

    pub(super) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.entries.len())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |queue| queue.bytes)
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.entries.capacity().max(queue.metas.capacity()))
    }

    #[inline]
    pub(super) fn ends(&self) -> Option<(&Bytes, &Bytes)> {
        self.0.as_ref().and_then(|queue| queue.entries.front().zip(queue.entries.back()))
    }

    /// The entries from index `first` on.
    pub(super) fn from(&self, first: usize) -> vec_deque::Iter<'_, Bytes> {
        self.0.as_ref().map(|queue| queue.entries.range(first.min(queue.entries.len())..)).unwrap_or_default()
    }

    pub(super) fn metas(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.metas.len())
    }

    /// The metadata of the entry at `index`, which must exist.
    #[inline]
    pub(super) fn meta(&self, index: usize) -> PackedMeta {
        let place = (index + self.metas()).checked_sub(self.len());
        self.0.as_ref().zip(place).map_or(PackedMeta::NONE, |(queue, place)| queue.metas[place])
    }

    /// The number of entries that were appended after `lsn`. All of those must have metadata.
    pub(super) fn count_after(&self, lsn: Lsn) -> usize {
        self.metas()
            - self.0.as_ref().map_or(0, |queue| queue.metas.partition_point(|meta| meta.lsn() <= lsn))
    }

    #[inline(always)]
    pub(super) fn push(&mut self, data: Bytes, meta: PackedMeta) {
        let Queue { entries, metas, bytes } = &mut **self.0.get_or_insert_default();
        *bytes += data.len() as u64;
        push(entries, data);
        if !meta.is_none() || !metas.is_empty() {
            push(metas, meta);
        }
    }

    /// Takes out the first `count` entries.
    #[inline(always)]
    pub(super) fn remove(&mut self, count: usize) -> VecDeque<Bytes> {
        let Some(Queue { entries, metas, bytes }) =
            self.0.as_deref_mut().filter(|queue| count < queue.entries.len())
        else {
            return self.0.take().map(|queue| queue.entries).unwrap_or_default();
        };
        // A queue that would stay mostly empty goes with the removed entries, which frees its memory.
        let removed = if (entries.len() - count) * 4 < entries.capacity() {
            let kept = entries.split_off(count);
            std::mem::replace(entries, kept)
        } else {
            entries.drain(..count).collect()
        };
        metas.drain(..metas.len().saturating_sub(entries.len()));
        if metas.len() * 4 < metas.capacity() {
            metas.shrink_to_fit();
        }
        *bytes -= total(&removed);
        removed
    }
}
