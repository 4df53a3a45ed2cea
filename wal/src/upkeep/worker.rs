//! Runs the rounds of an upkeep job: it sleeps between them, backs off after a failure, reports it, and stops (U2).

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};

const STACK_BYTES: usize = 1 << 20;
/// While a job keeps failing, it logs at most one new error per interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// One kind of background work.
pub trait Job {
    /// Why a round fails.
    type Error: Display;

    /// Read before the first round, and after each.
    fn schedule(&self) -> Schedule;

    /// Does what is due. Since the work last succeeded, `failures` rounds have failed.
    fn round(&mut self, failures: u32) -> Outcome<Self::Error>;

    /// Shows an error in the node's status, or clears it.
    fn show(&self, error: Option<&Self::Error>);

    /// Logs an error.
    fn log(&self, error: &Self::Error);
}

/// How a round has ended.
#[derive(Debug)]
pub enum Outcome<E> {
    /// No work was due or possible, so an earlier error still stands.
    Idle,
    /// The work has succeeded.
    Done,
    /// The work has failed, and is retried after a pause.
    Failed(E),
    /// The job has no further rounds.
    Ended,
}

/// When a job's rounds start.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The pause before the first round.
    pub delay: Duration,
    /// The pause after a round that has not failed. Unparking the thread ends it.
    pub poll: Duration,
    /// The pause after the first failure. It doubles with each further one.
    pub retry_min: Duration,
    /// The longest pause after a failure.
    pub retry_max: Duration,
    /// Fewer consecutive failures are neither shown nor logged.
    pub failures_min: u32,
}

impl Schedule {
    /// Rounds at this interval, from now on, whether or not they fail.
    pub const fn every(poll: Duration) -> Schedule {
        Schedule { delay: Duration::ZERO, poll, retry_min: poll, retry_max: poll, failures_min: 1 }
    }

    fn retry_pause(&self, failures: u32) -> Duration {
        let factor = 2u32.saturating_pow(failures.saturating_sub(1));
        self.retry_min.saturating_mul(factor).min(self.retry_max)
    }
}

/// The failures since a job last succeeded.
#[derive(Default)]
struct Failures {
    count: u32,
    /// The last error that was logged, and when.
    logged: Option<(String, Instant)>,
}

impl Failures {
    /// Whether to log `error` at `now`. If so, it counts as logged.
    fn is_news(&mut self, error: String, now: Instant) -> bool {
        let is_news =
            self.logged.as_ref().is_none_or(|(last, at)| *last != error && now >= *at + LOG_INTERVAL);
        if is_news {
            self.logged = Some((error, now));
        }
        is_news
    }
}

/// Runs `job` on the calling thread. To stop it, make `is_stopped` return true, and unpark the thread.
pub(crate) fn run(mut job: impl Job, is_stopped: &dyn Fn() -> bool) {
    let mut failures = Failures::default();
    sleep_until(Instant::now() + job.schedule().delay, is_stopped);
    while !is_stopped() {
        let outcome = job.round(failures.count);
        let schedule = job.schedule();
        // The round may have consumed the wake-up of a stop. A stop also makes it fail, which is no fault.
        if is_stopped() {
            return;
        }
        match outcome {
            Outcome::Idle => thread::park_timeout(schedule.poll),
            Outcome::Done => {
                failures = Failures::default();
                job.show(None);
                thread::park_timeout(schedule.poll);
            }
            Outcome::Failed(error) => {
                failures.count = failures.count.saturating_add(1);
                if failures.count >= schedule.failures_min {
                    job.show(Some(&error));
                    if failures.is_news(error.to_string(), Instant::now()) {
                        job.log(&error);
                    }
                }
                sleep_until(Instant::now() + schedule.retry_pause(failures.count), is_stopped);
            }
            Outcome::Ended => return,
        }
    }
}

/// Only a stop ends this sleep early. Returns false if there was one.
pub(crate) fn sleep_until(until: Instant, is_stopped: &dyn Fn() -> bool) -> bool {
    while !is_stopped() && Instant::now() < until {
        thread::park_timeout(until.saturating_duration_since(Instant::now()));
    }
    !is_stopped()
}

/// Tells long work that its [`Workers`] are stopping. Its clones share one flag.
#[derive(Clone, Debug, Default)]
pub struct StopSignal(Arc<AtomicBool>);

impl StopSignal {
    /// Whether the work must end.
    pub fn is_stopped(&self) -> bool {
        self.0.load(SeqCst)
    }

    pub(crate) fn flag(&self) -> &AtomicBool {
        &self.0
    }
}

/// Threads that stop together. Dropping this stops them, and waits for them.
#[derive(Default)]
pub struct Workers {
    signal: StopSignal,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    pub(crate) fn with_signal(signal: StopSignal) -> Workers {
        Workers { signal, threads: Vec::new() }
    }

    /// The signal that a job checks within a long round.
    pub fn signal(&self) -> StopSignal {
        self.signal.clone()
    }

    /// Runs `job` on a new thread.
    pub fn start(&mut self, name: &str, job: impl Job + Send + 'static) -> io::Result<Thread> {
        self.start_with(name, move |is_stopped| run(job, is_stopped))
    }

    /// Like [`Workers::start`], for a job that borrows its data. `body` must run it until its argument returns true.
    pub fn start_with(
        &mut self,
        name: &str,
        body: impl FnOnce(&dyn Fn() -> bool) + Send + 'static,
    ) -> io::Result<Thread> {
        let signal = self.signal();
        let builder = thread::Builder::new().name(name.into()).stack_size(STACK_BYTES);
        let handle = builder.spawn(move || body(&|| signal.is_stopped()))?;
        let thread = handle.thread().clone();
        self.threads.push(handle);
        Ok(thread)
    }

    /// Tells the threads to stop, without waiting for them.
    pub fn cancel(&self) {
        self.signal.0.store(true, SeqCst);
        self.threads.iter().for_each(|handle| handle.thread().unpark());
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.cancel();
        for handle in self.threads.drain(..) {
            let thread = handle.thread().clone();
            if handle.join().is_err() {
                tracing::error!(thread = thread.name(), "a storage thread panicked");
            }
        }
    }
}

#[cfg(test)]
mod tests;
