//! The load generator: runs workers in a closed or open loop, and records each operation's latency.

mod arrivals;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hdrhistogram::Histogram;
use serde::Serialize;

pub use arrivals::{Arrivals, Pace, Starts};

/// How long a worker rests after an error, so that a cluster that is down is not asked in a tight loop.
const REST_AFTER_ERROR: Duration = Duration::from_millis(20);

/// A worker's repeated operation. Each worker has one operation in flight.
pub trait Work: Send + 'static {
    /// The error of a failed operation.
    type Error: std::fmt::Display + Send;

    /// Performs one operation, and returns its kind.
    fn step(&mut self) -> impl Future<Output = Result<Kind, Self::Error>> + Send;
}

/// The kind of a completed operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A read.
    Read,
    /// A write.
    Write,
    /// Housekeeping, which is neither counted nor timed.
    Chore,
}

/// When operations start, and which of them are measured.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The duration of the warm-up, which is not measured.
    pub warmup: Duration,
    /// The duration of the measurement.
    pub measured: Duration,
    /// Operations per second over all workers, in an open loop: latency counts from the scheduled start. `None` is a
    /// closed loop, in which a worker starts an operation when its previous one completes.
    pub rate: Option<f64>,
}

/// The results of a run. Latencies cover the operations that completed after the warm-up.
pub struct Measured {
    /// Read latencies, in ns.
    pub reads: Histogram<u64>,
    /// Write latencies, in ns.
    pub writes: Histogram<u64>,
    /// The duration of the measurement.
    pub measured: Duration,
    /// The number of failed operations, including those in the warm-up.
    pub errors: u64,
    /// The first error.
    pub first_error: Option<String>,
    /// The number of scheduled operations that no worker was free to start before the end.
    pub unstarted: u64,
}

/// Throughput and latency percentiles.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Summary {
    /// The number of operations.
    pub count: u64,
    /// Operations per second.
    pub per_s: f64,
    /// The median latency, in µs.
    pub p50_us: f64,
    /// The 90th percentile, in µs.
    pub p90_us: f64,
    /// The 99th percentile, in µs.
    pub p99_us: f64,
    /// The 99.9th percentile, in µs.
    pub p999_us: f64,
    /// The maximum, in µs.
    pub max_us: f64,
}

impl Summary {
    /// Summarizes latencies in ns that were recorded over the duration `measured`.
    pub fn of(times: &Histogram<u64>, measured: Duration) -> Summary {
        let micros = |ns: u64| (ns / 100) as f64 / 10.0;
        Summary {
            count: times.len(),
            per_s: (times.len() as f64 / measured.as_secs_f64()).round(),
            p50_us: micros(times.value_at_quantile(0.5)),
            p90_us: micros(times.value_at_quantile(0.9)),
            p99_us: micros(times.value_at_quantile(0.99)),
            p999_us: micros(times.value_at_quantile(0.999)),
            max_us: micros(times.max()),
        }
    }
}

impl Measured {
    /// The summary of the reads.
    pub fn reads(&self) -> Summary {
        Summary::of(&self.reads, self.measured)
    }

    /// The summary of the writes.
    pub fn writes(&self) -> Summary {
        Summary::of(&self.writes, self.measured)
    }

    fn new(measured: Duration) -> Measured {
        Measured { reads: times(), writes: times(), measured, errors: 0, first_error: None, unstarted: 0 }
    }

    fn note(&mut self, done: Result<Kind, String>, took: Duration) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        match done {
            Ok(Kind::Chore) => {}
            Ok(Kind::Read) => self.reads.record(took).expect("the histogram resizes itself"),
            Ok(Kind::Write) => self.writes.record(took).expect("the histogram resizes itself"),
            Err(error) => {
                self.errors += 1;
                self.first_error.get_or_insert(error);
            }
        }
    }
}

/// An empty latency histogram, with three significant digits.
pub fn times() -> Histogram<u64> {
    Histogram::new(3).expect("three digits are a valid precision")
}

