//! Schedules the operations of an open loop, which start regardless of earlier ones.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// A constant rate for a duration.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Operations per second.
    pub rate: f64,
    /// The duration.
    pub lasts: Duration,
}

impl Pace {
    fn count(&self) -> f64 {
        self.rate * self.lasts.as_secs_f64()
    }
}

/// Releases operations at a sequence of rates. Slow operations do not delay the schedule.
pub struct Arrivals {
    starts: Arc<Starts>,
    pacer: tokio::task::JoinHandle<()>,
}

/// The workers' side of [`Arrivals`]: a queue of scheduled start times.
pub struct Starts {
    first: Instant,
    paces: Vec<Pace>,
    /// When those should have started that are past and that nobody took yet.
    due: Mutex<VecDeque<Instant>>,
    /// As many as are in `due`, or more.
    permits: Semaphore,
}

impl Starts {
    fn new(first: Instant, paces: Vec<Pace>) -> Starts {
        Starts { first, paces, due: Mutex::default(), permits: Semaphore::new(0) }
    }

    fn end(&self) -> Instant {
        self.first + self.paces.iter().map(|pace| pace.lasts).sum::<Duration>()
    }

    fn at(&self, index: u64) -> Instant {
        let (mut from, mut left) = (self.first, index as f64);
        for pace in &self.paces {
            if left < pace.count() {
                return from + Duration::from_secs_f64(left / pace.rate);
            }
            left -= pace.count();
            from += pace.lasts;
        }
        from
    }

    /// How many have started when so much time has passed.
    fn started_after(&self, passed: Duration) -> u64 {
        let (mut started, mut left) = (0.0, passed);
        for pace in &self.paces {
            started += pace.rate * left.min(pace.lasts).as_secs_f64();
            left = left.saturating_sub(pace.lasts);
        }
        started as u64 + 1
    }

    fn scheduled(&self) -> u64 {
        self.paces.iter().map(Pace::count).sum::<f64>() as u64
    }

    fn due(&self) -> MutexGuard<'_, VecDeque<Instant>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the next operation is due, and returns its scheduled start. Returns `None` once the schedule ends.
    pub async fn next(&self) -> Option<Instant> {
        loop {
            self.permits.acquire().await.ok()?.forget();
            let due = self.due().pop_front();
            if due.is_some() {
                return due;
            }
        }
    }

    /// On a thread of its own: the runtime's timer is only good to a millisecond.
    fn pace(&self, patience: Duration, mut gives_up: impl FnMut(Instant)) {
        // The default slack of 50 µs would count as latency. A failure only costs that precision.
        let _ = rustix::thread::set_current_timer_slack(Some(std::num::NonZeroU64::MIN));
        let (mut released, scheduled) = (0, self.scheduled());
        while released < scheduled {
            std::thread::sleep(self.at(released).saturating_duration_since(Instant::now()));
            let until = self.started_after(self.first.elapsed()).min(scheduled);
            let mut due = self.due();
            due.extend((released..until).map(|index| self.at(index)));
            let late = due.iter().take_while(|due| due.elapsed() > patience).count();
            due.drain(..late).for_each(&mut gives_up);
            drop(due);
            // Who is woken already for one that was given up takes another.
            let more = usize::try_from(until - released).unwrap_or(0).saturating_sub(late);
            self.permits.add_permits(more);
            released = until;
        }
        std::thread::sleep(self.end().saturating_duration_since(Instant::now()));
        self.permits.close();
    }
}

impl Arrivals {
    /// Starts the schedule at `first`. An operation that no worker takes within `patience` is dropped, and `gives_up`
    /// is called with its scheduled start.
    pub fn start(
        first: Instant,
        paces: Vec<Pace>,
        patience: Duration,
        gives_up: impl FnMut(Instant) + Send + 'static,
    ) -> Arrivals {
        let starts = Arc::new(Starts::new(first, paces));
        let theirs = starts.clone();
        let pacer = tokio::task::spawn_blocking(move || theirs.pace(patience, gives_up));
        Arrivals { starts, pacer }
    }

    /// The queue from which workers take operations.
    pub fn starts(&self) -> Arc<Starts> {
        self.starts.clone()
    }

    /// Waits for the end of the schedule. Returns the number of operations that were neither taken nor dropped.
    pub async fn stop(self) -> u64 {
        if let Err(e) = self.pacer.await {
            std::panic::resume_unwind(e.into_panic());
        }
        self.starts.due().len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pace_follows_the_other() {
        let second = Duration::from_secs(1);
        let paces = vec![Pace { rate: 10.0, lasts: second }, Pace { rate: 100.0, lasts: second }];
        let first = Instant::now();
        let starts = Starts::new(first, paces);
        let after = |ms| Duration::from_millis(ms);
        assert_eq!([0, 9, 10, 60].map(|index| starts.at(index) - first), [0, 900, 1000, 1500].map(after));
        assert_eq!([0, 950, 1505, 9000].map(|ms| starts.started_after(after(ms))), [1, 10, 61, 111]);
        assert_eq!((starts.scheduled(), starts.end()), (110, first + 2 * second));
    }
}
