use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Error, Served};
use headwater_stats::Counts;
use parking_lot::Mutex;

use crate::Histogram;
use crate::request::operation::Kind;

/// Errors that the status reports even at zero, so that monitoring can see their first increase.
const ALWAYS_REPORTED: [&str; 7] = [
    "overloaded",
    MEMORY_QUOTA,
    "disk-full",
    "too-few-replicas",
    "replica-behind",
    "denied",
    TOO_MANY_CONNECTIONS,
];
/// Counted apart from `overloaded`, its code on the wire, because its remedy differs.
const MEMORY_QUOTA: &str = "memory-quota";
pub(crate) const TOO_MANY_CONNECTIONS: &str = "too-many-connections";

/// A node's request counters and latencies, reported in its status.
#[derive(Debug, Default)]
pub struct Counters {
    served: Counts<{ Served::ALL.len() }>,
    /// Reads that were not served in time.
    pub timed_out: AtomicU64,
    /// Strong reads served by an RO.
    pub strong_reads: AtomicU64,
    /// Round trips to the RW for timestamps.
    pub fetches: AtomicU64,
    /// Open connections to the native listener.
    pub connections: AtomicU64,
    /// Read latency, from arrival to response.
    pub reads: Histogram,
    /// Write latency, from arrival to response.
    pub writes: Histogram,
    /// The count and the latest occurrence of each error.
    errors: Mutex<BTreeMap<&'static str, (u64, Instant)>>,
}

impl Counters {
    /// Counts reads by the path that served them.
    #[inline]
    pub fn count_reads(&self, served: Served, reads: u64) {
        self.served.add(served as usize, reads);
    }

    pub(crate) fn reads_served(&self, served: Served) -> u64 {
        self.served.get(served as usize)
    }

    /// Counts a request's latency, or its error.
    pub(crate) fn record_outcome(&self, kind: Kind, arrival: Instant, error: Option<&Error>) {
        match (error, kind) {
            (Some(error), _) => self.record_error(error),
            (_, Kind::Read) => self.reads.record_since(arrival),
            (_, Kind::Write) => self.writes.record_since(arrival),
            (_, Kind::Watch | Kind::Control) => {}
        }
    }

    /// Counts a connection that was rejected for lack of a permit or of memory.
    pub(crate) fn count_rejected_connection(&self) {
        self.count_error(TOO_MANY_CONNECTIONS);
    }

    /// Counts an error response.
    pub(crate) fn record_error(&self, error: &Error) {
        self.count_error(if matches!(error, Error::MemoryQuota(_)) { MEMORY_QUOTA } else { error.code().1 });
    }

    fn count_error(&self, name: &'static str) {
        let now = Instant::now();
        self.errors.lock().entry(name).and_modify(|seen| *seen = (seen.0 + 1, now)).or_insert((1, now));
    }

    pub(crate) fn last_error(&self, name: &str) -> Option<Instant> {
        self.errors.lock().get(name).map(|(_, at)| *at)
    }

    /// Copies the counters into `status`.
    pub fn report(&self, status: &mut NodeStatus) {
        status.served = Served::ALL
            .iter()
            .map(|path| (path.name().to_owned(), self.reads_served(*path)))
            .collect::<BTreeMap<_, _>>();
        status.timed_out = self.timed_out.load(Relaxed);
        status.strong_reads = self.strong_reads.load(Relaxed);
        status.fetches = self.fetches.load(Relaxed);
        status.connections = self.connections.load(Relaxed);
        status.errors = ALWAYS_REPORTED.iter().map(|name| ((*name).to_owned(), 0)).collect();
        status
            .errors
            .extend(self.errors.lock().iter().map(|(name, (count, _))| ((*name).to_owned(), *count)));
        for (name, histogram) in [("read", &self.reads), ("write", &self.writes)] {
            status.timings.insert(name.into(), histogram.timing());
        }
    }
}

/// A monotonic clock that starts with the process. It measures uptime.
#[derive(Clone, Copy, Debug)]
pub struct Timer(Instant);

impl Timer {
    /// A clock that starts now.
    pub fn start() -> Timer {
        Timer(Instant::now())
    }

    /// Nanoseconds from the start to `at`; 0 if `at` is earlier.
    pub fn nanos(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.0).as_nanos()).unwrap_or(u64::MAX)
    }

    /// Whole seconds since the start.
    pub fn seconds(&self) -> u64 {
        self.0.elapsed().as_secs()
    }
}
