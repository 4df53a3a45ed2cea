//! The records that wait for an RO's disk: how many may wait, and which of them form the next batch.
//!
//! Each segment costs several flushes. A batch is therefore no larger than a segment, unless it is a single record. It then
//! starts at most one, so even a slow disk regularly reports progress and makes room.

use std::collections::VecDeque;

use headwater_protocol::{Epoch, LastRecord, Lsn};

use super::throttle::Throttle;
use crate::receive::Received;
use crate::record::{Record, WORD_BYTES};

/// The queue has no room from this size on. The last record may exceed it.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// The same within the headroom, and with the smallest quotas: the smallest segment.
const QUEUED_BYTES_MIN: usize = 64 << 10;
/// The queue takes at most this fraction of the memory quota, and so does the batch that is being written.
const QUOTA_PARTS: u64 = 8;
/// A batch of this size does not wait for more records.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The largest buffer that is kept for reuse.
const SPARE_BYTES_MAX: usize = 2 << 20;

/// Consecutive verified records of one epoch, waiting to be written.
pub(super) struct Chunk {
    pub(super) at: Lsn,
    pub(super) epoch: Epoch,
    /// The RW's ring buffer size if the first record starts an epoch; otherwise 0.
    pub(super) ring_bytes: u64,
    pub(super) words: Vec<u64>,
    pub(super) last: LastRecord,
}

impl Chunk {
    fn bytes(&self) -> usize {
        size_of_val(&self.words[..])
    }
}

#[derive(Default)]
pub(super) struct Queue {
    chunks: VecDeque<Chunk>,
    bytes: usize,
    bytes_max: usize,
    segment_bytes: usize,
    /// A response depends on a queued record, so the writer skips the batch window.
    pub(super) flush_requested: bool,
    pub(super) stopping: bool,
    /// The emptied buffer of an earlier chunk, for reuse.
    spare: Vec<u64>,
    /// Set while the newest segment is within the headroom (W12).
    pub(super) throttle: Option<Throttle>,
    /// Lifts that throttle, and the limits of the memory quota and of the disk.
    pub(super) ignores_throttle: bool,
}

impl Queue {
    pub(super) fn new(segment_bytes: u64) -> Queue {
        Queue { bytes_max: QUEUED_BYTES_MAX, segment_bytes: segment_bytes as usize, ..Queue::default() }
    }

