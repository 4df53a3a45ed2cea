//! A session's requests, from their frames to their replies.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use futures_util::future::{AbortHandle, Abortable, BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, StreamExt, StreamFuture};
use headwater_protocol::forwarding::Hop;
use headwater_protocol::frame::Frame;
use headwater_protocol::{Consistency, Error, Malformed};
use tracing::debug;

use super::deferred::Arrival;
use super::input::Next;
use super::{IN_FLIGHT_MAX, Lane, Session, head_run};
use crate::native::codec::{self, Message, Size};
use crate::pace::Sliced;
use crate::request::gate::{Checked, UNCHARGED_BYTES};
use crate::request::handled::unsupported;
use crate::request::operation::Kind;
use crate::{Admitted, Handled, Operation, Origin, Reply, Service, Write, slice_is_over, unblock};

/// The limit on one connection's watches.
const WATCHES_MAX: usize = 16_384;
/// The memory of a request in flight, apart from its names.
const PENDING_BYTES: usize = 1536;

/// What is kept of a request until its last reply.
#[derive(Clone, Copy)]
pub(super) struct Started {
    id: u64,
    kind: Kind,
    arrival: Instant,
    /// Its memory while it is in flight.
    bytes: usize,
    /// Whether it is one of the session's watches.
    is_stream: bool,
    /// Whether it is the front of the session's write queue.
    pub(super) is_front: bool,
}

