//! Virtual time. It jumps ahead when all threads are blocked, and advances slightly as they run.

use std::cell::Cell;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use libc::clockid_t;

/// Since the world began, ns.
static NOW: AtomicU64 = AtomicU64::new(0);
/// What a host's time of day is off by, ns.
static OFF_BY: [AtomicI64; HOSTS_MAX] = [const { AtomicI64::new(0) }; HOSTS_MAX];
/// Hosts that a world can have.
pub(crate) const HOSTS_MAX: usize = 16;
/// When the world begins: 2026-01-01.
const BEGINNING: u64 = 1_767_225_600 * 1_000_000_000;
/// How long the machines had been up by then: other clocks than that of the day do not begin at 0.
const UP: u64 = 1_000_000_000_000;
/// What it takes to read a clock, ns: so no two readings are the same, and who waits by reading it does not wait for ever.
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

/// Lets some time go by, ns.
pub(crate) fn advance(by: u64) {
    NOW.fetch_add(by, Ordering::Relaxed);
}

/// Has it be as late as that, at least.
pub(crate) fn advance_to(time: u64) {
    NOW.fetch_max(time, Ordering::Relaxed);
}

/// Sets a host's time of day off by so much, ns.
pub(crate) fn set_off_by(host: usize, ns: i64) {
    OFF_BY[host].store(ns, Ordering::Relaxed);
}

/// Whether the wall clock of any host is off.
pub(crate) fn has_wrong_clock() -> bool {
    OFF_BY.iter().any(|ns| ns.load(Ordering::Relaxed) != 0)
}

/// Sets whether this thread reads the clocks without advancing them.
pub(crate) fn set_readings_free(are_free: bool) {
    ARE_READINGS_FREE.set(are_free);
}

/// What a clock of this thread's host shows, ns.
pub(crate) fn read(clock: clockid_t) -> u64 {
    advance(if ARE_READINGS_FREE.get() { 0 } else { READING });
    now() + ahead(clock)
}

/// By how much a clock of this thread's host is ahead of the world's.
pub(crate) fn ahead(clock: clockid_t) -> u64 {
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            BEGINNING.saturating_add_signed(OFF_BY[host()].load(Ordering::Relaxed))
        }
        // Hosts were not switched on together.
        _ => UP * (1 + host() as u64),
    }
}
