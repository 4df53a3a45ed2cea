use std::future::Future;

use futures_util::FutureExt;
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

/// A linear Lamport timestamp: one word's value on an RO, shared by all reads. `F` is the fetch, a future
/// that sends its request when first polled.
///
/// - [`Lamport::get`] has at most one fetch in flight. Every waiting read drives it, so none depends on
///   another being polled.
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
    state: Mutex<State<F>>,
}

#[cfg(not(headwater_loom))]
const _: () = assert!(size_of::<Lamport<std::future::Ready<()>>>() <= 64);

struct State<F: Future> {
    cached: Option<Stamp>,
    /// The fetch under way, and when it was sent.
    fetch: Option<(Nanos, Shared<F>)>,
}

impl<F: Future> State<F> {
    fn cached_since(&self, arrival: Nanos) -> Option<Stamp> {
        self.cached.filter(|stamp| stamp.sent_at >= arrival)
    }

    fn cache(&mut self, stamp: Stamp) {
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
    /// This allows several fetches in flight, and several words in one fetch. Do not mix it with [`Lamport::get`].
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

    /// Like [`Lamport::get`], where the fetch is a local load.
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

    /// Returns a timestamp whose fetch was sent at or after `arrival` (R1), and whether it came from another
    /// read's fetch.
    ///
    /// `now` is the clock of `arrival`. If this call sends the fetch, it calls `now` once, under the word's
    /// lock and just before `fetch`.
    ///
    /// Errors: those of the fetch, returned only to the call that sent it. Other waiting calls retry, and one
    /// of them sends the next fetch.
    pub async fn get<E: Clone>(
        &self,
        arrival: Nanos,
        now: impl Fn() -> Nanos,
        fetch: impl FnOnce() -> F,
    ) -> Result<(Stamp, bool), E>
    where
        F: Future<Output = Result<u64, E>>,
    {
        let mut fetch = Some(fetch);
        loop {
            let (sent_at, under_way, leads) = {
                let mut state = self.state.lock();
                if let Some(stamp) = state.cached_since(arrival) {
                    return Ok((stamp, true));
                }
                match (&state.fetch, fetch.take()) {
                    (None, Some(lead)) => {
                        let (sent_at, under_way) = (now(), lead().shared());
                        state.fetch = Some((sent_at, under_way.clone()));
                        (sent_at, under_way, true)
                    }
                    (Some((sent_at, under_way)), waits) => {
                        fetch = waits;
                        (*sent_at, under_way.clone(), false)
                    }
                    (None, None) => unreachable!("the call that sent the fetch has already returned"),
                }
            };
            let fetched = under_way.clone().await;
            let stamp = fetched.map(|lsn| Stamp { lsn: Lsn::new(lsn), sent_at });
            self.end(&under_way, stamp.as_ref().ok());
            match stamp {
                // One that was sent before this read arrived has made room for the next, which will do.
                Ok(stamp) if sent_at >= arrival => return Ok((stamp, !leads)),
                Err(error) if leads => return Err(error),
                _ => {}
            }
        }
    }

    /// Ends a fetch, if nobody has yet, and publishes what it brought.
    fn end(&self, fetch: &Shared<F>, stamp: Option<&Stamp>) {
        let ended = {
            let mut state = self.state.lock();
            let ended = state.fetch.take_if(|(_, under_way)| under_way.ptr_eq(fetch));
            if let Some(stamp) = stamp.filter(|_| ended.is_some()) {
                state.cache(*stamp);
            }
            ended
        };
        // Not under the lock: it may be the last that holds the fetch.
        drop(ended);
    }
}

impl<F: Future> Default for Lamport<F> {
    fn default() -> Lamport<F> {
        Lamport::new()
    }
}
