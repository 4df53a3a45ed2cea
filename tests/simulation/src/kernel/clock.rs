//! Virtual time. It jumps ahead when all threads are blocked, and advances slightly as they run.

use std::cell::Cell;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use libc::clockid_t;

/// The time since the start of the simulation, in ns.
static NOW: AtomicU64 = AtomicU64::new(0);
/// The offset of each host's wall clock, in ns.
static OFF_BY: [AtomicI64; HOSTS_MAX] = [const { AtomicI64::new(0) }; HOSTS_MAX];
/// For how long each host's monotonic clocks have stood still, in ns.
static STOPPED_FOR: [AtomicU64; HOSTS_MAX] = [const { AtomicU64::new(0) }; HOSTS_MAX];
/// The maximum number of hosts.
pub(crate) const HOSTS_MAX: usize = 17;
/// The wall clock time at the start of the simulation: 2026-01-01.
const BEGINNING: u64 = 1_767_225_600 * 1_000_000_000;
/// The uptime of host 0 at the start of the simulation, so that monotonic clocks do not start at 0.
const UP: u64 = 1_000_000_000_000;
/// The time that a clock read takes, in ns. It makes readings distinct, and lets a busy-wait on the clock
/// end.
const READING: u64 = 40;

thread_local! {
    static HOST: Cell<usize> = const { Cell::new(0) };
    static ARE_READINGS_FREE: Cell<bool> = const { Cell::new(false) };
}

/// The host that this thread is on.
pub(crate) fn host() -> usize {
    HOST.get()
}

pub(crate) fn set_host(host: usize) {
    HOST.set(host);
}

pub(crate) fn now() -> u64 {
    NOW.load(Ordering::Relaxed)
}

/// Advances the time by `by` ns.
pub(crate) fn advance(by: u64) {
    NOW.fetch_add(by, Ordering::Relaxed);
}

/// Advances the time to `time`, unless it is already later.
pub(crate) fn advance_to(time: u64) {
    NOW.fetch_max(time, Ordering::Relaxed);
}

/// Sets the offset of a host's wall clock.
pub(crate) fn set_off_by(host: usize, ns: i64) {
    OFF_BY[host].store(ns, Ordering::Relaxed);
}

/// Takes the last `ns` out of a host's monotonic clocks. None of its threads may have run in that time.
pub(crate) fn omit(host: usize, ns: u64) {
    STOPPED_FOR[host].fetch_add(ns, Ordering::Relaxed);
}

/// Whether the wall clock of any host is off.
pub(crate) fn has_wrong_clock() -> bool {
    OFF_BY.iter().any(|ns| ns.load(Ordering::Relaxed) != 0)
}

/// Sets whether this thread reads the clocks without advancing them.
pub(crate) fn set_readings_free(are_free: bool) {
    ARE_READINGS_FREE.set(are_free);
}

/// Reads a clock of this thread's host, in ns.
pub(crate) fn read(clock: clockid_t) -> u64 {
    advance(if ARE_READINGS_FREE.get() { 0 } else { READING });
    now() + ahead(clock)
}

/// The offset of a clock of this thread's host from the simulation's time, in ns.
pub(crate) fn ahead(clock: clockid_t) -> u64 {
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            BEGINNING.saturating_add_signed(OFF_BY[host()].load(Ordering::Relaxed))
        }
        // Each host has a different uptime. A thread can also pose as a host that does not exist.
        _ => UP * (1 + host() as u64) - STOPPED_FOR.get(host()).map_or(0, |ns| ns.load(Ordering::Relaxed)),
    }
}
