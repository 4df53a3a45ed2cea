use rustix::time::{ClockId, clock_gettime};

/// µs on a clock that goes on while the host sleeps: a lease must not outlive a suspended machine.
pub fn lease_clock_us() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    let us = now.tv_sec.saturating_mul(1_000_000).saturating_add(now.tv_nsec / 1000);
    u64::try_from(us).unwrap_or(0)
}
