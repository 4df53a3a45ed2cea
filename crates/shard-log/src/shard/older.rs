//! The entries of a shard below its head.

use std::collections::{VecDeque, vec_deque};

use bytes::Bytes;

/// A queue of entries with their total size. Many shards have only a head, so an empty one takes a single word.
#[derive(Default)]
pub(super) struct Older(Option<Box<Queue>>);

/// Invariant: `bytes` is the total size of `entries`.
#[derive(Default)]
struct Queue {
    entries: VecDeque<Bytes>,
    bytes: u64,
}

#[inline(always)]
fn total(entries: &VecDeque<Bytes>) -> u64 {
    entries.iter().map(|data| data.len() as u64).sum()
}

/// The default growth (four, then doubling) wastes too much with a few entries in each of many shards.
#[cold]
fn grow(entries: &mut VecDeque<Bytes>) {
    entries.reserve_exact(1 + entries.len() / 2);
}

impl Older {
    pub(super) fn of(mut entries: VecDeque<Bytes>) -> Older {
        entries.shrink_to_fit();
        Older((!entries.is_empty()).then(|| Box::new(Queue { bytes: total(&entries), entries })))
    }

    pub(super) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.entries.len())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |queue| queue.bytes)
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.entries.capacity())
    }

    #[inline]
    pub(super) fn ends(&self) -> Option<(&Bytes, &Bytes)> {
        self.0.as_ref().and_then(|queue| queue.entries.front().zip(queue.entries.back()))
    }

    /// The entries from index `first` on.
    pub(super) fn from(&self, first: usize) -> vec_deque::Iter<'_, Bytes> {
        self.0.as_ref().map(|queue| queue.entries.range(first.min(queue.entries.len())..)).unwrap_or_default()
    }

    #[inline(always)]
    pub(super) fn push(&mut self, data: Bytes) {
        let Queue { entries, bytes } = &mut **self.0.get_or_insert_default();
        if entries.len() == entries.capacity() {
            grow(entries);
        }
        *bytes += data.len() as u64;
        entries.push_back(data);
    }

    /// Takes out the first `count` entries.
    #[inline(always)]
    pub(super) fn remove(&mut self, count: usize) -> VecDeque<Bytes> {
        let Some(Queue { entries, bytes }) =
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
        *bytes -= total(&removed);
        removed
    }
}
