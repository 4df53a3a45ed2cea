//! Waits for a doorbell: by polling while a link has traffic, and by sleeping once it is idle.

use std::time::{Duration, Instant};

use crate::{Link, Region};

/// The highest value of the setting `busy_poll`.
pub const BUSY_POLL_MAX: Duration = Duration::from_secs(1);

/// The one thread that waits for a link's doorbells. While it polls, a doorbell costs neither side a system call or
/// a wake-up, except for those of a tcp link itself.
pub struct Poller<'a> {
    link: &'a dyn Link,
    region: &'a Region,
    busy_poll: Duration,
    position: u64,
    /// When polling ends. Invariant: while this is `None`, doorbells wake a sleeping thread.
    until: Option<Instant>,
}

impl<'a> Poller<'a> {
    /// Polls for `busy_poll` after the last traffic, and so never if that is zero.
    pub fn new(link: &'a dyn Link, region: &'a Region, busy_poll: Duration) -> Poller<'a> {
        link.set_busy_poll(busy_poll);
        Poller { link, region, busy_poll, position: 0, until: None }
    }

    /// Call this after each step of work, even if no wait follows. A change of `position` counts as traffic. A
    /// doorbell does not, because heartbeats ring it on an idle link.
    #[inline]
    pub fn stepped(&mut self, position: u64) {
        if !self.busy_poll.is_zero() && std::mem::replace(&mut self.position, position) != position {
            self.until = Some(Instant::now() + self.busy_poll);
            // The peer's credits for this side's doorbells arrive in the same way.
            self.link.poll_doorbells();
        }
    }

    /// Like [`Region::sleep`].
    pub fn wait(&mut self, seen: u32, timeout: Duration) {
        let Some(until) = self.until else { return self.region.sleep(seen, timeout) };
        let began = Instant::now();
        loop {
            self.link.poll_doorbells();
            let now = Instant::now();
            if self.region.rings() != seen || now - began >= timeout {
                return;
            }
            if now >= until {
                return self.stop();
            }
            std::hint::spin_loop();
        }
    }

    fn stop(&mut self) {
        if self.until.take().is_some() {
            self.link.stop_polling();
        }
    }
}

impl Drop for Poller<'_> {
    fn drop(&mut self) {
        self.stop();
    }
}
