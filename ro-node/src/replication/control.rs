//! Failover state: the RO's promises, the epoch it follows, and a pending redirect or promotion.
//!
//! Control commands update this state. The follower checks it before it accepts an epoch's log or checkpoint.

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

/// - `pledges` is never empty, and ascends; the last one holds. Those before it hold again when it is released, but for the first, before which
///   nothing is known.
pub(super) struct Inner {
    pub(super) pledges: Vec<Pledge>,
    /// The last that was released: it is not made again.
    pub(super) released: Option<Pledge>,
    pub(super) promotion: Option<Promotion>,
    /// The RW to turn to.
    pub(super) rw: Option<String>,
}

impl Inner {
    /// The one that holds.
    pub(super) fn pledge(&self) -> Pledge {
        self.pledges.last().copied().unwrap_or_default()
    }
}

impl Control {
    pub(crate) fn new(pledge: Pledge, stand: Stand) -> Control {
        let inner = Inner { pledges: vec![pledge], released: None, promotion: None, rw: None };
        let following = watch::Sender::new((None, stand));
        Control { inner: parking_lot::Mutex::new(inner), following, changing: Default::default() }
    }

    /// The earliest epoch that may be followed.
    pub(crate) fn at_least(&self) -> Epoch {
        self.inner.lock().pledge().epoch
    }

    /// The follower begins to follow that epoch, by its log or by a checkpoint of it; false if a pledge forbids it, or this node is to reign from where
    /// it stands. Neither falls between the question and the deed, and a pledge that comes then waits until the follower rests.
    pub(crate) fn follows(&self, epoch: Epoch) -> bool {
        let inner = self.inner.lock();
        let may = epoch >= inner.pledge().epoch && inner.promotion.is_none();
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
        inner.rw.is_some() || inner.promotion.is_some()
    }

    /// Whether the follower was told to leave the RW there, which reigns that epoch.
    pub(crate) fn leaves(&self, rw: &str, epoch: Epoch) -> bool {
        let inner = self.inner.lock();
        inner.promotion.is_some()
            || inner.pledge().epoch > epoch
            || inner.rw.as_ref().is_some_and(|told| told != rw)
    }

    /// Whether this node is to reign, from where it stands.
    pub(crate) fn is_promoted(&self) -> bool {
        self.inner.lock().promotion.is_some()
    }

    /// Where the RO stands, or stood when it began to follow.
    pub(crate) fn stand(&self) -> Stand {
        self.following.borrow().1
    }

    /// The RW that the follower was told to turn to, once.
    pub(crate) fn take_rw(&self) -> Option<String> {
        self.inner.lock().rw.take()
    }

    /// What this node was told to become, once.
    pub(crate) fn take_promotion(&self) -> Option<Promotion> {
        self.inner.lock().promotion.take()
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
        control.inner.lock().pledges.push(Pledge { epoch: two, ..Pledge::default() });
        assert!(control.leaves("rw", one) && !control.leaves("rw", two));
        assert!(!control.follows(one));
        assert_eq!(control.following.borrow().0, None);
        control.inner.lock().promotion = Some(Promotion { pledge: Pledge::default(), handed_out: Lsn::ZERO });
        assert!(control.leaves("rw", two) && !control.follows(two), "it is to reign from where it stands");
    }
}
