//! Keeps lock addresses from influencing a run.
//!
//! `parking_lot` hands a lock directly to a waiter when a fairness timer has expired. The timer belongs to a hash bucket,
//! which the lock's address selects, and heap addresses differ between runs of a seed. So no such timer may expire. The
//! scheduler's random choice still lets a waiter win the lock.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::clock;

/// A host whose monotonic clock is years ahead of all others.
const FUTURE_HOST: usize = 1_000_000;

/// Call this first on each simulated thread. The hash table grows only when a thread parks for the first time, and its
/// timers start at that thread's clock reading.
pub(super) fn disable_timers() {
    let host = clock::host();
    clock::set_host(FUTURE_HOST);
    Condvar::new().wait_for(&mut Mutex::new(()).lock(), Duration::ZERO);
    clock::set_host(host);
}
