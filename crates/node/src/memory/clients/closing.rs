//! Asks single connections to shut down gracefully, when data needs their memory or their user has lost access.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tracing::warn;

use super::ledger::{CONNECTION_BYTES, Use};
use super::{Account, Candidate, Memory};

impl Candidate {
    fn close(&self, reason: &'static str) {
        self.close_reason.get_or_init(|| reason);
        self.closed.notify_waiters();
    }
}

impl Account {
    /// A function that closes the connection. It does not keep the account open.
    pub(crate) fn closer(&self, reason: &'static str) -> impl FnOnce() + use<> {
        let candidate = self.0.candidate.clone();
        move || candidate.close(reason)
    }

    /// Why the connection must end, if it must. It starts no further request, but completes its writes in flight.
    #[inline]
    pub fn close_reason(&self) -> Option<&'static str> {
        self.0.candidate.close_reason.get().copied()
    }

    /// Waits for a [reason](Account::close_reason) to end the connection.
    pub async fn closed(&self) -> &'static str {
        loop {
            // Created first, so that a reason that is set after the check still wakes it.
            let closed = self.0.candidate.closed.notified();
            match self.close_reason() {
                Some(reason) => return reason,
                None => closed.await,
            }
        }
    }
}

impl Memory {
    /// Closes small connections that have borrowed memory which data now needs: the largest, and of those the newest.
    pub(in crate::memory) fn close_excess_connections(&self) {
        let ledger = self.ledger();
        if !ledger.exceeds_limits(self.0.fixed.load(Relaxed), self.0.buffered.load(Relaxed)) {
            return;
        }
        let sized = |account: &Arc<Candidate>| {
            (CONNECTION_BYTES + account.extra.load(Relaxed), account.billed.load(Relaxed), account.clone())
        };
        let mut small = Vec::from_iter(self.0.open.lock().values().rev().map(sized));
        small.retain(|(_, billed, account)| {
            Use::of(*billed) == Use::Small && account.close_reason.get().is_none()
        });
        let (mut fixed, mut billed) = small.iter().fold((0, 0), |sums, own| (sums.0 + own.0, sums.1 + own.1));
        // If only the fixed costs are too high, a request in progress is no reason to close its connection first.
        let counts_requests = billed > ledger.limit(Use::Small);
        small.sort_by_key(|(fixed, billed, _)| Reverse(if counts_requests { *billed } else { *fixed }));
        let mut connections = 0;
        while ledger.exceeds_limits(fixed, billed) {
            let (own_fixed, own_billed, account) = &small[connections];
            account.close("the node is short of memory; reconnect later or use another node");
            (fixed, billed, connections) = (fixed - own_fixed, billed - own_billed, connections + 1);
        }
        if connections > 0 {
            warn!(connections, "memory for clients exhausted; closing connections to make room for data");
        }
    }
}
