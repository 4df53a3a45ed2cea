//! Strong heads and scans that wait for their timestamps in batches.
//!
//! The requests of one socket read share an arrival time, so one fetch serves them all (R1). They wait undecoded, and
//! need no future, queue slot or wake-up of their own.

use std::num::NonZero;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::{Buf, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use headwater_protocol::Consistency;
use headwater_protocol::frame::{self, Frame};
use headwater_protocol::request::PeekedRead;

use super::Limits;
use super::in_flight::InFlight;
use crate::memory::BufferCharge;
use crate::native::codec::{self, Message};
use crate::request::gated::{Gated, is_traced};
use crate::{Gate, Lookup, Operation, Read, Service};

/// The memory of a batch, apart from its frames.
const BATCH_BYTES: usize = 768;

/// When a request arrived, and whether it has caused a fetch.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) at: Instant,
    pub(super) has_fetched: bool,
    /// See [`Origin`](crate::Origin).
    pub(super) fetch: Option<NonZero<u64>>,
}

impl Arrival {
    pub(super) fn at(at: Instant) -> Arrival {
        Arrival { at, has_fetched: false, fetch: None }
    }
}

/// The undecoded frames of consecutive strong reads that share one timestamp fetch.
struct Batch {
    frames: BytesMut,
    arrival: Arrival,
    _charge: BufferCharge,
}

/// A batch, until its fetch has ended.
struct Waiting(Option<Batch>, BoxFuture<'static, bool>);

impl Future for Waiting {
    type Output = Batch;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Batch> {
        let has_fetched = ready!(self.1.poll_unpin(cx));
        let mut batch = self.0.take().expect("a future completes once");
        batch.arrival.has_fetched = has_fetched;
        Poll::Ready(batch)
    }
}

/// A session's deferred reads. Invariant: `len` counts the frames of all batches, and no batch is empty.
#[derive(Default)]
pub(super) struct Deferred {
    waiting: InFlight<Waiting>,
    ready: Option<Batch>,
    len: usize,
    /// The arrival time of the last batch whose memory charge failed. Reads with that time are not deferred, because
    /// rebuilding the batch for each of them would take quadratic time.
    unaffordable: Option<Instant>,
}

impl Deferred {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether `requests` start with a strong read that should wait for a fetch. Most need none, so ask this first.
    #[inline]
    pub(super) fn wants(&self, requests: &[u8], at: Instant, service: &Gated<impl Service>) -> bool {
        PeekedRead::of(requests).is_some_and(|read| read.consistency == Consistency::Strong)
            && self.unaffordable != Some(at)
            && service.defers_strong_reads(at)
            // A traced read waits alone, so that its span covers its fetch.
            && !is_traced()
    }

    /// Takes up to `limit` strong reads from the start of `requests`, and returns their size.
    #[inline(never)]
    pub(super) fn push(
        &mut self,
        requests: &[u8],
        limit: usize,
        at: Instant,
        (service, limits, gate): (&Gated<impl Service>, &Limits, &Gate),
    ) -> Option<usize> {
        let user = gate.user();
        // A forbidden read gets its error without a wait.
        let may_wait =
            |read: &PeekedRead<'_>| read.consistency == Consistency::Strong && user.can_access(read.name);
        let mut reads = PeekedRead::all(requests).take_while(may_wait).take(limit);
        let first = reads.next()?;
        let (mut count, mut bytes, mut deadline) =
            (1, first.frame.len(), limits.deadline(at, first.deadline_ms));
        // The whole batch stops waiting at its earliest deadline, so it takes only reads with similar timeouts.
        for read in
            reads.take_while(|read| read.deadline_ms.abs_diff(first.deadline_ms) <= first.deadline_ms / 8)
        {
            (count, bytes) = (count + 1, bytes + read.frame.len());
            if read.deadline_ms != first.deadline_ms {
                deadline = deadline.min(limits.deadline(at, read.deadline_ms));
            }
        }
        let mut charge = gate.account().charge();
        charge.raise_to((BATCH_BYTES + bytes) as u64).inspect_err(|_| self.unaffordable = Some(at)).ok()?;
        let frames = BytesMut::from(&requests[..bytes]);
        let arrival = Arrival { fetch: service.next_fetch(), ..Arrival::at(at) };
        let fetched = service.prefetch(&mut PeekedRead::all(&frames).filter_map(lookup), deadline);
        let batch = Batch { frames, arrival, _charge: charge };
        self.waiting.push(Waiting(Some(batch), fetched));
        self.len += count;
        Some(bytes)
    }

    /// Whether [`Deferred::fetched`] may be called.
    pub(super) fn is_waiting(&self) -> bool {
        self.ready.is_none() && self.waiting.len() > 0
    }

    /// Waits until a batch is ready. Cancel-safe.
    pub(super) async fn fetched(&mut self) {
        self.ready = self.waiting.next().await;
    }

    /// The arrival of the next read whose batch has finished waiting.
    #[inline]
    pub(super) fn next_arrival(&mut self) -> Option<Arrival> {
        // Continue with the next batch if it is ready, so that their responses share a socket write.
        if self.is_waiting() {
            self.fetched().now_or_never();
        }
        Some(self.ready.as_ref()?.arrival)
    }

    /// Removes the first of [`Deferred::frames`].
    pub(super) fn pop(&mut self) -> Option<Frame> {
        let batch = self.ready.as_mut()?;
        let next = split(&mut batch.frames)?;
        batch.arrival.has_fetched = false;
        self.consume(1, 0);
        Some(next)
    }

    /// The rest of the batch of [`Deferred::next_arrival`].
    pub(super) fn frames(&self) -> &[u8] {
        self.ready.as_ref().map_or(&[], |batch| &batch.frames)
    }

    /// Removes `count` reads, of `bytes` in total, from the start of [`Deferred::frames`].
    pub(super) fn consume(&mut self, count: usize, bytes: usize) {
        self.len -= count;
        self.ready.iter_mut().for_each(|batch| batch.frames.advance(bytes));
        self.ready.take_if(|batch| batch.frames.is_empty());
    }

    /// Removes all reads, and returns their ids.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = u64> + use<> {
        let Deferred { mut waiting, ready, .. } = std::mem::take(self);
        let batches = ready.into_iter().chain(waiting.take_all().filter_map(|waiting| waiting.0));
        batches.flat_map(|mut batch| std::iter::from_fn(move || Some(split(&mut batch.frames)?.id)))
    }
}

fn split(frames: &mut BytesMut) -> Option<Frame> {
    frame::split(frames, usize::MAX).expect("the frames were checked")
}

fn lookup(read: PeekedRead<'_>) -> Option<Lookup> {
    let Ok((Message::Operation(Operation::Read(read, _)), _)) = codec::decode(split(&mut read.frame.into())?)
    else {
        return None;
    };
    match read {
        Read::Head { shard, .. } => Some(Lookup::Head(shard)),
        Read::Scan { shard, from, limit, bytes_max, with_meta } => {
            Some(Lookup::Scan { shard, from, limit, bytes_max, with_meta })
        }
        _ => None,
    }
}