/// A request in flight.
pub(super) enum Pending {
    Reply(Started, BoxFuture<'static, Reply>),
    Watch(Started, StreamFuture<BoxStream<'static, Reply>>),
}

/// A reply, with the rest of the stream if it is a watch's and not its end.
pub(super) type Done = (Started, Reply, Option<BoxStream<'static, Reply>>);

impl Future for Pending {
    type Output = Done;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Done> {
        // Stop once Tokio's cooperative budget is used up: `FuturesUnordered` would keep polling every request.
        if !tokio::task::coop::has_budget_remaining() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        match self.get_mut() {
            Pending::Reply(started, reply) => reply.poll_unpin(cx).map(|reply| (*started, reply, None)),
            Pending::Watch(started, next) => next.poll_unpin(cx).map(|next| match next {
                (Some(error @ Reply::Error(_)), _) => (*started, error, None),
                (Some(reply), rest) => (*started, reply, Some(rest)),
                (None, _) => (*started, Reply::WatchEnded, None),
            }),
        }
    }
}

impl<S: Service> Session<S> {
    /// Starts the requests that have arrived, while there is room for their replies. Returns whether the task's
    /// slice ended first.
    pub(super) async fn take(&mut self) -> io::Result<bool> {
        while self.output.has_room()
            && let Some(arrival) = self.deferred.next_arrival()
        {
            // The read that caused a fetch reports that, which a run cannot.
            let frames = if arrival.has_fetched { &[] } else { self.deferred.frames() };
            let (count, bytes) =
                head_run::serve(frames, arrival, &self.gate, &self.service, &mut self.output);
            self.deferred.consume(count, bytes);
            if count == 0
                && let Some(frame) = self.deferred.pop()
            {
                self.start(frame, arrival).await?;
            }
            self.is_shedding &= self.is_saturated();
            if self.deferred.len() > 0 && slice_is_over() {
                return Ok(true);
            }
        }
        let at = self.input.arrival();
        while self.takes_requests() {
            if !self.take_reads(at) {
                match self
                    .input
                    .next(self.limits.frame_bytes_max)
                    .map_err(|malformed| malformed_frame(&malformed))?
                {
                    Next::Frame(frame) if !self.stopping && !self.lane.admits(&frame, self.gate.user()) => {
                        self.input.put_back(frame);
                        break;
                    }
                    Next::Frame(frame) => self.start(frame, Arrival::at(at)).await?,
                    Next::Rejected(id, error) => self.reject(id, error),
                    Next::Incomplete => break,
                }
            }
            // `Input::next` frees a large buffer, so it must see that one empty.
            if self.input.is_empty() && !self.input.is_large() {
                break;
            }
            if !self.input.is_empty() && slice_is_over() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Takes the reads at the start of the input that need no decoding: they wait for a fetch together, or are served
    /// as a run of heads. Returns whether there were any.
    #[inline]
    fn take_reads(&mut self, at: Instant) -> bool {
        let frames = self.input.frames();
        let room = self.room_for_reads();
        if room == 0 {
            return false;
        }
        let bytes = if self.deferred.wants(frames, at, &self.service)
            && let Some(bytes) =
                self.deferred.push(frames, room, at, (&self.service, &*self.limits, &self.gate))
        {
            bytes
        } else {
            head_run::serve(frames, Arrival::at(at), &self.gate, &self.service, &mut self.output).1
        };
        self.input.consume(bytes);
        bytes > 0
    }

    /// How many more reads the session admits.
    fn room_for_reads(&self) -> usize {
        let room = IN_FLIGHT_MAX.saturating_sub(self.in_flight() - self.watches.len());
        if self.lane == Lane::Data && !self.stopping { room } else { 0 }
    }

    async fn start(
        &mut self,
        frame: Frame,
        Arrival { at: arrival, has_fetched, fetch }: Arrival,
    ) -> io::Result<()> {
        let (id, frame_bytes) = (frame.id, frame.body.len());
        let decoded = if !codec::is_costly(&frame) {
            codec::decode(frame)
        } else if self.stopping {
            self.reject(id, self.lane.closing_error());
            return Ok(());
        } else {
            self.service.settle(false);
            Box::pin(unblock(|| codec::decode(frame))).await
        };
        let mut forwarder = None;
        let (operation, deadline_ms) = match decoded {
            Ok((Message::Operation(operation), deadline_ms)) => (operation, deadline_ms),
            Ok((Message::Forwarded(parts), deadline_ms)) => {
                let (hop, operation) = *parts;
                match hop {
                    // P4: only a client's own request is forwarded, so none can circle between nodes.
                    Hop::ToAnyNode if self.service.is_rw() => {}
                    Hop::ToAnyNode => forwarder = self.limits.forwarder.clone(),
                    // An RO rejects the write anyway, and its users may be outdated.
                    Hop::ToRw(_) if !self.service.is_rw() => {}
                    Hop::ToRw(author) => {
                        if let Err(error) = self.gate.check_author(&author, &operation) {
                            self.reject(id, error);
                            return Ok(());
                        }
                    }
                }
                (operation, deadline_ms)
            }
            Ok((Message::Unwatch(watch), _)) => {
                // `finish_ready` removes the entry when the stream ends. Until then, its id cannot be reused.
                self.watches.get(&watch).into_iter().for_each(AbortHandle::abort);
                return Ok(());
            }
            Ok((Message::View(mut view), deadline_ms)) => {
                self.syncs.connect(&mut view);
                (Operation::View(view), deadline_ms)
            }
            Ok((Message::Sync(consistency, floor), deadline_ms)) => {
                let deadline = self.limits.deadline(arrival, deadline_ms);
                let floor = if let Consistency::AtLeast(lsn) = consistency { lsn.max(floor) } else { floor };
                match self.syncs.mark_now(floor) {
                    Some(mark) => self.push_small(id, mark),
                    None => self
                        .syncs
                        .send(consistency, arrival, deadline)
                        .unwrap_or_else(|error| self.reject(id, error)),
                }
                return Ok(());
            }
            Ok((Message::Unsupported, _)) => {
                self.reject(id, unsupported());
                return Ok(());
            }
            Err(malformed) if malformed.is_argument() => {
                self.reject(id, Error::InvalidArgument(malformed.to_string()));
                return Ok(());
            }
            Err(malformed) => return Err(malformed_frame(&malformed)),
        };
        let admitted = 'admitted: {
            let error = match self.gate.check(operation) {
                Ok(Checked::Admitted(admitted)) => break 'admitted admitted,
                // C2: a stopping session may be on the listener thread.
                Ok(Checked::Validating(_)) if self.stopping => self.lane.closing_error(),
                Ok(Checked::Validating(validated)) => {
                    self.service.settle(false);
                    match validated.await {
                        Ok(admitted) => break 'admitted admitted,
                        Err(error) => error,
                    }
                }
                Err(error) => error,
            };
            self.reject(id, error);
            return Ok(());
        };
        match self.reserve(id, arrival, &admitted, frame_bytes) {
            Ok(started) => {
                let deadline = self.limits.deadline(arrival, deadline_ms);
                let origin = Origin { arrival, deadline, account: self.gate.account(), has_fetched, fetch };
                let handled = match forwarder {
                    None => self.service.start(admitted, origin),
                    Some(forwarder) => forwarder.start(admitted, origin),
                };
                self.track(started, handled).await;
            }
            Err(error) => self.reject(id, error),
        }
        Ok(())
    }

    /// Sends a request's reply, or keeps the request until it has one.
    pub(super) async fn track(&mut self, started: Started, handled: Handled) {
        match handled {
            Handled::Now(reply) => {
                self.send(started, reply).await;
                self.release(started);
            }
            Handled::Later(reply) => self.pending.push(Pending::Reply(started, reply)),
            Handled::Committing(write, acknowledger) => {
                if let Some(pending) = self.writes.push(started, write, acknowledger) {
                    self.pending.push(pending);
                }
            }
            Handled::Stream(replies) => {
                let (handle, registration) = AbortHandle::new_pair();
                self.watches.insert(started.id, handle);
                let replies = Abortable::new(replies, registration).boxed();
                self.pending
                    .push(Pending::Watch(Started { is_stream: true, ..started }, replies.into_future()));
            }
            preparing @ Handled::Preparing(_) => {
                let service = self.service.clone();
                self.preparing.spawn(Sliced::new(async move {
                    let handled = preparing.prepared().await;
                    // End the batch here, because the session may be gone before it can do so.
                    service.settle(false);
                    (started, handled)
                }));
            }
        }
    }

    /// Gives a request a place among those in flight, and charges that until [`Session::release`].
    #[inline]
    fn reserve(
        &mut self,
        id: u64,
        arrival: Instant,
        admitted: &Admitted,
        frame_bytes: usize,
    ) -> Result<Started, Error> {
        let (kind, bytes) = (admitted.operation().kind(), pending_bytes(admitted, frame_bytes));
        if self.stopping {
            return Err(self.lane.closing_error());
        }
        if self.is_saturated() {
            return Err(Error::Overloaded(format!(
                "{IN_FLIGHT_MAX} requests are in flight on this connection"
            )));
        }
        if kind == Kind::Watch && self.watches.contains_key(&id) {
            return Err(Error::InvalidArgument(format!(
                "watch id {id} is already in use on this connection"
            )));
        }
        if kind == Kind::Watch && self.watches.len() >= WATCHES_MAX {
            return Err(Error::Overloaded(format!("this connection already has {WATCHES_MAX} watches")));
        }
        let total = self.pending_bytes + bytes;
        if total > UNCHARGED_BYTES {
            self.pending_charge.raise_to(total as u64)?;
        }
        self.pending_bytes = total;
        Ok(Started { id, kind, arrival, bytes, is_stream: false, is_front: false })
    }

    #[inline]
    fn release(&mut self, started: Started) {
        self.pending_bytes -= started.bytes;
        // Lowered only once usage has halved, so that a steady pipeline rarely writes the node's shared sum.
        if self.pending_charge.bytes() > 2 * self.pending_bytes as u64 {
            self.pending_charge.set(self.pending_bytes as u64);
        }
    }

    /// Queues `first` and the other replies that are ready, so that they share a socket write.
    pub(super) async fn finish_ready(&mut self, first: Done) {
        let mut next = Some(first);
        while let Some((started, mut reply, rest)) = next {
            // Otherwise the client would resume a feed without those shards, and without notice.
            if self.stopping && reply == Reply::WatchEnded && self.gate.has_lost_shards() {
                reply = Error::Denied("the user was removed or has lost a prefix".into()).into();
            }
            if started.is_front && reply.error().is_some() {
                self.writes.separate().for_each(|write| self.pending.push(write));
            }
            self.send(started, reply).await;
            match rest {
                Some(rest) => self.pending.push(Pending::Watch(started, rest.into_future())),
                None => {
                    self.release(started);
                    if started.is_stream {
                        self.watches.remove(&started.id);
                    } else if started.is_front {
                        self.finish_committed().await;
                    }
                }
            }
            self.is_shedding &= self.is_saturated();
            let has_next = self.pending.len() > 0 && self.output.has_room() && !slice_is_over();
            next = has_next.then(|| self.pending.next().now_or_never().flatten()).flatten();
        }
    }

    /// Queues the replies of the writes that committed with the front, and starts to wait for the next.
    async fn finish_committed(&mut self) {
        while self.writes.len() > 0
            && self.output.has_room()
            && !slice_is_over()
            && let Some((started, reply)) = self.writes.pop_committed()
        {
            self.send(started, reply).await;
            self.release(started);
        }
        if let Some(front) = self.writes.next_front(self.gate.account()) {
            self.pending.push(front);
        }
    }

    /// Queues and counts a reply. A read gets an error instead if there is no memory. A stream has sized its reply,
    /// or waited, so that it fits.
    async fn send(&mut self, Started { id, kind, arrival, .. }: Started, reply: Reply) {
        let size = Size::of(&reply);
        if let Err(error) = self.output.reserve(size, kind == Kind::Read) {
            return self.reject(id, error);
        }
        self.service.counters().record_outcome(kind, arrival, reply.error());
        if !size.is_costly(&reply) {
            self.output.push(id, reply);
        } else {
            self.service.settle(false);
            Box::pin(unblock(|| self.output.push(id, reply))).await;
        }
    }

    /// Queues and counts an error for a request that is refused or cancelled.
    #[cold]
    fn reject(&mut self, id: u64, error: Error) {
        self.service.counters().record_error(&error);
        self.push_small(id, Reply::Error(error));
    }

    fn push_small(&mut self, id: u64, reply: Reply) {
        let _ = self.output.reserve(Size::of(&reply), false);
        self.output.push(id, reply);
    }

    /// Starts the shutdown: watches end, waiting reads are rejected, and writes continue to their replies.
    pub(crate) fn stop(&mut self) {
        self.stopping = true;
        self.watches.values().for_each(AbortHandle::abort);
        self.deferred.take_all().for_each(|id| self.reject(id, Error::Stopping));
        for pending in self.pending.take_all() {
            match pending {
                Pending::Reply(started @ Started { kind: Kind::Read, .. }, _) => {
                    self.release(started);
                    self.reject(started.id, Error::Stopping);
                }
                continues => self.pending.push(continues),
            }
        }
    }

    /// Handles being shed. Returns true if rejecting an incomplete large request sufficed. Otherwise it ends the
    /// reads and watches in flight with `error`, and the connection must be closed.
    pub(super) fn handle_shedding(&mut self, error: &Error) -> bool {
        if let Some(id) = self.input.skip_incomplete() {
            self.reject(id, error.clone());
            return true;
        }
        let pending =
            self.pending.take_all().map(|(Pending::Reply(started, _) | Pending::Watch(started, _))| started);
        let reads = pending
            .filter(|started| matches!(started.kind, Kind::Read | Kind::Watch))
            .map(|started| started.id);
        for id in reads.chain(self.deferred.take_all()) {
            if self.output.has_room() {
                self.reject(id, error.clone());
            }
        }
        false
    }
}

/// The memory of a request in flight. A write's data counts toward the memory quota instead.
#[inline]
fn pending_bytes(admitted: &Admitted, frame_bytes: usize) -> usize {
    PENDING_BYTES
        + match admitted.operation() {
            Operation::Write(write, _) => match write.plain() {
                Write::Commit(commit) => 16 * commit.operations.len(),
                _ => 0,
            },
            _ => frame_bytes + admitted.uncharged_bytes(),
        }
}

fn malformed_frame(malformed: &Malformed) -> io::Error {
    debug!(%malformed, "malformed frame; closing the connection");
    io::Error::new(io::ErrorKind::InvalidData, malformed.to_string())
}
