//! When a replica next tries a better transport. It reads no clock.

use std::time::Duration;

/// The delay after an attach, so that a trial never competes with a failover. It doubles with each failed trial.
const TRIAL_MIN: Duration = Duration::from_secs(1);
const TRIAL_DOUBLINGS_MAX: u32 = 6;
/// A link that fails in use interrupts the replica's service, so each one quadruples the delay, up to 256 s.
const LINK_FAILURES_MAX: u32 = 4;
/// A link that has lasted this long clears the earlier failures.
const STABLE: Duration = Duration::from_secs(300);

/// How a link that a replica had switched to has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) lasted: Duration,
    /// The replica left for another transport, or the RW shut down.
    pub(super) was_intended: bool,
    /// The epoch lease was still valid, so the link had not stalled.
    pub(super) had_lease: bool,
}

#[derive(Default)]
pub(super) struct Schedule {
    failed_trials: u32,
    failed_links: u32,
}

impl Schedule {
    /// The delay before the first trial on a new link.
    pub(super) fn after_attach(&mut self) -> Duration {
        self.failed_trials = 0;
        TRIAL_MIN * 4u32.pow(self.failed_links)
    }

    /// The delay after a failed trial.
    pub(super) fn after_failed_trial(&mut self) -> Duration {
        self.failed_trials = (self.failed_trials + 1).min(TRIAL_DOUBLINGS_MAX);
        TRIAL_MIN * 2u32.pow(self.failed_trials)
    }

    /// Records the end of a link, once the next attach has shown whether the epoch has ended too. Returns whether the
    /// link is to blame. A stalled one is, even in a new epoch, because it may have caused that failover.
    pub(super) fn link_ended(&mut self, ending: Ending, is_new_epoch: bool) -> bool {
        if ending.lasted >= STABLE {
            self.failed_links = 0;
        }
        let has_failed = !(ending.was_intended || (ending.had_lease && is_new_epoch));
        self.failed_links = (self.failed_links + u32::from(has_failed)).min(LINK_FAILURES_MAX);
        has_failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALLED: Ending = Ending { lasted: Duration::from_secs(5), was_intended: false, had_lease: false };

    fn delay_after(schedule: &mut Schedule, ending: Ending, is_new_epoch: bool) -> u64 {
        schedule.link_ended(ending, is_new_epoch);
        schedule.after_attach().as_secs()
    }

    #[test]
    fn failed_trials_back_off_until_the_next_attach() {
        let mut schedule = Schedule::default();
        assert_eq!([(); 7].map(|()| schedule.after_failed_trial().as_secs()), [2, 4, 8, 16, 32, 64, 64]);
        assert_eq!((schedule.after_attach().as_secs(), schedule.after_failed_trial().as_secs()), (1, 2));
    }

    #[test]
    fn links_that_keep_failing_back_off_even_if_they_cause_failovers() {
        let mut schedule = Schedule::default();
        let delays =
            [false, true, true, false, true].map(|is_new| delay_after(&mut schedule, STALLED, is_new));
        assert_eq!(delays, [4, 16, 64, 256, 256]);
        assert_eq!(delay_after(&mut schedule, Ending { lasted: STABLE, ..STALLED }, false), 4);
    }

    #[test]
    fn a_switchover_or_restart_of_the_rw_is_no_failure_of_the_link() {
        let mut schedule = Schedule::default();
        assert_eq!(delay_after(&mut schedule, Ending { had_lease: true, ..STALLED }, true), 1);
        assert_eq!(delay_after(&mut schedule, Ending { was_intended: true, ..STALLED }, true), 1);
        assert_eq!(delay_after(&mut schedule, Ending { had_lease: true, ..STALLED }, false), 4);
    }
}