    /// An eviction waits until all applied records are flushed (H5), and starts at half of the quota. With a larger
    /// backlog, a slow disk would let the RO reach its quota first, and then stop it until the backlog is written (H6).
    pub(super) fn fit(&mut self, quota: u64) {
        self.bytes_max = ((quota / QUOTA_PARTS) as usize).clamp(QUEUED_BYTES_MIN, QUEUED_BYTES_MAX);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// `available` returns the free disk space beyond the headroom, if that is known.
    pub(super) fn has_room(&self, available: impl FnOnce() -> Option<u64>) -> bool {
        match &self.throttle {
            _ if self.ignores_throttle => self.bytes < QUEUED_BYTES_MAX,
            Some(throttle) => self.bytes < QUEUED_BYTES_MIN && throttle.has_ended(),
            None => self.bytes < self.bytes_max && self.fits_on_disk(available),
        }
    }

    /// W12: queued records get applied, and a checkpoint then waits for their flush. If they filled the disk, nothing
    /// could free it. One segment of them may go into the headroom, and so may the batch that is being written.
    fn fits_on_disk(&self, available: impl FnOnce() -> Option<u64>) -> bool {
        let excess = self.bytes.saturating_sub(self.segment_bytes) as u64;
        excess == 0 || available().is_none_or(|available| excess <= available)
    }

    /// Whether waiting for more records would not enlarge the next batch enough to matter.
    pub(super) fn has_full_batch(&self) -> bool {
        self.bytes >= BATCH_BYTES_MAX.min(self.bytes_max).min(self.segment_bytes)
    }

    /// Adds the next record. Returns whether the writer must be woken.
    pub(super) fn push(&mut self, received: &Received, header: &[u64], body: &[u64]) -> bool {
        let was_empty = self.is_empty();
        let had_full_batch = self.has_full_batch();
        let starts = match received.record {
            Record::EpochStart(_, _, ring_bytes) => Some(ring_bytes),
            _ => None,
        };
        let bytes = size_of_val(header) + size_of_val(body);
        let continues =
            |last: &Chunk| last.last.lsn == received.start && last.bytes() + bytes <= self.segment_bytes;
        if starts.is_some() || !self.chunks.back().is_some_and(continues) {
            self.chunks.push_back(Chunk {
                at: received.start,
                epoch: received.epoch,
                ring_bytes: starts.unwrap_or_default(),
                words: std::mem::take(&mut self.spare),
                last: received.last_record(),
            });
        }
        if let Some(chunk) = self.chunks.back_mut() {
            chunk.words.extend_from_slice(header);
            chunk.words.extend_from_slice(body);
            chunk.last = received.last_record();
        }
        self.bytes += bytes;
        was_empty || (!had_full_batch && self.has_full_batch())
    }

    /// Removes the oldest chunk, and as many more as fit into a segment with it.
    pub(super) fn take_batch(&mut self) -> VecDeque<Chunk> {
        let mut bytes = 0;
        let mut count = 0;
        while let Some(chunk) = self.chunks.get(count)
            && (count == 0 || bytes + chunk.bytes() <= self.segment_bytes)
        {
            bytes += chunk.bytes();
            count += 1;
        }
        let rest = self.chunks.split_off(count);
        self.bytes -= bytes;
        self.flush_requested &= !rest.is_empty();
        std::mem::replace(&mut self.chunks, rest)
    }

    /// Keeps a written chunk's buffer, so that the next one neither grows by copying nor touches fresh pages.
    pub(super) fn reuse_buffer(&mut self, written: &mut VecDeque<Chunk>) {
        let Some(Chunk { words, .. }) = written.back_mut() else { return };
        if words.capacity() * WORD_BYTES <= SPARE_BYTES_MAX {
            words.clear();
            std::mem::swap(&mut self.spare, words);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const SEGMENT_BYTES: u64 = 64 << 10;
    const RECORD_WORDS: usize = 1024;

    /// A queue with consecutive records, each of `words` sevens.
    pub(in crate::copy) fn queue_of(segment_bytes: u64, records: u64, words: usize) -> Queue {
        let mut queue = Queue::new(segment_bytes);
        let bytes = (words * WORD_BYTES) as u64;
        for index in 0..records {
            let received = Received {
                record: Record::Erasure,
                start: Lsn::new(index * bytes),
                end: Lsn::new((index + 1) * bytes),
                epoch: Epoch::new(1),
                chain: 0,
                time_ms: 0,
            };
            queue.push(&received, &[], &vec![7; words]);
        }
        queue
    }

    #[test]
    fn h6_a_backlog_is_written_one_segment_at_a_time() {
        let mut queue = queue_of(SEGMENT_BYTES, 20, RECORD_WORDS);
        queue.flush_requested = true;
        let mut ranges = Vec::new();
        while !queue.is_empty() {
            assert!(queue.flush_requested, "the awaited record is still queued");
            let batch = queue.take_batch();
            ranges.push(batch[0].at.get() >> 10..batch[batch.len() - 1].last.lsn.get() >> 10);
        }
        assert_eq!(ranges, [0..64, 64..128, 128..160]);
        assert_eq!(queue.bytes, 0);
        assert!(!queue.flush_requested);
    }

    #[test]
    fn h6_a_batch_of_several_records_starts_at_most_one_segment() {
        for words in [1000, 3000, 5000, 8000] {
            let mut queue = queue_of(SEGMENT_BYTES, 40, words);
            while !queue.is_empty() {
                let batch = queue.take_batch();
                let segment_before = |lsn: Lsn| lsn.get().div_ceil(SEGMENT_BYTES);
                let started = segment_before(batch[batch.len() - 1].last.lsn) - segment_before(batch[0].at);
                assert!(started <= 1, "{started} segments with records of {words} words");
            }
        }
        let mut oversized = queue_of(SEGMENT_BYTES, 2, 9000);
        assert_eq!([oversized.take_batch().len(), oversized.take_batch().len()], [1, 1]);
    }

    #[test]
    fn h6_the_backlog_is_small_beside_the_memory_quota_until_the_link_has_ended() {
        let mut queue = queue_of(SEGMENT_BYTES, 16, RECORD_WORDS);
        queue.fit(2 << 20);
        assert!(queue.has_room(|| None));
        queue.fit(1 << 20);
        assert!(!queue.has_room(|| None));
        queue.ignores_throttle = true;
        assert!(queue.has_room(|| None));
    }

    #[test]
    fn w12_the_queue_exceeds_the_available_space_by_one_segment_until_the_link_has_ended() {
        let mut queue = queue_of(SEGMENT_BYTES, 16, RECORD_WORDS);
        assert!(queue.has_room(|| Some(SEGMENT_BYTES)));
        assert!(!queue.has_room(|| Some(SEGMENT_BYTES - 1)));
        queue.ignores_throttle = true;
        assert!(queue.has_room(|| Some(0)));
        queue.ignores_throttle = false;
        queue.take_batch();
        assert!(queue.has_room(|| Some(0)));
    }
}
