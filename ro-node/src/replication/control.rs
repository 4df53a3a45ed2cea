//! Failover state: the RO's promises, the epoch it follows, and a pending redirect or promotion.
//!
//! Control commands update this state. The follower checks it before it accepts an epoch's log or checkpoint.

use headwater_failover::promise::Promises;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::Stand;
use headwater_protocol::{Epoch, Lsn};
use tokio::sync::watch;

/// An accepted command to become the RW.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Promotion {
    pub(crate) pledge: Pledge,
    pub(crate) handed_out: Lsn,
}

/// State shared by the follower thread and the control command handlers.
pub(crate) struct Control {
    pub(super) inner: parking_lot::Mutex<Inner>,
    /// Where the RO stands, and the epoch that it follows; none while it follows nobody, and so stays where it stands.
    pub(super) following: watch::Sender<(Option<Epoch>, Stand)>,
    /// Held by whoever changes the pledge on disk.
    pub(super) changing: tokio::sync::Mutex<()>,
}

pub(super) struct Inner {
    pub(super) promises: Promises,
    /// On a candidate: the previous RW assigned no later LSN.
    pub(super) handed_out: Lsn,
    /// On a candidate: the latest epoch that it has refused to promise.
    refused: Epoch,
    /// The RW to turn to.
    pub(super) rw: Option<String>,
}

impl Control {
    pub(crate) fn new(pledge: Pledge, stand: Stand) -> Control {
        let inner =
            Inner { promises: Promises::new(pledge), handed_out: Lsn::ZERO, refused: Epoch::NONE, rw: None };
        let following = watch::Sender::new((None, stand));
        Control { inner: parking_lot::Mutex::new(inner), following, changing: Default::default() }
    }

    /// The earliest epoch that may be followed.
    pub(crate) fn at_least(&self) -> Epoch {
        self.inner.lock().promises.current().epoch
    }

    /// The `pledged` of this node's status. A client of version 0.1.0 yields to a candidate only if this has reached
    /// the epoch that the candidate refused it.
    pub(crate) fn reported_promise(&self) -> Epoch {
        let inner = self.inner.lock();
        inner.promises.current().epoch.max(inner.refused)
    }

    pub(super) fn refused_as_candidate(&self, epoch: Epoch) {
        let mut inner = self.inner.lock();
        inner.refused = inner.refused.max(epoch);
    }

    /// The follower begins to follow that epoch, by its log or by a checkpoint of it; false if a pledge forbids it, or this node is to reign from where
    /// it stands. Neither falls between the question and the deed, and a pledge that comes then waits until the follower rests.
    pub(crate) fn follows(&self, epoch: Epoch) -> bool {
        let inner = self.inner.lock();
        let may = inner.promises.may_follow(epoch);
        if may {
            self.following.send_modify(|(following, _)| *following = Some(epoch));
        }
        may
    }

    /// The follower follows nobody, and stands there.
    pub(crate) fn rests(&self, stand: Stand) {
        self.following.send_replace((None, stand));
    }

    /// Whether the follower was told something that it has not taken.
    pub(crate) fn is_told(&self) -> bool {
        let inner = self.inner.lock();
        inner.rw.is_some() || inner.promises.is_candidate()
    }

    /// Whether the follower was told to leave the RW there, which reigns that epoch.
    pub(crate) fn leaves(&self, rw: &str, epoch: Epoch) -> bool {
        let inner = self.inner.lock();
        !inner.promises.may_follow(epoch) || inner.rw.as_ref().is_some_and(|told| told != rw)
    }

    /// Whether this node is to reign, from where it stands.
    pub(crate) fn is_promoted(&self) -> bool {
        self.inner.lock().promises.is_candidate()
    }

    /// Where the RO stands, or stood when it began to follow.
    pub(crate) fn stand(&self) -> Stand {
        self.following.borrow().1
    }

    /// The RW that the follower was told to turn to, once.
    pub(crate) fn take_rw(&self) -> Option<String> {
        self.inner.lock().rw.take()
    }

    /// The end of the log, unless the follower is extending it.
    pub(crate) fn resting_stand(&self) -> Option<Stand> {
        let (following, stand) = *self.following.borrow();
        following.is_none().then_some(stand)
    }

    /// The promotion that this node has accepted.
    pub(crate) fn promotion(&self) -> Option<Promotion> {
        let Inner { promises, handed_out, .. } = &*self.inner.lock();
        promises.is_candidate().then(|| Promotion { pledge: promises.current(), handed_out: *handed_out })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_not_taken_from_an_rw_that_is_to_be_left() {
        let (one, two) = (Epoch::new(1), Epoch::new(2));
        let control = Control::new(Pledge { epoch: one, ..Pledge::default() }, Stand::default());
        // Who the RW is it says itself, again and again.
        control.inner.lock().rw = Some("rw".into());
        assert!(!control.leaves("rw", one) && control.leaves("another", one));
        assert!(control.follows(one));
        assert_eq!(control.following.borrow().0, Some(one), "a pledge waits until it rests");
        control.rests(Stand::default());
        let attempt = Pledge { epoch: two, ..Pledge::default() };
        control.inner.lock().promises.promise(attempt, one).unwrap();
        assert!(control.leaves("rw", one) && !control.leaves("rw", two));
        assert!(!control.follows(one));
        assert_eq!(control.following.borrow().0, None);
        control.inner.lock().promises.accept_promotion(attempt, one).unwrap();
        assert!(control.leaves("rw", two) && !control.follows(two), "it is to reign from where it stands");
    }
}
