//! The state of a data directory's disk, recorded by its writers and readable while the disk hangs.

use std::time::{Duration, Instant};

use headwater_protocol::status::{DiskStatus, HealthStatus};
use parking_lot::Mutex;

use crate::error::FileError;

/// How long a report of a full disk stays valid. A waiting writer renews it much sooner, so an older report is from a
/// write that was abandoned.
const SHORTAGE_VALID: Duration = Duration::from_secs(10);
/// The disk is slow once this many WAL writes in a row have taken longer than [`SLOW_WRITE`]. A single one may
/// only show that the process was paused.
const SLOW_WRITES_MIN: u32 = 2;
const SLOW_WRITE: Duration = Duration::from_secs(1);
/// Without further writes, the disk is reported as slow for this long after the latest slow one.
const SLOW_VALID: Duration = Duration::from_secs(60);
const LATENCY_VALID: Duration = Duration::from_secs(10);

/// The timing of WAL writes, each with its flush.
#[derive(Debug, Default)]
struct Writes {
    /// How many are in progress. The creation of a segment can overlap an inline flush.
    pending: u32,
    /// Since when a write is pending and none has ended.
    busy_since: Option<Instant>,
    /// Set if the latest write was slow.
    slow: Option<SlowWrites>,
    /// How long the last two took.
    latest: [Duration; 2],
    latest_ended: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct SlowWrites {
    count: u32,
    latest_took: Duration,
    latest_ended: Instant,
}

impl Writes {
    fn begin(&mut self, now: Instant) {
        self.pending += 1;
        self.busy_since.get_or_insert(now);
    }

    fn end(&mut self, now: Instant) {
        let Some(began) = self.busy_since else { return };
        self.pending -= 1;
        self.busy_since = (self.pending > 0).then_some(now);
        let took = now - began;
        let count = self.slow.map_or(0, |slow| slow.count).saturating_add(1);
        self.latest = [self.latest[1], took];
        self.latest_ended = Some(now);
        self.slow = (took > SLOW_WRITE).then_some(SlowWrites { count, latest_took: took, latest_ended: now });
    }

    /// The longer of the last two writes. It expires, because the ROs of a hung RW get no more to write.
    fn latency(&self, now: Instant) -> Duration {
        let took = self.latest[0].max(self.latest[1]);
        self.latest_ended.filter(|ended| now - *ended < LATENCY_VALID + took).map_or(Duration::ZERO, |_| took)
    }

    /// The latest write's duration, if the disk is slow.
    fn slowness(&self, now: Instant) -> Option<Duration> {
        let slow = self.slow?;
        (slow.count >= SLOW_WRITES_MIN && now - slow.latest_ended < SLOW_VALID).then_some(slow.latest_took)
    }
}

/// What the writers of a [`DataDir`](crate::DataDir) have last observed.
#[derive(Debug, Default)]
pub struct DiskHealth {
    shortage_at: Mutex<Option<Instant>>,
    writes: Mutex<Writes>,
    checkpoint_error: Mutex<Option<String>>,
    reserve_error: Mutex<Option<String>>,
    low_space: Mutex<Option<u64>>,
    budget: Mutex<Option<DiskStatus>>,
    scrubbed_at: Mutex<Option<Instant>>,
    corruptions: Mutex<u64>,
}

impl DiskHealth {
    /// Whether an RO waits for disk space or file descriptors. The RW has [`Wal::disk_full`](crate::Wal::disk_full).
    pub fn is_full(&self) -> bool {
        self.shortage_at.lock().is_some_and(|at| at.elapsed() < SHORTAGE_VALID)
    }

    /// Records whether an RO's latest write failed for lack of space or file descriptors.
    pub fn set_full(&self, is_full: bool) {
        *self.shortage_at.lock() = is_full.then(Instant::now);
    }

    /// Fills in the fields that concern the disk.
    pub fn report(&self, health: &mut HealthStatus) {
        let writes = self.writes.lock();
        health.disk_wait_ms = writes.busy_since.map_or(0, |since| since.elapsed().as_millis() as u64);
        health.disk_slow_ms = writes.slowness(Instant::now()).map(|took| took.as_millis() as u64);
        health.disk_latency_ms = Some(writes.latency(Instant::now()).as_millis() as u64);
        drop(writes);
        health.disk_low_bytes = *self.low_space.lock();
        health.disk = self.budget();
        health.reserve_error.clone_from(&self.reserve_error.lock());
        health.checkpoint_error.clone_from(&self.checkpoint_error.lock());
        health.scrubbed_ms_ago = self.scrubbed_at.lock().map(|at| at.elapsed().as_millis() as u64);
        health.scrub_corruptions = Some(*self.corruptions.lock());
    }

    /// The disk budget at its last measurement.
    pub fn budget(&self) -> Option<DiskStatus> {
        *self.budget.lock()
    }

    pub(crate) fn set_budget(&self, budget: Option<DiskStatus>) {
        *self.budget.lock() = budget;
    }

    pub(crate) fn end_scrub(&self) {
        *self.scrubbed_at.lock() = Some(Instant::now());
    }

    pub(crate) fn count_corruption(&self) {
        *self.corruptions.lock() += 1;
    }

    pub(crate) fn set_checkpoint_error(&self, error: Option<String>) {
        *self.checkpoint_error.lock() = error;
    }

    pub(crate) fn set_low_space(&self, free_bytes: Option<u64>) {
        *self.low_space.lock() = free_bytes;
    }

    /// Logs only a change, because the caller retries every second.
    pub(crate) fn set_reserve_error(&self, error: Option<&FileError>) {
        let before = std::mem::replace(&mut *self.reserve_error.lock(), error.map(ToString::to_string));
        match (before, error) {
            (None, Some(error)) => tracing::warn!(%error, "cannot reserve disk space for a failover"),
            (Some(_), None) => tracing::info!("disk space for a failover reserved"),
            _ => {}
        }
    }

    /// Starts timing a WAL write. If two overlap, the end of either shows that the disk responds, and
    /// the other is timed from then.
    pub(crate) fn begin_write(&self, now: Instant) {
        self.writes.lock().begin(now);
    }

    /// Discards the time that the write in progress has taken so far.
    pub(crate) fn restart_write(&self) {
        if let Some(since) = &mut self.writes.lock().busy_since {
            *since = Instant::now();
        }
    }

    pub(crate) fn end_write(&self) {
        self.writes.lock().end(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_still_timed_after_an_overlapping_one_ends() {
        let mut writes = Writes::default();
        let now = Instant::now();
        writes.begin(now);
        writes.begin(now);
        writes.end(now + SLOW_WRITE);
        assert_eq!(writes.busy_since, Some(now + SLOW_WRITE));
        writes.end(now + SLOW_WRITE);
        assert_eq!(writes.busy_since, None);
    }

    #[test]
    fn only_recent_consecutive_slow_writes_make_a_slow_disk() {
        let mut writes = Writes::default();
        let mut now = Instant::now();
        for (took_ms, is_slow) in [(9000, false), (5, false), (1600, false), (1600, true), (1000, false)]
            .into_iter()
            .chain([(1100, false), (1200, true)])
        {
            let took = Duration::from_millis(took_ms);
            writes.begin(now);
            now += took;
            writes.end(now);
            assert_eq!(writes.slowness(now), is_slow.then_some(took));
        }
        assert_eq!([now, now + SLOW_VALID].map(|at| writes.latency(at).as_millis()), [1200, 0]);
        assert_eq!(writes.slowness(now + SLOW_VALID), None);
    }
}
