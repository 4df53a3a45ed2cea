//! Failover state: the RO's promises, the epoch that it follows, and a pending redirect or promotion.
//!
//! Control commands and the follower thread share it. [`headwater_failover::follower`] makes the decisions, each under
//! one lock together with the promises that it depends on.

use std::sync::Arc;

use headwater_failover::follower::{Follower, LocalLog, Report, Verdict};
use headwater_failover::promise::{Promises, Rejection};
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::ReplicationPosition;
use headwater_protocol::{Epoch, History, LastRecord, Lsn};
use tokio::sync::watch;

/// An accepted command to become the RW.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Promotion {
    pub(crate) pledge: Pledge,
    pub(crate) handed_out: Lsn,
}

/// State shared by the follower thread and the control command handlers.
pub(crate) struct Control {
    inner: watch::Sender<Inner>,
    /// Held for each write of the promise file, together with the decision that leads to it.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
}

struct Inner {
    promises: Promises,
    /// What `promises` becomes if the disk write in progress succeeds. Handshakes enforce it now, because the
    /// promise's response would have to wait for a link to an earlier epoch to close.
    unwritten: Option<Promises>,
    follower: Follower,
    /// The log's position when the follower last detached. It is current until the follower follows again.
    position: ReplicationPosition,
    /// On a candidate: an upper bound on the LSNs that the previous RW assigned.
    handed_out: Lsn,
    /// On a candidate: the latest epoch that it has refused to promise.
    refused: Epoch,
    /// A redirect that the follower has not taken yet.
    redirect: Option<String>,
}

impl Control {
    pub(crate) fn new(pledge: Pledge, position: ReplicationPosition) -> Control {
        let inner = Inner {
            promises: Promises::new(pledge),
            unwritten: None,
            follower: Follower::new(position.received.epoch),
            position,
            handed_out: Lsn::ZERO,
            refused: Epoch::NONE,
            redirect: None,
        };
        Control { inner: watch::Sender::new(inner), changing: Arc::default() }
    }

    /// Runs `change` under the lock, and wakes the promises that wait for the follower.
    fn update<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        let mut result = None;
        self.inner.send_modify(|inner| result = Some(change(inner)));
        result.expect("`send_modify` runs its closure")
    }

    /// The promise that holds.
    pub(crate) fn promise(&self) -> Pledge {
        self.inner.borrow().promises.current()
    }

    /// The latest epoch that this node has followed.
    pub(crate) fn epoch(&self) -> Epoch {
        self.inner.borrow().follower.epoch()
    }

    /// The status field `pledged`. It includes epochs that this node refused as a candidate, so that a
    /// competing promotion sees that it has lost.
    pub(crate) fn reported_promise(&self) -> Epoch {
        let inner = self.inner.borrow();
        inner.promises.current().epoch.max(inner.refused)
    }

    /// The log's position when the follower last detached.
    pub(crate) fn position(&self) -> ReplicationPosition {
        self.inner.borrow().position
    }

    /// The log's position, unless the follower is changing it.
    pub(crate) fn detached_position(&self) -> Option<ReplicationPosition> {
        let inner = self.inner.borrow();
        (!inner.follower.is_following()).then_some(inner.position)
    }

    /// Whether this node follows `epoch` now.
    pub(crate) fn is_following(&self, epoch: Epoch) -> bool {
        let follower = &self.inner.borrow().follower;
        follower.is_following() && follower.epoch() == epoch
    }

    /// Whether this node is a candidate.
    pub(crate) fn is_promoted(&self) -> bool {
        self.inner.borrow().promises.is_candidate()
    }

    /// The promotion that this node has accepted.
    pub(crate) fn promotion(&self) -> Option<Promotion> {
        let Inner { promises, handed_out, .. } = &*self.inner.borrow();
        promises.is_candidate().then(|| Promotion { pledge: promises.current(), handed_out: *handed_out })
    }
}

/// The follower thread's side.
impl Control {
    /// See [`Follower::offer`].
    pub(crate) fn offer(&self, received: Lsn) -> Lsn {
        self.inner.borrow().follower.offer(received)
    }

    /// See [`Follower::handshake`]. After [`Verdict::Follow`], promises wait for [`Control::detach`].
    pub(crate) fn handshake(&self, log: LocalLog<'_>, rw: &History, has_offer: bool) -> Verdict {
        self.update(|Inner { follower, promises, unwritten, .. }| {
            follower.handshake(unwritten.as_ref().unwrap_or(promises), log, rw, has_offer)
        })
    }

    /// See [`Follower::replace_log`]. After true, promises wait for [`Control::detach`].
    pub(crate) fn replace_log(&self, epoch: Epoch) -> bool {
        self.update(|inner| inner.follower.replace_log(&inner.promises, epoch))
    }

    /// The log stays at `position` until the follower follows again.
    pub(crate) fn detach(&self, position: ReplicationPosition) {
        self.update(|inner| {
            inner.follower.detach();
            inner.position = position;
        });
    }

    /// Whether this node may still take the log of `epoch`.
    pub(crate) fn may_follow(&self, epoch: Epoch) -> bool {
        let inner = self.inner.borrow();
        inner.follower.may_follow(&inner.promises, epoch)
    }

    /// Whether this node has promised an epoch, and has not been told the outcome.
    pub(crate) fn awaits_outcome(&self) -> bool {
        let Inner { promises, follower, redirect, .. } = &*self.inner.borrow();
        promises.current().epoch > follower.epoch() && !promises.is_candidate() && redirect.is_none()
    }

