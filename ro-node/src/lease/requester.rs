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
