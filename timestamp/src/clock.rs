use rustix::time::{ClockId, clock_gettime};

/// Microseconds on `CLOCK_BOOTTIME`, which keeps running while the host is suspended, so that leases still
/// expire.
#[inline]
pub fn lease_clock_us() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    let us = now.tv_sec.saturating_mul(1_000_000).saturating_add(now.tv_nsec / 1000);
    u64::try_from(us).unwrap_or(0)
}