/// Runs the workers according to `schedule`.
pub async fn run<W: Work>(workers: Vec<W>, schedule: Schedule) -> Measured {
    let first = Instant::now();
    let begin = first + schedule.warmup;
    let end = begin + schedule.measured;
    let arrivals = schedule
        .rate
        .map(|rate| Arrivals::start(first, vec![Pace { rate, lasts: end - first }], Duration::MAX, |_| {}));
    // One for all: a histogram each would take longer to make than thousands of workers take to be answered.
    let measured = Arc::new(Mutex::new(Measured::new(schedule.measured)));
    let tasks = workers.into_iter().map(|worker| {
        let arrivals = arrivals.as_ref().map(Arrivals::starts);
        tokio::spawn(work(worker, arrivals, begin, end, measured.clone()))
    });
    for done in join_all(tasks).await {
        if let Err(e) = done {
            std::panic::resume_unwind(e.into_panic());
        }
    }
    let mut measured = std::mem::replace(&mut *lock(&measured), Measured::new(schedule.measured));
    if let Some(arrivals) = arrivals {
        measured.unstarted += arrivals.stop().await;
    }
    measured
}

fn lock(measured: &Mutex<Measured>) -> MutexGuard<'_, Measured> {
    measured.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn work<W: Work>(
    mut worker: W,
    arrivals: Option<Arc<Starts>>,
    begin: Instant,
    end: Instant,
    measured: Arc<Mutex<Measured>>,
) {
    loop {
        let due = match &arrivals {
            None => Some(Instant::now()),
            Some(arrivals) => arrivals.next().await,
        };
        let Some(due) = due else { return };
        if Instant::now() >= end {
            lock(&measured).unstarted += u64::from(arrivals.is_some());
            return;
        }
        let done = worker.step().await.map_err(|error| error.to_string());
        let took = due.elapsed();
        let failed = done.is_err();
        if failed || Instant::now() >= begin {
            lock(&measured).note(done, took);
        }
        if failed {
            tokio::time::sleep(REST_AFTER_ERROR).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Stall {
        calls: u64,
        stall_at: u64,
        stall: Duration,
    }

    impl Work for Stall {
        type Error = &'static str;

        async fn step(&mut self) -> Result<Kind, &'static str> {
            self.calls += 1;
            if self.calls == self.stall_at {
                tokio::time::sleep(self.stall).await;
            }
            Ok(Kind::Read)
        }
    }

    fn schedule(rate: Option<f64>) -> Schedule {
        Schedule { warmup: Duration::ZERO, measured: Duration::from_millis(400), rate }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stall_counts_for_all_that_should_have_started_meanwhile() {
        let worker = Stall { calls: 0, stall_at: 10, stall: Duration::from_millis(200) };
        let measured = run(vec![worker], schedule(Some(500.0))).await;
        // One operation took 200 ms; by the rate 100 should have started meanwhile, and half of those waited 100 ms or more.
        let late = measured.reads.iter_recorded().filter(|v| v.value_iterated_to() >= 90_000_000);
        let late: u64 = late.map(|v| v.count_at_value()).sum();
        assert!(late + measured.unstarted >= 40, "{late} of {}", measured.reads.len());
        assert_eq!(measured.unstarted + measured.reads.len(), 200);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_nobody_had_time_for_is_said() {
        let worker = Stall { calls: 0, stall_at: 1, stall: Duration::from_millis(500) };
        let measured = run(vec![worker], schedule(Some(1000.0))).await;
        assert_eq!((measured.reads.len(), measured.unstarted), (1, 399));
    }

    struct Failing;

    impl Work for Failing {
        type Error = &'static str;

        async fn step(&mut self) -> Result<Kind, &'static str> {
            Err("no")
        }
    }

    #[tokio::test]
    async fn errors_are_counted_and_not_timed() {
        let measured = run(vec![Failing], schedule(None)).await;
        assert!((1..=21).contains(&measured.errors), "{}", measured.errors);
        assert_eq!((measured.reads.len(), measured.writes.len()), (0, 0));
        assert_eq!(measured.first_error.as_deref(), Some("no"));
    }
}
