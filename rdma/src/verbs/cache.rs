//! The process's one inventory. [`discover`] opens every device, so its result is reused while the host looks the same.
//!
//! Only a call checks that, so there is no thread and no cost while idle.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::device_info::Unavailable;
use super::discover::discover;
use super::fingerprint::Fingerprint;
use super::fork;
use super::inventory::Inventory;

/// The kernel updates a GID table after the address, and a fingerprint shows neither that nor permissions. So a result
/// also expires: soon after a change, and then at doubling intervals.
const LIFETIME_MIN: Duration = Duration::from_millis(250);
const LIFETIME_MAX: Duration = Duration::from_secs(60);

/// Never locked during a system call, so that a slow device blocks only the threads that need a new inventory.
static CACHED: Mutex<Option<Arc<Entry>>> = Mutex::new(None);

type Found = Result<Arc<Inventory>, Arc<Unavailable>>;

struct Entry {
    found: Found,
    /// Taken before `found`, so that a change during discovery invalidates the entry.
    fingerprint: Fingerprint,
    /// When the fingerprint was first seen.
    unchanged_since: Instant,
    discovered: Instant,
}

/// This host's devices and their addresses, as [`discover`] would return them.
///
/// Once this has been called, a forked child cannot use verbs.
pub fn inventory() -> Result<Arc<Inventory>, Arc<Unavailable>> {
    fork::claim_devices()?;
    let fingerprint = Fingerprint::take();
    let cached = CACHED.lock().clone().filter(|entry| entry.fingerprint == fingerprint);
    let now = Instant::now();
    if let Some(entry) = cached.as_ref().filter(|entry| !entry.is_expired(now)) {
        return entry.found.clone();
    }
    let found = discover().map(Arc::new).map_err(Arc::new);
    let unchanged_since = cached.map_or(now, |entry| entry.unchanged_since);
    let entry = Entry { found: found.clone(), fingerprint, unchanged_since, discovered: Instant::now() };
    *CACHED.lock() = Some(Arc::new(entry));
    found
}

impl Entry {
    fn is_expired(&self, now: Instant) -> bool {
        let lifetime = match self.found.as_ref().map_err(|unavailable| &**unavailable) {
            // A first device changes the fingerprint.
            Err(_) if self.fingerprint.ports.is_empty() => return false,
            // The cause may be as brief as a lack of file descriptors.
            Err(Unavailable::Device { .. } | Unavailable::ConnectionManager(_)) => LIFETIME_MIN,
            _ => (self.discovered - self.unchanged_since).clamp(LIFETIME_MIN, LIFETIME_MAX),
        };
        now - self.discovered >= lifetime
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first of 0.25 s, 0.5 s, 1 s and so on at which an entry has expired, if the host was `unchanged` before.
    fn expiry_ms(found: Result<(), Unavailable>, ports: usize, unchanged: Duration) -> Option<u64> {
        let found = found.map(|()| Arc::new(Inventory::new(Vec::new(), Vec::new()))).map_err(Arc::new);
        let fingerprint = Fingerprint { ports: vec![Default::default(); ports], addresses: Vec::new() };
        let unchanged_since = Instant::now();
        let entry = Entry { found, fingerprint, unchanged_since, discovered: unchanged_since + unchanged };
        assert!(!entry.is_expired(entry.discovered));
        (0..20).map(|i| 250 << i).find(|ms| entry.is_expired(entry.discovered + Duration::from_millis(*ms)))
    }

    #[test]
    fn an_inventory_lasts_as_long_as_the_host_was_unchanged_within_limits() {
        for (unchanged, expected) in [(0, 250), (4, 4_000), (3_600, 64_000)] {
            assert_eq!(expiry_ms(Ok(()), 1, Duration::from_secs(unchanged)), Some(expected));
        }
    }

    #[test]
    fn a_failed_call_is_soon_repeated_unless_the_host_has_no_device() {
        let failed = || Err(Unavailable::ConnectionManager(std::io::ErrorKind::Other.into()));
        assert_eq!(expiry_ms(failed(), 1, LIFETIME_MAX), Some(250));
        assert_eq!(expiry_ms(failed(), 0, Duration::ZERO), None);
        assert_eq!(expiry_ms(Err(Unavailable::NoActivePort(Vec::new())), 1, LIFETIME_MAX), Some(64_000));
    }
}
