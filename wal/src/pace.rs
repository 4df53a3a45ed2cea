//! Keeps a scrub's reads slow, and makes them reach the disk.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise};

use crate::upkeep::sleep_until;

/// The average read rate, and the most that is read without a pause.
const BYTES_PER_SECOND: u64 = 4 << 20;
/// What a smaller read counts as.
const READ_BYTES_MIN: u64 = 16 << 10;

pub(crate) struct Pace<'a> {
    pub(crate) is_stopped: &'a dyn Fn() -> bool,
    /// When the current second began, and the bytes read in it.
    window: (Instant, u64),
}

impl<'a> Pace<'a> {
    pub(crate) fn new(is_stopped: &'a dyn Fn() -> bool) -> Pace<'a> {
        Pace { is_stopped, window: (Instant::now(), 0) }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        (self.is_stopped)()
    }

    /// Counts a read, and pauses if the rate requires it. False if the scrub was stopped.
    pub(crate) fn consume(&mut self, bytes: u64) -> bool {
        let second = Duration::from_secs(1);
        if self.window.0.elapsed() >= second {
            self.window = (Instant::now(), 0);
        }
        self.window.1 += bytes.max(READ_BYTES_MIN);
        if self.window.1 >= BYTES_PER_SECOND {
            self.sleep_until(self.window.0 + second);
        }
        !self.is_stopped()
    }

    /// False if the scrub was stopped.
    pub(crate) fn sleep_until(&self, until: Instant) -> bool {
        sleep_until(until, self.is_stopped)
    }
}

/// Drops a file's clean pages from the page cache. It is only a hint, so errors are left to the read that follows.
pub(crate) fn drop_cached(path: &Path) {
    if let Ok(file) = File::open(path) {
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
    }
}
