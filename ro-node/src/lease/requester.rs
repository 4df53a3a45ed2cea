//! The RO's state machine for requesting and releasing a read lease (L4, L5, L7). The caller supplies the clock, in µs.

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
}

impl Requester {
    /// Takes in the RW's words, releases if suspended, and makes a request if one is due.
    pub(crate) fn step(&mut self, offer: Offer, now: u64) {
        if offer.suspended_until != self.offer.suspended_until {
            self.release();
        }
        self.offer = offer;
        if self.next_request().is_some_and(|at| now >= at) {
            self.request = now;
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
        (duration_us > 0).then(|| (self.request + duration_us.div_ceil(4)).max(suspended_until))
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
    fn l13_an_rw_without_leases_gets_no_request() {
        let mut requester = Requester::default();
        requester.step(Offer::default(), 1000);
        assert_eq!((requester.words(), requester.next_request()), ([0, 0], None));
    }
}
