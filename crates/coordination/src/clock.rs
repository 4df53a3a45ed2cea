use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// An instant on `CLOCK_BOOTTIME`. That clock advances during suspend, so a lease also expires on a suspended
/// host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Boottime(Duration);

impl Boottime {
    /// The current instant.
    pub fn now() -> Boottime {
        let now = clock_gettime(ClockId::Boottime);
        let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
        Boottime(Duration::from_secs(seconds) + Duration::from_nanos(u64::try_from(now.tv_nsec).unwrap_or(0)))
    }

    /// The time until this instant; zero if it has passed.
    pub fn remaining(self) -> Duration {
        self.0.saturating_sub(Boottime::now().0)
    }

    pub(crate) fn plus(self, time: Duration) -> Boottime {
        Boottime(self.0.saturating_add(time))
    }

    fn nanos(self) -> u64 {
        u64::try_from(self.0.as_nanos()).unwrap_or(u64::MAX)
    }
}

/// The final value of a [`Validity`].
const ENDED: u64 = 0;

/// A lease's local expiry time, shared between threads.
///
/// - It ends once, by expiring or by [`Validity::end`]. After `holds` has returned false, it never returns true.
/// - Until then, the expiry time only increases.
pub(crate) struct Validity(AtomicU64);

impl Validity {
    pub(crate) fn new(until: Boottime) -> Validity {
        Validity(AtomicU64::new(until.nanos()))
    }

    // `Relaxed` suffices: the word publishes no other memory, and all threads agree on one atomic's modification order.
    pub(crate) fn holds(&self) -> bool {
        let mut until = self.0.load(Ordering::Relaxed);
        loop {
            if Boottime::now().nanos() < until {
                return true;
            }
            // Record the expiry before reporting it, so that a concurrent `renew` cannot revive the lease. If that
            // renewal wins the race, the exchange fails, and the loop checks the new expiry time.
            match self.0.compare_exchange(until, ENDED, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return false,
                Err(ENDED) => return false,
                Err(renewed) => until = renewed,
            }
        }
    }

    /// Extends the lease to at least `until`. Returns false if it has already ended.
    pub(crate) fn renew(&self, until: Boottime) -> bool {
        self.holds()
            && self
                .0
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |now| {
                    (now != ENDED).then_some(now.max(until.nanos()))
                })
                .is_ok()
    }

    pub(crate) fn end(&self) {
        self.0.store(ENDED, Ordering::Relaxed);
    }

    pub(crate) fn until(&self) -> Boottime {
        Boottime(Duration::from_nanos(self.0.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[test]
    fn an_ended_lease_cannot_be_renewed() {
        let past = Validity::new(Boottime::now());
        assert!(!past.holds());
        assert!(!past.renew(Boottime::now().plus(LONG)), "an expired lease was revived");
        assert!(!past.holds());

        // A late renewal also fails if no thread has observed the expiry.
        let unseen = Validity::new(Boottime::now());
        assert!(!unseen.renew(Boottime::now().plus(LONG)));

        let ended = Validity::new(Boottime::now().plus(LONG));
        assert!(ended.holds());
        ended.end();
        assert!(!ended.holds() && !ended.renew(Boottime::now().plus(LONG)) && !ended.holds());
    }

    #[test]
    fn a_renewal_never_shortens_the_lease() {
        let now = Boottime::now();
        let validity = Validity::new(now.plus(LONG));
        assert!(validity.renew(now.plus(LONG * 2)));
        assert!(validity.renew(now.plus(LONG)), "renewals may complete out of order");
        assert_eq!(validity.until(), now.plus(LONG * 2));
    }
}
