//! The RO's state machine for requesting and releasing a read lease (L4, L5, L7). The caller supplies the clock, in µs.
//!
//! With the lease duration *D*, the RO writes its clock to `REQUEST` every *D*/4. The lease is valid until
//! its clock reaches `GRANT` + *D* (L9).
//!
//! To release, the RO stops using the grants of all its requests so far, and then writes the last request to
//! `RELEASED`. It does so when it is suspended, stops or changes transport, and for 5 s once grants have
//! taken over *D*/2 for a whole *D*. A promise to a new epoch closes the link at once, so that lease has to
//! expire.
//!
//! While it requests a lease, the RO reports `RECEIVED` at once, but its own flushes stay batched (L12).

/// How long an RO makes no request after it found the link too slow for a lease.
const SLOW_LINK_PAUSE_US: u64 = 5_000_000;

/// The RW's lease words.
#[derive(Clone, Copy, Default)]
pub(crate) struct Offer {
    /// 0 if the RW grants no leases.
    pub(crate) duration_us: u64,
    pub(crate) grant: u64,
    pub(crate) suspended_until: u64,
}

#[derive(Default)]
pub(crate) struct Requester {
    offer: Offer,
    request: u64,
    released: u64,
    /// Since when every grant has taken more than half the duration to arrive.
    slow_since: Option<u64>,
    paused_until: u64,
}

impl Requester {
    /// Takes in the RW's words, releases if suspended, and makes a request if one is due.
    pub(crate) fn step(&mut self, offer: Offer, now: u64) {
        if offer.suspended_until != self.offer.suspended_until {
            self.release();
        }
        if offer.grant != self.offer.grant {
            self.time_grant(offer, now);
        }
        self.offer = offer;
        if self.next_request().is_some_and(|at| now >= at) {
            self.request = now;
        }
    }

    /// Gives up on a link that is too slow. The RW cannot detect one while nothing is written, and every
    /// occasional write would wait for a lease that reads can hardly use.
    fn time_grant(&mut self, offer: Offer, now: u64) {
        let is_slow = offer.grant > self.released && now.saturating_sub(offer.grant) > offer.duration_us / 2;
        self.slow_since = is_slow.then(|| self.slow_since.unwrap_or(now));
        if self.slow_since.take_if(|since| now - *since >= offer.duration_us).is_some() {
            self.release();
            self.paused_until = now + SLOW_LINK_PAUSE_US;
        }
    }

    /// Voids the grants of all requests so far, including grants that have not arrived yet.
    pub(crate) fn release(&mut self) {
        self.released = self.request;
    }

    /// When the lease expires; 0 if there is none. It runs from the request, however late the grant arrives.
    pub(crate) fn expiry(&self) -> u64 {
        let Offer { duration_us, grant, .. } = self.offer;
        if self.released < grant && grant <= self.request { grant.saturating_add(duration_us) } else { 0 }
    }

    /// When the next request is due; none if the RW grants no leases.
    pub(crate) fn next_request(&self) -> Option<u64> {
        let Offer { duration_us, suspended_until, .. } = self.offer;
        (duration_us > 0)
            .then(|| (self.request + duration_us.div_ceil(4)).max(suspended_until).max(self.paused_until))
    }

    /// Whether commits may be waiting for this RO (L12).
    pub(crate) fn is_requesting(&self) -> bool {
        self.request > self.released
    }

    /// The words `REQUEST` and `RELEASED`.
    pub(crate) fn words(&self) -> [u64; 2] {
        [self.request, self.released]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(grant: u64, suspended_until: u64) -> Offer {
        Offer { duration_us: 100, grant, suspended_until }
    }

    #[test]
    fn l4_a_lease_runs_from_its_request() {
        let mut requester = Requester::default();
        requester.step(offer(0, 0), 1000);
        assert_eq!((requester.expiry(), requester.next_request()), (0, Some(1025)));
        requester.step(offer(1000, 0), 1090);
        assert_eq!((requester.expiry(), requester.words()), (1100, [1090, 0]));
        requester.step(offer(5000, 0), 1091);
        assert_eq!(requester.expiry(), 0, "that grant was never requested");
    }

    #[test]
    fn l7_a_grant_that_arrives_after_the_release_is_void() {
        let mut requester = Requester::default();
        requester.step(offer(0, 0), 1000);
        requester.step(offer(1000, 0), 1025);
        requester.step(offer(1000, 2000), 1030);
        requester.step(offer(1025, 2000), 1060);
        assert_eq!((requester.expiry(), requester.words()), (0, [1025, 1025]));
        requester.step(offer(0, 2000), 2000);
        requester.step(offer(2000, 2000), 2001);
        assert_eq!(requester.expiry(), 2100);
    }

    #[test]
    fn l7_an_ro_releases_when_grants_keep_arriving_late() {
        for (round_trip, keeps_requesting) in [(25, true), (150, false)] {
            let mut requester = Requester::default();
            for now in (1000..2000).step_by(25) {
                requester.step(offer((now - round_trip).min(requester.request), 0), now);
            }
            assert_eq!(requester.is_requesting(), keeps_requesting);
        }
    }

    #[test]
    fn proof_cases_of_the_expiry() {
        for case in include_str!("../../../../tests/proof/generated/lease-expiry.jsonl").lines() {
            let [request, released, grant, duration_us, expiry]: [u64; 5] =
                serde_json::from_str(case).unwrap();
            let offer = Offer { duration_us, grant, suspended_until: 0 };
            assert_eq!(
                Requester { offer, request, released, ..Default::default() }.expiry(),
                expiry,
                "{case}"
            );
        }
    }

    #[test]
    fn l13_an_rw_without_leases_gets_no_request() {
        let mut requester = Requester::default();
        requester.step(Offer::default(), 1000);
        assert_eq!((requester.words(), requester.next_request()), ([0, 0], None));
    }
}
