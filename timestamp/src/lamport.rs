//! The linear Lamport timestamp: lets strong reads share a fetch (R1, R2).

use headwater_protocol::Lsn;
use headwater_sync::Mutex;
use headwater_sync::atomic::{AtomicU64, Ordering, fence};

/// Nanoseconds on a monotonic clock of this node. All users of one [`LamportTimestamp`] must use the same clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Nanos(pub u64);

/// The result of a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stamp {
    /// The word's value. No change that the word covers, and that was visible when the fetch was sent, has a
    /// later LSN.
    pub lsn: Lsn,
    /// When the fetch was sent.
    pub sent_at: Nanos,
}

/// A linear Lamport timestamp: one word's value on an RO, shared by all reads.
///
/// - A fetch serves a read only if it was *sent* after the read's arrival (R1). When it *completed* is
///   irrelevant:
///
///   ```text
///   fetch   sent, 50 | word read: 50 |                              | completes: 50
///   RW                               | stamps 60, answers its client |
///   read                                                             | arrives, must see 60
///   ```
///
/// - An equal time does not suffice: the fetch may have come first, and a whole write fits into one tick of a coarse
///   clock.
/// - The cached value and its send time are replaced together, after the value has arrived (R2). The send
///   time never decreases.
///
/// It is valid for one epoch only (R6). It is kept small, because there is one per table slot.
pub struct LamportTimestamp {
    /// Held to change the cached stamp.
    writer: Mutex<()>,
    /// A sequence lock over the next two words, so that reads write nothing: 0 before the first stamp, and odd during
    /// a change.
    version: AtomicU64,
    lsn: AtomicU64,
    sent_at: AtomicU64,
}

#[cfg(not(headwater_loom))]
const _: () = assert!(size_of::<LamportTimestamp>() <= 32);

impl LamportTimestamp {
    /// Creates a timestamp that has never been fetched.
    pub fn new() -> LamportTimestamp {
        let [version, lsn, sent_at] = [0; 3].map(AtomicU64::new);
        LamportTimestamp { writer: Mutex::new(()), version, lsn, sent_at }
    }

    /// The result of the last completed fetch.
    #[inline]
    pub fn cached(&self) -> Option<Stamp> {
        let version = self.version.load(Ordering::Acquire);
        let stamp = self.stamp(version);
        fence(Ordering::Acquire);
        if version.is_multiple_of(2) && self.version.load(Ordering::Relaxed) == version {
            return stamp;
        }
        let _writer = self.writer.lock();
        self.stamp(self.version.load(Ordering::Relaxed))
    }

    #[inline]
    fn stamp(&self, version: u64) -> Option<Stamp> {
        let (lsn, sent_at) = (self.lsn.load(Ordering::Relaxed), self.sent_at.load(Ordering::Relaxed));
        (version > 0).then_some(Stamp { lsn: Lsn::new(lsn), sent_at: Nanos(sent_at) })
    }

    /// Caches the result of a fetch, unless the cached one was sent later (R2). Fetches may complete in any order.
    pub fn publish(&self, stamp: Stamp) {
        let _writer = self.writer.lock();
        if self.sent_at.load(Ordering::Relaxed) > stamp.sent_at.0 {
            return;
        }
        let version = self.version.load(Ordering::Relaxed);
        self.version.store(version + 1, Ordering::Relaxed);
        // Pairs with the fence in `cached`: a reader that sees either new word then also sees a changed version.
        fence(Ordering::Release);
        self.lsn.store(stamp.lsn.get(), Ordering::Relaxed);
        self.sent_at.store(stamp.sent_at.0, Ordering::Relaxed);
        self.version.store(version + 2, Ordering::Release);
    }

    /// The cached timestamp, if its fetch was sent after `arrival` (R1).
    #[inline]
    pub fn sent_after(&self, arrival: Nanos) -> Option<Stamp> {
        self.cached().filter(|stamp| stamp.sent_at > arrival)
    }

    /// Returns a timestamp that was loaded after `arrival` (R1), and whether it was cached. For a word in shared
    /// memory: `load` is the fetch, and `now` is the clock of `arrival`.
    pub fn load<E>(
        &self,
        arrival: Nanos,
        now: impl FnOnce() -> Nanos,
        load: impl FnOnce() -> Result<u64, E>,
    ) -> Result<(Stamp, bool), E> {
        if let Some(stamp) = self.sent_after(arrival) {
            return Ok((stamp, true));
        }
        let sent_at = now();
        let stamp = Stamp { lsn: Lsn::new(load()?), sent_at };
        self.publish(stamp);
        Ok((stamp, false))
    }
}

impl Default for LamportTimestamp {
    fn default() -> LamportTimestamp {
        LamportTimestamp::new()
    }
}
