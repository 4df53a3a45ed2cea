//! The ring buffer: the newest log bytes in memory, each at its LSN modulo the buffer's size.
//!
//! The caller supplies the memory, and may let peers read it remotely (S1). It is accessed only by relaxed
//! atomics, so a concurrent write yields an old or a new word, never undefined behaviour. A copy is validated
//! by the positions ([`Ring`]) or by verifying the records ([`Receiver`](crate::Receiver)).

use std::sync::Arc;

use crossbeam::utils::CachePadded;
use headwater_protocol::Lsn;
use headwater_sync::atomic::{AtomicU64, Ordering, fence};

use crate::error::Overwritten;
use crate::record::{HEADER_WORDS, LSN_WORD, WORD_BYTES};

/// Memory that others may read or write at any time.
pub type Words = Arc<dyn AsRef<[AtomicU64]> + Send + Sync>;

/// Smaller under loom, so that a model wraps around in few steps.
const RING_BYTES_MIN: u64 = if cfg!(headwater_loom) { 128 } else { 4096 };

/// Maps LSNs to a range of [`Words`]. All accesses are relaxed; the caller provides the ordering.
pub(crate) struct RingMemory {
    words: Words,
    first_word: usize,
    bytes: u64,
}

impl RingMemory {
    /// Panics if the memory is too small, or `bytes` is not a power of two of at least 4,096.
    pub(crate) fn new(words: Words, first_word: usize, bytes: u64) -> RingMemory {
        assert!(
            bytes.is_power_of_two() && bytes >= RING_BYTES_MIN,
            "invalid ring buffer size: {bytes} bytes"
        );
        let len = (*words).as_ref().len();
        assert!(
            first_word + bytes as usize / WORD_BYTES <= len,
            "a ring buffer of {bytes} bytes at word {first_word} does not fit in {len} words"
        );
        RingMemory { words, first_word, bytes }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The slots of `count` words at `lsn`: those up to the buffer's end, and those that wrap around.
    fn slots(&self, lsn: Lsn, count: usize) -> (&[AtomicU64], &[AtomicU64]) {
        let ring_words = self.bytes as usize / WORD_BYTES;
        debug_assert!(
            lsn.get().is_multiple_of(WORD_BYTES as u64) && count <= ring_words,
            "{count} words at {lsn}"
        );
        let ring = &(*self.words).as_ref()[self.first_word..][..ring_words];
        let first = (lsn.get() % self.bytes) as usize / WORD_BYTES;
        let until_end = count.min(ring_words - first);
        (&ring[first..first + until_end], &ring[..count - until_end])
    }

    pub(crate) fn load(&self, from: Lsn, out: &mut [u64]) {
        let (head, wrapped) = self.slots(from, out.len());
        let (until_end, rest) = out.split_at_mut(head.len());
        // A chained iterator over both parts costs about 6 more instructions per word.
        for (slots, out) in [(head, until_end), (wrapped, rest)] {
            for (to, word) in out.iter_mut().zip(slots) {
                *to = word.load(Ordering::Relaxed);
            }
        }
    }

    fn store(&self, at: Lsn, words: &[u64]) {
        let (head, wrapped) = self.slots(at, words.len());
        let (until_end, rest) = words.split_at(head.len());
        for (slots, words) in [(head, until_end), (wrapped, rest)] {
            for (word, slot) in words.iter().zip(slots) {
                slot.store(*word, Ordering::Relaxed);
            }
        }
    }
}

/// The RW's side of the ring buffer, with one writer and any number of readers.
///
/// - `start <= appended <= reserved`. All are multiples of 8 and only grow, and `appended` is always a
///   record's end.
/// - The words of `[max(start, reserved - bytes), appended)` hold the log.
/// - `reserved` advances before words are written, and `appended` after. If, after a copy, `reserved` is at
///   most the buffer's size past the first word copied, then none of the words was overwritten (S5).
pub struct Ring {
    memory: RingMemory,
    start: Lsn,
    reserved: CachePadded<AtomicU64>,
    appended: CachePadded<AtomicU64>,
}

impl Ring {
    /// Creates an empty ring buffer of `ring_bytes` (a power of two, at least 4,096) at `first_word` in
    /// `words`, for a log that continues at `start`.
    ///
    /// Panics if the memory is too small.
    pub fn new(words: Words, first_word: usize, ring_bytes: u64, start: Lsn) -> Ring {
        let at_start = || CachePadded::new(AtomicU64::new(start.get()));
        let memory = RingMemory::new(words, first_word, ring_bytes);
        Ring { memory, start, reserved: at_start(), appended: at_start() }
    }

