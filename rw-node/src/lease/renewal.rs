//! Chooses the echo of a replica's clock, from which its epoch lease runs (E3, E7).
//!
//! The lease must start no later than the RW's own, so the RW has to state that start in the replica's clock. It has two bounds:
//!
//! ```text
//! replica    writes a                        writes b
//! RW               sees a    sends a heartbeat, which a quorum echoes     sees b
//!                       |-- added to a -->|<-------- subtracted from b --------|
//! ```
//!
//! The first holds unless the RW's clock runs fast, and the second unless it runs slow or stops. The echo is the lower one.

/// A value of the replica's clock, which it wrote no later than `seen_us` on the RW's.
#[derive(Clone, Copy, Debug)]
struct Sample {
    clock_us: u64,
    seen_us: u64,
}

/// What the RW knows of one replica's clock.
#[derive(Default, Debug)]
pub(crate) struct Renewal {
    /// The newest value; 0 before the replica's first report.
    clock_us: u64,
    /// When the RW first saw a value.
    first_seen_us: Option<u64>,
    /// The sample that waits for a confirmation. Later ones do not replace it, or a distant quorum would never catch up.
    waiting: Option<Sample>,
    /// The last sample after which a quorum has confirmed the RW.
    confirmed: Option<Sample>,
}

impl Renewal {
    /// Records that the replica's clock was read as `clock_us` before `now_us`, and that a quorum has echoed `confirmed_us`.
    pub(crate) fn observe(&mut self, clock_us: u64, now_us: u64, confirmed_us: u64) {
        self.confirm(confirmed_us);
        // An unchanged value would only give a weaker bound.
        if std::mem::replace(&mut self.clock_us, clock_us) != clock_us {
            self.first_seen_us.get_or_insert(now_us);
            self.waiting.get_or_insert(Sample { clock_us, seen_us: now_us });
            self.confirm(confirmed_us);
        }
    }

    fn confirm(&mut self, confirmed_us: u64) {
        // On a coarse clock, a heartbeat with an equal reading may have preceded the sample.
        self.confirmed = self.waiting.take_if(|sample| sample.seen_us < confirmed_us).or(self.confirmed);
    }

    /// When the RW saw the replica's first report, if no quorum has confirmed it since.
    pub(crate) fn unconfirmed_since_us(&self) -> Option<u64> {
        self.first_seen_us.filter(|_| self.confirmed.is_none())
    }

    /// The echo for a lease that starts at `start_us` on the RW's clock, given the arguments of the last
    /// [`observe`](Renewal::observe). `None` until a quorum has confirmed the RW after a report of the replica.
    pub(crate) fn echo_us(&self, now_us: u64, confirmed_us: u64, start_us: u64) -> Option<u64> {
        let Sample { clock_us, seen_us } = self.confirmed?;
        let from_earlier = clock_us.saturating_add(confirmed_us.saturating_sub(seen_us));
        let from_later = self.clock_us.saturating_sub(now_us.saturating_sub(start_us));
        Some(from_earlier.min(from_later))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT_US: u64 = 125;
    /// The replica's clock is this far ahead of the true time.
    const AHEAD_US: u64 = 1_000_000;

    fn renew(renewal: &mut Renewal, clock_us: u64, now_us: u64, confirmed_us: u64) -> Option<u64> {
        renewal.observe(clock_us, now_us, confirmed_us);
        renewal.echo_us(now_us, confirmed_us, confirmed_us)
    }

    #[test]
    fn a_lease_starts_at_the_last_confirmation_however_distant_the_quorum_is() {
        for lag_us in [0, 1, HEARTBEAT_US, 3 * HEARTBEAT_US + 7] {
            let mut renewal = Renewal::default();
            for now_us in (8..20).map(|beat| beat * HEARTBEAT_US) {
                let confirmed_us = now_us - lag_us;
                let expected = (confirmed_us > 8 * HEARTBEAT_US).then_some(confirmed_us + AHEAD_US);
                assert_eq!(renew(&mut renewal, now_us + AHEAD_US, now_us, confirmed_us), expected);
                assert_eq!(renewal.unconfirmed_since_us().is_none(), expected.is_some());
            }
        }
    }

    #[test]
    fn an_rw_whose_clock_has_stopped_renews_no_lease_until_a_quorum_confirms_it() {
        let mut renewal = Renewal::default();
        assert_eq!(renew(&mut renewal, 900 + AHEAD_US, 900, 900), None);
        renewal.observe(900 + AHEAD_US, 1000, 1000);
        let ahead_us = AHEAD_US + 60_000;
        for now_us in [1000, 1100, 1200] {
            assert_eq!(renew(&mut renewal, now_us + ahead_us, now_us, 1000), Some(1000 + AHEAD_US));
        }
        assert_eq!(renew(&mut renewal, 1300 + ahead_us, 1300, 1200), Some(1200 + ahead_us));
    }

    #[test]
    fn an_rw_whose_clock_runs_fast_postdates_no_echo() {
        let mut renewal = Renewal::default();
        assert_eq!(renew(&mut renewal, 500, 1000, 900), None);
        assert_eq!(renew(&mut renewal, 510, 2000, 1999), Some(509));
    }
}
