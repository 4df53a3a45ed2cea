//! Strong reads that wait for their timestamps in batches.
//!
//! The requests of one socket read share an arrival time, so one fetch serves them all (R1). They need no future,
//! queue slot or wake-up of their own.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};

use super::in_flight::InFlight;
use super::requests::Started;
use crate::{Read, Service};

/// The largest buffer that is kept for the next batch.
const KEPT_READS: usize = 64;

pub(super) struct DeferredRead {
    pub(super) started: Started,
    pub(super) read: Read,
    pub(super) deadline: Instant,
    pub(super) has_fetched: bool,
}

type Reads = VecDeque<DeferredRead>;

struct Batch {
    reads: Reads,
    fetched: BoxFuture<'static, bool>,
}

impl Future for Batch {
    type Output = Reads;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Reads> {
        self.reads[0].has_fetched = std::task::ready!(self.fetched.poll_unpin(cx));
        Poll::Ready(std::mem::take(&mut self.reads))
    }
}

/// A read moves from `open` to `waiting` to `ready`. Invariant: `len` counts all three, and no batch is empty.
#[derive(Default)]
pub(super) struct Deferred {
    open: Reads,
    waiting: InFlight<Batch>,
    ready: Reads,
    len: usize,
}

impl Deferred {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn push(&mut self, started: Started, read: Read, deadline: Instant) {
        self.open.push_back(DeferredRead { started, read, deadline, has_fetched: false });
        self.len += 1;
    }

    /// Makes a batch of the reads since the last call, and requests its fetch.
    #[inline]
    pub(super) fn submit(&mut self, service: &impl Service) {
        let Some(deadline) = self.open.iter().map(|read| read.deadline).min() else { return };
        let mut reads = std::mem::take(&mut self.open);
        // The charge of its reads must cover each batch's buffer.
        if self.waiting.len() > 0 {
            reads.shrink_to(4 * reads.len());
        }
        let fetched = service.prefetch(&mut reads.iter().map(|deferred| &deferred.read), deadline);
        self.waiting.push(Batch { reads, fetched });
    }

    /// Whether [`Deferred::fetched`] may be called.
    pub(super) fn is_waiting(&self) -> bool {
        self.ready.is_empty() && self.waiting.len() > 0
    }

    /// Waits until a batch is ready. Cancel-safe.
    pub(super) async fn fetched(&mut self) {
        self.ready = self.waiting.next().await.unwrap_or_default();
    }

    /// The next read whose batch has finished waiting.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<DeferredRead> {
        let read = self.ready.pop_front()?;
        self.len -= 1;
        if self.ready.is_empty() {
            let used = std::mem::take(&mut self.ready);
            if self.open.is_empty() && used.capacity() <= KEPT_READS {
                self.open = used;
            }
        }
        Some(read)
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Started> + use<> {
        let Deferred { open, mut waiting, ready, .. } = std::mem::take(self);
        let waiting = waiting.take_all().flat_map(|batch| batch.reads);
        ready.into_iter().chain(waiting).chain(open).map(|read| read.started)
    }
}