    /// Its memory, and its first word in that.
    pub(crate) fn place(&self) -> (&Words, usize) {
        (&self.memory.words, self.memory.first_word)
    }

    /// Its size in bytes.
    pub fn bytes(&self) -> u64 {
        self.memory.bytes()
    }

    /// The end of the appended log. A thread that has read this LSN can copy the bytes before it.
    pub fn appended(&self) -> Lsn {
        Lsn::new(self.appended.load(Ordering::Acquire))
    }

    /// Copies the log's words starting at `from` into `out`. The range must end at or before
    /// [`Ring::appended`].
    ///
    /// Fails with [`Overwritten`] if any of it may have been overwritten (S5), or precedes this ring buffer's
    /// start.
    pub fn copy_out(&self, from: Lsn, out: &mut [u64]) -> Result<(), Overwritten> {
        if from < self.start || (out.len() * WORD_BYTES) as u64 > self.bytes() {
            return Err(Overwritten);
        }
        debug_assert!(
            from.advance((out.len() * WORD_BYTES) as u64) <= self.appended(),
            "read past the end at {from}"
        );
        if self.is_overwritten(from) {
            return Err(Overwritten);
        }
        self.memory.load(from, out);
        // Pairs with the release fence in `append`: if the copy saw a word of a later lap, the load below sees the
        // `reserved` that was stored before that word.
        fence(Ordering::Acquire);
        if self.is_overwritten(from) { Err(Overwritten) } else { Ok(()) }
    }

    fn is_overwritten(&self, from: Lsn) -> bool {
        Lsn::new(self.reserved.load(Ordering::Relaxed)).since(from) > self.bytes()
    }

    /// The memory of `count` appended words at `from`, to be read in place and then validated with [`Ring::holds`].
    ///
    /// `None` if they wrap around, or are not in the newer half of the buffer. Half a buffer must thus be appended
    /// before they are overwritten. They are not pinned, because one stalled RO could then block all writes.
    pub fn recent(&self, from: Lsn, count: usize) -> Option<&[AtomicU64]> {
        let appended = self.appended();
        let age = appended.since(from);
        if from < self.start || age > self.bytes() / 2 || (count * WORD_BYTES) as u64 > age {
            return None;
        }
        let (memory, wrapped) = self.memory.slots(from, count);
        wrapped.is_empty().then_some(memory)
    }

    /// Whether the appended words from `from` on are in the buffer. If so, earlier reads of them were valid (S5).
    pub fn holds(&self, from: Lsn) -> bool {
        // Pairs with the fence in `append`.
        fence(Ordering::Acquire);
        from >= self.start && !self.is_overwritten(from)
    }

    /// Writes a record at the end. Calls must not overlap: the log has a single [`Appender`](crate::Appender).
    pub(crate) fn append(&self, header: &[u64; HEADER_WORDS], body: &[u64]) {
        let start = self.appended();
        let end = start.advance(((HEADER_WORDS + body.len()) * WORD_BYTES) as u64);
        debug_assert_eq!(end.get(), header[LSN_WORD], "a record ends where its header says");
        self.reserved.store(end.get(), Ordering::Relaxed);
        fence(Ordering::Release);
        self.memory.store(start, header);
        self.memory.store(start.advance((HEADER_WORDS * WORD_BYTES) as u64), body);
        self.appended.store(end.get(), Ordering::Release);
        self.check();
    }

    /// The last record's end in `(from, from + bytes]`, or the first record's end if it alone is longer. `from` must
    /// be a record's end before [`Ring::appended`], and must not be overwritten meanwhile.
    pub(crate) fn record_end_within(&self, from: Lsn, bytes: u64) -> Lsn {
        let appended = self.appended();
        if appended.since(from) <= bytes {
            return appended;
        }
        let mut end = from;
        loop {
            let mut word = [0];
            self.memory.load(end.advance((LSN_WORD * WORD_BYTES) as u64), &mut word);
            let next = Lsn::new(word[0]);
            debug_assert!(end < next && next <= appended, "{end} < {next} <= {appended}");
            if next.since(from) > bytes {
                return if end > from { end } else { next };
            }
            end = next;
        }
    }

    fn check(&self) {
        let (reserved, appended) =
            (self.reserved.load(Ordering::Relaxed), self.appended.load(Ordering::Relaxed));
        debug_assert!(
            self.start.get() <= appended && appended <= reserved,
            "{} {appended} {reserved}",
            self.start
        );
        debug_assert!(appended.is_multiple_of(WORD_BYTES as u64), "{appended}");
    }
}

#[cfg(test)]
mod tests;
