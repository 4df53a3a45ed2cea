use std::future::Future;

use futures_util::future::Shared;
use headwater_protocol::Lsn;
use headwater_sync::Mutex;
use headwater_sync::atomic::{AtomicU64, Ordering, fence};

/// Nanoseconds on a monotonic clock of this node. All users of one [`Lamport`] must use the same clock.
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

/// A linear Lamport timestamp: one word's value on an RO, shared by all reads. Only the deprecated
/// `Lamport::get` uses `F`.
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
/// - The methods accept a send time that equals `arrival`. If the clock can return one value twice, add 1 to `arrival`.
/// - The cached value and its send time are replaced together, after the value has arrived (R2). The send
///   time never decreases.
///
/// It is valid for one epoch only (R6). It is kept small, because there is one per table slot.
pub struct Lamport<F: Future> {
    /// Held to change the cached stamp.
    pub(crate) state: Mutex<State<F>>,
    /// A sequence lock over the next two words, so that reads write nothing: 0 before the first stamp, and odd during
    /// a change.
    version: AtomicU64,
    lsn: AtomicU64,
    sent_at: AtomicU64,
}

#[cfg(not(headwater_loom))]
const _: () = assert!(size_of::<Lamport<std::future::Ready<()>>>() <= 64);

pub(crate) struct State<F: Future> {
    /// The fetch that `Lamport::get` has in flight, and when it was sent.
    pub(crate) fetch: Option<(Nanos, Shared<F>)>,
}

impl<F: Future> Lamport<F> {
    /// Creates a timestamp that has never been fetched.
    pub fn new() -> Lamport<F> {
        let [version, lsn, sent_at] = [0; 3].map(AtomicU64::new);
        Lamport { state: Mutex::new(State { fetch: None }), version, lsn, sent_at }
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
        self.cached_under(&self.state.lock())
    }

    pub(crate) fn cached_under(&self, _lock: &State<F>) -> Option<Stamp> {
        self.stamp(self.version.load(Ordering::Relaxed))
    }

    fn stamp(&self, version: u64) -> Option<Stamp> {
        let (lsn, sent_at) = (self.lsn.load(Ordering::Relaxed), self.sent_at.load(Ordering::Relaxed));
        (version > 0).then_some(Stamp { lsn: Lsn::new(lsn), sent_at: Nanos(sent_at) })
    }

    pub(crate) fn cache(&self, _lock: &mut State<F>, stamp: Stamp) {
        let version = self.version.load(Ordering::Relaxed);
        self.version.store(version + 1, Ordering::Relaxed);
        fence(Ordering::Release);
        self.lsn.store(stamp.lsn.get(), Ordering::Relaxed);
        self.sent_at.store(stamp.sent_at.0, Ordering::Relaxed);
        self.version.store(version + 2, Ordering::Release);
    }

    /// Caches the result of a fetch that the caller sent itself, unless the cached one was sent later (R2).
    ///
    /// This allows several fetches in flight, and several words in one fetch.
    pub fn publish(&self, stamp: Stamp) {
        let mut state = self.state.lock();
        if self.cached_under(&state).is_none_or(|cached| cached.sent_at <= stamp.sent_at) {
            self.cache(&mut state, stamp);
        }
    }

    /// The cached timestamp, if its fetch was sent at or after `arrival` (R1).
    pub fn cached_since(&self, arrival: Nanos) -> Option<Stamp> {
        self.cached().filter(|stamp| stamp.sent_at >= arrival)
    }

    /// Returns a timestamp that was loaded at or after `arrival` (R1), and whether it was cached. For a word in local
    /// memory: `load` is the fetch.
    ///
    /// `now` is the clock of `arrival`. It is read under the word's lock, just before `load`.
    pub fn load<E>(
        &self,
        arrival: Nanos,
        now: impl Fn() -> Nanos,
        load: impl FnOnce() -> Result<u64, E>,
    ) -> Result<(Stamp, bool), E> {
        let mut state = self.state.lock();
        if let Some(stamp) = self.cached_under(&state).filter(|stamp| stamp.sent_at >= arrival) {
            return Ok((stamp, true));
        }
        let sent_at = now();
        let stamp = Stamp { lsn: Lsn::new(load()?), sent_at };
        self.cache(&mut state, stamp);
        Ok((stamp, false))
    }
}

impl<F: Future> Default for Lamport<F> {
    fn default() -> Lamport<F> {
        Lamport::new()
    }
}
