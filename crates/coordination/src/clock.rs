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

/// What [`Validity`] says when it is over.
const OVER: u64 = 0;

/// Until when something holds.
///
/// - It ends once: by its time or by [`Validity::end`]. Whoever has seen it not hold will never see it hold again.
/// - While it holds, it is only ever prolonged.
pub(crate) struct Validity(AtomicU64);

impl Validity {
    pub(crate) fn new(until: Boottime) -> Validity {
        Validity(AtomicU64::new(until.nanos()))
    }

    // Relaxed throughout: the word says nothing about other memory, and of one word every thread sees one order of changes.
    pub(crate) fn holds(&self) -> bool {
        let mut until = self.0.load(Ordering::Relaxed);
        loop {
            if Boottime::now().nanos() < until {
                return true;
            }
            // Past its time it is ended here, so that a renewal that comes too late finds it over. One that came just in
            // time is looked at again.
            match self.0.compare_exchange(until, OVER, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return false,
                Err(OVER) => return false,
                Err(renewed) => until = renewed,
            }
        }
    }

    /// Whether it is prolonged; not if it is over.
    pub(crate) fn renew(&self, until: Boottime) -> bool {
        self.holds()
            && self
                .0
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |now| {
                    (now != OVER).then_some(now.max(until.nanos()))
                })
                .is_ok()
    }

    pub(crate) fn end(&self) {
        self.0.store(OVER, Ordering::Relaxed);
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
    fn what_is_over_stays_over() {
        let past = Validity::new(Boottime::now());
        assert!(!past.holds());
        assert!(!past.renew(Boottime::now().plus(LONG)), "a renewal came after somebody saw the end");
        assert!(!past.holds());

        // Nobody has looked: also then it is too late.
        let unseen = Validity::new(Boottime::now());
        assert!(!unseen.renew(Boottime::now().plus(LONG)));

        let ended = Validity::new(Boottime::now().plus(LONG));
        assert!(ended.holds());
        ended.end();
        assert!(!ended.holds() && !ended.renew(Boottime::now().plus(LONG)) && !ended.holds());
    }

    #[test]
    fn it_is_only_ever_prolonged() {
        let now = Boottime::now();
        let validity = Validity::new(now.plus(LONG));
        assert!(validity.renew(now.plus(LONG * 2)));
        assert!(validity.renew(now.plus(LONG)), "an older answer that came late is no fault");
        assert_eq!(validity.until(), now.plus(LONG * 2));
    }
}
