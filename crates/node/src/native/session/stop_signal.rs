//! Tells a session that it must shut down, because its node is stopping or its account is closed.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use futures_util::future::{BoxFuture, FutureExt, select};
use tokio::task::coop::unconstrained;

use crate::Stop;
use crate::memory::Account;

/// A session polls this for every request, so it usually only loads two flags. It stays ready once it is.
pub(super) struct StopSignal<'a> {
    stop: &'a Stop,
    account: &'a Account,
    /// Invariant: it wakes `waker` only after one of the flags is set, so it needs no second poll with that waker.
    notified: BoxFuture<'a, ()>,
    waker: Option<Waker>,
}

impl<'a> StopSignal<'a> {
    pub(super) fn new(stop: &'a Stop, account: &'a Account) -> StopSignal<'a> {
        let notified = async { _ = select(pin!(stop.stopped()), pin!(account.closed())).await };
        // If the task's cooperative budget were used up, the future would return before it has stored the waker.
        StopSignal { stop, account, notified: unconstrained(notified).boxed(), waker: None }
    }
}

impl Future for StopSignal<'_> {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.stop.is_stopped() || self.account.close_reason().is_some() {
            return Poll::Ready(());
        }
        if self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        self.waker = Some(cx.waker().clone());
        self.notified.poll_unpin(cx)
    }
}