    /// Whether a pending redirect names another address than `rw`. A redirect to `rw` must not interrupt attaching.
    pub(crate) fn is_redirected_from(&self, rw: &str) -> bool {
        self.inner.borrow().redirect.as_ref().is_some_and(|to| to != rw)
    }

    pub(crate) fn take_redirect(&self) -> Option<String> {
        self.update(|inner| inner.redirect.take())
    }
}

/// The control commands' side. The caller holds [`Control::changing`] for a promise and for a promotion.
impl Control {
    pub(super) fn redirect(&self, rw: String) {
        self.update(|inner| inner.redirect = Some(rw));
    }

    /// Checks `attempt`. If it may be promised, [`Control::finish_promise`] must follow.
    pub(super) fn begin_promise(&self, attempt: Pledge) -> Result<(), Rejection> {
        self.update(|inner| {
            if inner.promises.is_candidate() {
                inner.refused = inner.refused.max(attempt.epoch);
            }
            let mut promises = inner.promises.clone();
            promises.promise(attempt, inner.follower.epoch()).map(|()| inner.unwritten = Some(promises))
        })
    }

    /// The promise takes effect if it is on the disk.
    pub(super) fn finish_promise(&self, is_written: bool) {
        self.update(|inner| {
            if let Some(promises) = inner.unwritten.take().filter(|_| is_written) {
                inner.promises = promises;
            }
        });
    }

    /// Waits until the follower has left the epochs before `promised`, and returns the end of the log. The error is
    /// the epoch that it has followed instead.
    pub(super) async fn report(&self, promised: Epoch) -> Result<LastRecord, Epoch> {
        let mut changes = self.inner.subscribe();
        let inner = changes.wait_for(|inner| inner.follower.report(promised) != Report::Pending).await;
        let inner = inner.expect("`self` owns the sender");
        match inner.follower.report(promised) {
            Report::Position => Ok(inner.position.received),
            _ => Err(inner.follower.epoch()),
        }
    }

    /// Withdraws the promise to `attempt` in memory, even if it is still being written. It does not wait for the disk.
    pub(super) fn release(&self, attempt: Pledge) -> Result<(), Rejection> {
        self.update(|inner| {
            inner.promises.release(attempt)?;
            inner.unwritten.as_mut().map_or(Ok(()), |promises| promises.release(attempt))
        })
    }

    /// Makes this node the candidate. From then on it follows no RW, so its log and history stay as they are.
    pub(super) fn accept_promotion(&self, attempt: Pledge, handed_out: Lsn) -> Result<(), Rejection> {
        self.update(|inner| {
            inner.follower.accept_promotion(&mut inner.promises, attempt)?;
            inner.handed_out = handed_out;
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_promise_is_reported_with_the_position_at_which_the_follower_detaches() {
        let (one, two) = (Epoch::new(1), Epoch::new(2));
        let control = Control::new(Pledge::default(), ReplicationPosition::default());
        assert!(control.replace_log(one));
        let attempt = Pledge { epoch: two, ..Pledge::default() };
        control.begin_promise(attempt).unwrap();
        control.finish_promise(true);
        let mut report = Box::pin(control.report(two));
        assert_eq!((&mut report).now_or_never(), None);
        assert_eq!(control.accept_promotion(attempt, Lsn::ZERO), Err(Rejection::Following));

        let received = LastRecord { lsn: Lsn::new(800), epoch: one, ..LastRecord::default() };
        control.detach(ReplicationPosition { applied: received, received });
        assert_eq!(report.now_or_never(), Some(Ok(received)));
        assert!(control.awaits_outcome() && !control.replace_log(one));
        control.accept_promotion(attempt, Lsn::ZERO).unwrap();
        assert!(!control.awaits_outcome() && !control.replace_log(two));
    }

    #[test]
    fn no_link_starts_while_a_promise_against_it_is_being_written() {
        let (control, empty) =
            (Control::new(Pledge::default(), ReplicationPosition::default()), History::default());
        let handshake =
            || control.handshake(LocalLog::new(&empty, Lsn::ZERO, Lsn::ZERO, Lsn::ZERO), &empty, true);
        control.begin_promise(Pledge { epoch: Epoch::new(2), ..Pledge::default() }).unwrap();
        assert_eq!(handshake(), Verdict::Leave);
        control.finish_promise(false);
        assert_eq!((handshake(), control.promise()), (Verdict::Follow(Lsn::ZERO), Pledge::default()));
    }

    #[test]
    fn a_promise_that_is_released_while_it_is_being_written_never_holds() {
        let control = Control::new(Pledge::default(), ReplicationPosition::default());
        let attempt = Pledge { epoch: Epoch::new(2), ..Pledge::default() };
        control.begin_promise(attempt).unwrap();
        control.release(attempt).unwrap();
        control.finish_promise(true);
        assert!(control.may_follow(Epoch::new(1)));
    }

    #[test]
    fn a_redirect_to_the_current_rw_is_no_reason_to_leave_it() {
        let control = Control::new(Pledge::default(), ReplicationPosition::default());
        control.redirect("rw".into());
        assert!(!control.is_redirected_from("rw") && control.is_redirected_from("another"));
        assert_eq!([control.take_redirect(), control.take_redirect()], [Some("rw".into()), None]);
    }
}
