//! Slow disks.

use std::time::Duration;

use crate::faulty_host::FaultyHost;

/// Delays each `fdatasync` on `host`.
pub fn delay_flushes(host: &FaultyHost, delay: Duration) {
    host.set_flush_delay_ns(delay.as_nanos().try_into().unwrap());
}
