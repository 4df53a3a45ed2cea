use std::future::Future;

use futures_util::future::Shared;
use headwater_protocol::Lsn;
use headwater_sync::Mutex;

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
/// - A fetch serves a read only if it was *sent* at or after the read's arrival (R1). When it *completed* is
///   irrelevant:
///
///   ```text
///   fetch   sent, 50 | word read: 50 |                              | completes: 50
///   RW                               | stamps 60, answers its client |
///   read                                                             | arrives, must see 60
///   ```
///
/// - The cached value and its send time are replaced together, after the value has arrived (R2). The send
///   time never decreases.
///
/// It is valid for one epoch only (R6). It is kept small, because there is one per table slot.
pub struct Lamport<F: Future> {
    pub(crate) state: Mutex<State<F>>,
}

#[cfg(not(headwater_loom))]
const _: () = assert!(size_of::<Lamport<std::future::Ready<()>>>() <= 64);

pub(crate) struct State<F: Future> {
    cached: Option<Stamp>,
    /// The fetch that `Lamport::get` has in flight, and when it was sent.
    pub(crate) fetch: Option<(Nanos, Shared<F>)>,
}

impl<F: Future> State<F> {
    pub(crate) fn cached_since(&self, arrival: Nanos) -> Option<Stamp> {
        self.cached.filter(|stamp| stamp.sent_at >= arrival)
    }

    pub(crate) fn cache(&mut self, stamp: Stamp) {
        debug_assert!(self.cached.is_none_or(|cached| cached.sent_at <= stamp.sent_at));
        self.cached = Some(stamp);
    }
}

impl<F: Future> Lamport<F> {
    /// Creates a timestamp that has never been fetched.
    pub fn new() -> Lamport<F> {
        Lamport { state: Mutex::new(State { cached: None, fetch: None }) }
    }

    /// The result of the last completed fetch.
    pub fn cached(&self) -> Option<Stamp> {
        self.state.lock().cached
    }

    /// Caches the result of a fetch that the caller sent itself, unless the cached one was sent later (R2).
    ///
    /// This allows several fetches in flight, and several words in one fetch.
    pub fn publish(&self, stamp: Stamp) {
        let mut state = self.state.lock();
        if state.cached.is_none_or(|cached| cached.sent_at <= stamp.sent_at) {
            state.cache(stamp);
        }
    }

    /// The cached timestamp, if its fetch was sent at or after `arrival` (R1).
    pub fn cached_since(&self, arrival: Nanos) -> Option<Stamp> {
        self.state.lock().cached_since(arrival)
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
        if let Some(stamp) = state.cached_since(arrival) {
            return Ok((stamp, true));
        }
        let sent_at = now();
        let stamp = Stamp { lsn: Lsn::new(load()?), sent_at };
        state.cache(stamp);
        Ok((stamp, false))
    }
}

impl<F: Future> Default for Lamport<F> {
    fn default() -> Lamport<F> {
        Lamport::new()
    }
}
