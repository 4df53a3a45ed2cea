//! Superseded public items. The product does not call them.

#![allow(deprecated, missing_docs)]

use futures_util::FutureExt;
use futures_util::future::Shared;
use headwater_protocol::Lsn;
use headwater_sync::Mutex;

use crate::{LamportTimestamp, Nanos, Stamp};

/// Unlike [`LamportTimestamp`], this accepts a send time that equals `arrival`. If the clock can return one value twice,
/// add 1 to `arrival`.
#[deprecated(note = "use `LamportTimestamp`")]
pub struct Lamport<F: Future> {
    timestamp: LamportTimestamp,
    /// The fetch that `get` has in flight, and when it was sent. The lock also serializes `load`.
    fetch: Mutex<Option<(Nanos, Shared<F>)>>,
}

impl<F: Future> Default for Lamport<F> {
    fn default() -> Lamport<F> {
        Lamport::new()
    }
}

impl<F: Future> Lamport<F> {
    pub fn new() -> Lamport<F> {
        Lamport { timestamp: LamportTimestamp::new(), fetch: Mutex::new(None) }
    }

    pub fn cached(&self) -> Option<Stamp> {
        self.timestamp.cached()
    }

    pub fn publish(&self, stamp: Stamp) {
        self.timestamp.publish(stamp);
    }

    pub fn cached_since(&self, arrival: Nanos) -> Option<Stamp> {
        self.cached().filter(|stamp| stamp.sent_at >= arrival)
    }

    pub fn load<E>(
        &self,
        arrival: Nanos,
        now: impl Fn() -> Nanos,
        load: impl FnOnce() -> Result<u64, E>,
    ) -> Result<(Stamp, bool), E> {
        let _fetch = self.fetch.lock();
        self.cached_since(arrival)
            .map_or_else(|| self.timestamp.load(arrival, now, load), |stamp| Ok((stamp, true)))
    }

    /// Returns a timestamp whose fetch was sent at or after `arrival` (R1), and whether it came from another
    /// read's fetch.
    ///
    /// `now` is the clock of `arrival`. If this call sends the fetch, it calls `now` once, under the word's
    /// lock and just before `fetch`.
    ///
    /// Errors: those of the fetch, returned only to the call that sent it. Other waiting calls retry, and one
    /// of them sends the next fetch.
    ///
    /// At most one fetch is in flight, and every waiting call drives it. Do not mix this with [`Lamport::publish`].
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
                let mut state = self.fetch.lock();
                if let Some(stamp) = self.cached_since(arrival) {
                    return Ok((stamp, true));
                }
                match (&*state, fetch.take()) {
                    (None, Some(lead)) => {
                        let (sent_at, under_way) = (now(), lead().shared());
                        *state = Some((sent_at, under_way.clone()));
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
                // A fetch that was sent before this read arrived cannot serve it; the next one can.
                Ok(stamp) if sent_at >= arrival => return Ok((stamp, !leads)),
                Err(error) if leads => return Err(error),
                _ => {}
            }
        }
    }

    /// Ends a fetch and caches its result, unless another call already has.
    fn end(&self, fetch: &Shared<F>, stamp: Option<&Stamp>) {
        let ended = {
            let mut state = self.fetch.lock();
            let ended = state.take_if(|(_, under_way)| under_way.ptr_eq(fetch));
            if let Some(stamp) = stamp.filter(|_| ended.is_some()) {
                self.publish(*stamp);
            }
            ended
        };
        // This may be the last reference to the fetch, so drop it outside the lock.
        drop(ended);
    }
}
