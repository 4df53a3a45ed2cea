//! A session's requests in flight.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, Stream, StreamExt};

/// A set of futures that yields their outputs in any order.
///
/// Most clients have one request in flight. `FuturesUnordered` would allocate for it and schedule the session an
/// extra time, so a future that is alone is polled directly.
pub(super) struct InFlight<F> {
    /// Filled only while `others` is empty, so it cannot starve them.
    first: Option<F>,
    others: FuturesUnordered<F>,
}

impl<F> Default for InFlight<F> {
    fn default() -> InFlight<F> {
        InFlight { first: None, others: FuturesUnordered::new() }
    }
}

impl<F: Unpin> InFlight<F> {
    pub(super) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.others.len()
    }

    pub(super) fn push(&mut self, future: F) {
        if self.len() == 0 { self.first = Some(future) } else { self.others.push(future) }
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = F> + use<F> {
        self.first.take().into_iter().chain(std::mem::take(&mut self.others))
    }
}

impl<F: Future + Unpin> Stream for InFlight<F> {
    type Item = F::Output;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        match self.first.as_mut().map(|first| first.poll_unpin(cx)) {
            Some(Poll::Ready(output)) => {
                self.first = None;
                Poll::Ready(Some(output))
            }
            _ if !self.others.is_empty() => self.others.poll_next_unpin(cx),
            Some(Poll::Pending) => Poll::Pending,
            None => Poll::Ready(None),
        }
    }
}
