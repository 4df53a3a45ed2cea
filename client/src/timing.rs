//! Deadlines and backoff.

use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a survey waits for a node that makes no progress: in each step of the connection's set-up, then for its
/// status.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a request waits for the RW before it also searches for a successor.
pub(crate) const SLOW: Duration = Duration::from_millis(250);

/// Searches for the successor of the RW for which a request waits.
#[derive(Clone, Copy)]
pub(crate) struct Successor<'a>(Option<&'a (dyn Fn() -> BoxFuture<'static, ()> + Sync)>);

/// Why a request stopped waiting.
pub(crate) enum Interrupted {
    Deadline,
    Superseded,
}

impl<'a> Successor<'a> {
    /// For a request that waits until its deadline.
    pub(crate) const NONE: Successor<'a> = Successor(None);

    pub(crate) fn found_by(search: &'a (impl Fn() -> BoxFuture<'static, ()> + Sync)) -> Successor<'a> {
        Successor(Some(search))
    }

    /// Waits for a step of a request. One that is not [`SLOW`] costs a single timer, like a plain timeout.
    pub(crate) async fn race<T>(
        self,
        step: impl Future<Output = T>,
        began: Instant,
        expires: Instant,
    ) -> Result<T, Interrupted> {
        let mut step = pin!(step);
        let slow_at = if self.0.is_some() { expires.min(began + SLOW) } else { expires };
        if let Ok(done) = timeout_at(slow_at, &mut step).await {
            return Ok(done);
        }
        let found = self.0.filter(|_| slow_at < expires).ok_or(Interrupted::Deadline)?();
        tokio::select! {
            biased;
            done = timeout_at(expires, step) => done.map_err(|_| Interrupted::Deadline),
            () = found => Err(Interrupted::Superseded),
        }
    }
}

/// The instant `deadline` from now, capped at a year to avoid overflow.
pub(crate) fn expiry(deadline: Duration) -> Instant {
    expiry_from(Instant::now(), deadline)
}

pub(crate) fn expiry_from(start: Instant, deadline: Duration) -> Instant {
    start + deadline.min(Duration::from_secs(365 * 86_400))
}

/// Jittered exponential backoff between the attempts of one operation.
pub(crate) struct Retries {
    expires: Instant,
    pause: Duration,
}

impl Retries {
    const FIRST: Duration = Duration::from_millis(5);
    const LONGEST: Duration = Duration::from_millis(500);

    pub(crate) fn until(expires: Instant) -> Retries {
        Retries { expires, pause: Retries::FIRST }
    }

    pub(crate) fn extend_deadline(&mut self, expires: Instant) {
        self.expires = expires;
    }

    /// Limits the next pause.
    pub(crate) fn shorten_to(&mut self, longest: Duration) {
        self.pause = self.pause.min(longest);
    }

    /// Sleeps before the next attempt. Returns false at once if the pause would reach the deadline.
    pub(crate) async fn pause(&mut self) -> bool {
        let random = RandomState::new().hash_one(()) as f64 / u64::MAX as f64;
        let until = Instant::now() + self.pause.mul_f64(0.5 + random / 2.0);
        self.pause = (self.pause * 2).min(Retries::LONGEST);
        let has_time = until < self.expires;
        if has_time {
            sleep_until(until).await;
        }
        has_time
    }
}
