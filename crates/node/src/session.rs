//! A client session: one task that serves many concurrent requests on one connection.
//!
//! One `select` loop reads, executes and responds, with a bounded send buffer. An RPC framework would hide
//! the arrival time that strong reads need (R1), and would queue requests that W6 requires to be rejected.

mod in_flight;
mod input;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use futures_util::future::{AbortHandle, Abortable, BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt, StreamFuture};
use headwater_protocol::frame::{self, Frame, Outgoing};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::{Error, Malformed, v2};
use headwater_security::{Principal, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tracing::debug;

use crate::memory::{BufferCharge, Memory};
use crate::service::{Kind, traced, traced_v2};
use crate::{Answer, AnswerV2, Call, Next, Service, Stop};
use in_flight::InFlight;

/// Requests in flight on one connection; more are left in the socket until some are answered.
const IN_FLIGHT_MAX: usize = 4096;
/// Bytes of answers that wait for a client to read them; while there are more, nothing more is read from it or done for it.
const OUT_BYTES_MAX: usize = 1 << 20;
/// How long a client may take nothing at all of what waits for it.
const STALL_MAX: Duration = Duration::from_secs(60);
/// When the node stops, a session goes on refusing what its client sends until nothing has come for so long: a connection
/// closed over unread requests would leave their outcomes unknown, and could take answers with it that are under way.
const QUIET: Duration = Duration::from_millis(50);
/// A client that is never quiet, or takes little or nothing, is left all the same, so long after the last of what was in flight was answered.
const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// Room made before each read.
const READ_BYTES: usize = 16 << 10;
/// Room that is kept between two requests. A larger buffer counts toward the node's memory for requests.
const KEPT_BYTES: usize = 64 << 10;
/// The longest request but for an entry's data, which may be longer: the order with a cluster's members.
const REQUEST_BYTES_MIN: usize = 64 << 10;

/// What a session needs to know of its node.
pub(crate) struct Limits {
    pub(crate) frame_bytes_max: usize,
    pub(crate) deadline: Duration,
    pub(crate) memory: Memory,
}

impl Limits {
    /// `entry_bytes_max` is for whoever writes entries to hold to: here it bounds what is waited for.
    pub(crate) fn new(entry_bytes_max: usize, deadline: Duration) -> Limits {
        let frame_bytes_max = (entry_bytes_max.max(REQUEST_BYTES_MIN) + 4096).min(FRAME_BYTES_MAX);
        Limits { frame_bytes_max, deadline, memory: Memory::default() }
    }

    fn deadline(&self, arrival: Instant, deadline_ms: u32) -> Instant {
        arrival + if deadline_ms == 0 { self.deadline } else { Duration::from_millis(deadline_ms.into()) }
    }
}

/// What is kept of a request until its answer.
#[derive(Clone, Copy)]
struct Asked {
    id: u64,
    kind: Kind,
    arrival: Instant,
}

/// Something in flight.
enum Pending {
    /// One answer.
    Answer(Asked, BoxFuture<'static, Response>),
    /// One answer of protocol version 2.
    AnswerV2(Asked, BoxFuture<'static, v2::Response>),
    /// The next of a watch's answers, and those after it.
    Watch(Asked, StreamFuture<BoxStream<'static, v2::Response>>),
}

/// What came of it: for a watch that goes on, with what is to come.
type Done = (Asked, v2::Response, Option<BoxStream<'static, v2::Response>>);

impl Future for Pending {
    type Output = Done;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Done> {
        match self.get_mut() {
            Pending::Answer(asked, answer) => {
                answer.as_mut().poll(cx).map(|response| (*asked, response.into(), None))
            }
            Pending::AnswerV2(asked, answer) => {
                answer.as_mut().poll(cx).map(|response| (*asked, response, None))
            }
            Pending::Watch(asked, next) => Pin::new(next).poll(cx).map(|next| match next {
                (Some(response), rest) => (*asked, response, Some(rest)),
                (None, _) => (*asked, Response::WatchEnded.into(), None),
            }),
        }
    }
}

struct Session<S> {
    principal: Principal,
    service: Arc<S>,
    limits: Arc<Limits>,
    pending: InFlight<Pending>,
    watches: HashMap<u64, AbortHandle>,
    out: Outgoing,
    /// What goes on after a turn of the scheduler, and how.
    after_turn: VecDeque<(Asked, Next)>,
    /// Bytes still to come of a frame that was refused for its length.
    pass_over: usize,
    /// Covers the input buffer once it exceeds [`KEPT_BYTES`].
    charge: BufferCharge,
    /// The node stops: what comes now is refused.
    stopping: bool,
}

/// Serves one client until it leaves, misbehaves, or the node stops. Opening already exchanged.
pub(crate) async fn run<S: Service>(
    stream: Stream<TcpStream>,
    principal: Principal,
    service: Arc<S>,
    limits: Arc<Limits>,
    stop: Stop,
) -> io::Result<()> {
    match stream {
        Stream::Plain(mut stream) => {
            let (reader, writer) = stream.split();
            serve(reader, writer, false, principal, service, limits, stop).await
        }
        Stream::Encrypted(stream) => {
            let (reader, writer) = tokio::io::split(stream);
            serve(reader, writer, true, principal, service, limits, stop).await
        }
    }
}

/// With `buffers` the writer may hold back what it took until it is flushed.
async fn serve<S: Service>(
    mut reader: impl AsyncReadExt + Unpin,
    mut writer: impl AsyncWriteExt + Unpin,
    buffers: bool,
    principal: Principal,
    service: Arc<S>,
    limits: Arc<Limits>,
    stop: Stop,
) -> io::Result<()> {
    let mut session = Session {
        charge: limits.memory.reserved_account().charge(),
        principal,
        service,
        limits,
        pending: InFlight::default(),
        watches: HashMap::new(),
        out: Outgoing::default(),
        after_turn: VecDeque::new(),
        pass_over: 0,
        stopping: false,
    };
    let mut held_back = false;
    let (mut input, mut has_grown) = (BytesMut::new(), false);
    let (mut stall_max, mut stall_at) = (STALL_MAX, Instant::now() + STALL_MAX);
    let (mut quiet_at, mut leave_at) = (Instant::now(), Instant::now());
    // In a set of its own it is asked only when it has something to say.
    let mut stopped: FuturesUnordered<_> = [stop.stopped()].into_iter().collect();

    // When what is in `input` had arrived.
    let mut arrival = Instant::now();

    loop {
        has_grown |= input.capacity() > KEPT_BYTES;
        let taken = session.take(&mut input, arrival);
        if has_grown && input.is_empty() {
            (input, has_grown) = (BytesMut::new(), false);
            session.charge.release();
        } else if input.capacity() > KEPT_BYTES {
            session.charge_input(&mut input);
        }
        // An answer that is ready must not wait for what another one waits for.
        let has_answers = session.out.has_remaining() || held_back;
        session.service.settle(session.in_flight() <= 1 && !has_answers);
        taken?;
        if session.has_room() && !session.after_turn.is_empty() {
            tokio::task::yield_now().await;
            // What wants another turn comes again in the next round.
            for _ in 0..session.after_turn.len() {
                if let Some((asked, next)) = session.after_turn.pop_front() {
                    session.take_answer(asked, next());
                }
                if !session.has_room() {
                    break;
                }
            }
            if session.has_room() && !session.after_turn.is_empty() {
                continue;
            }
        }
        let unsent = session.out.has_remaining() || held_back;
        let served = session.in_flight() == 0 && !unsent;
        let (room, input_is_empty) = (session.has_room(), input.is_empty());
        if session.stopping && session.in_flight() > 0 {
            leave_at = Instant::now() + FAREWELL_MAX;
        } else if session.stopping && Instant::now() >= leave_at {
            // Asked here, as a client can have something to read or to write for ever.
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the shutdown grace period expired"));
        }
        tokio::select! {
            biased;
            // First, as what follows may be ready for ever.
            Some(()) = stopped.next(), if !session.stopping => {
                session.stop();
                (quiet_at, leave_at) = (Instant::now() + QUIET, Instant::now() + FAREWELL_MAX);
                (stall_max, stall_at) = (FAREWELL_MAX, stall_at.min(leave_at));
            }
            written = write_some(&mut writer, &mut session.out), if unsent => {
                held_back = written? && buffers;
                let now = Instant::now();
                (quiet_at, stall_at) = (now + QUIET, now + stall_max);
            }
            // What is in flight when the node stops has short answers.
            Some(done) = session.pending.next(), if room || session.stopping => {
                session.finish(done);
                // What else is ready goes out in the same write.
                while session.has_room() && let Some(Some(done)) = session.pending.next().now_or_never() {
                    session.finish(done);
                }
            }
            read = read_some(&mut reader, &mut input),
                if room && session.in_flight() < IN_FLIGHT_MAX =>
            {
                if read? == 0 {
                    return Ok(());
                }
                arrival = Instant::now();
                quiet_at = arrival + QUIET;
            }
            // Its buffer keeps other large requests out.
            () = async { until(arrival + STALL_MAX).await }, if has_grown && !input_is_empty && room && session.in_flight() < IN_FLIGHT_MAX => {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the client stalled within a large request"));
            }
            () = until(quiet_at), if session.stopping && served => {
                return writer.shutdown().await;
            }
            () = until(stall_at), if unsent => {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("the client read no response for {} s", stall_max.as_secs()),
                ));
            }
        }
        if !session.out.has_remaining() && !held_back {
            stall_at = Instant::now() + stall_max;
        }
    }
}

/// As `sleep_until`, which asks for the runtime as soon as it is called: here that is in every round, and mostly for nothing.
async fn until(at: Instant) {
    tokio::time::sleep_until(at.into()).await;
}

async fn read_some(reader: &mut (impl AsyncReadExt + Unpin), input: &mut BytesMut) -> io::Result<usize> {
    input.reserve(READ_BYTES);
    reader.read_buf(input).await
}

/// Writes some of `out`, or flushes if there is none; says whether it was the first.
async fn write_some(writer: &mut (impl AsyncWriteExt + Unpin), out: &mut Outgoing) -> io::Result<bool> {
    let written = if !out.has_remaining() {
        return writer.flush().await.map(|()| false);
    } else if out.chunk().len() == out.remaining() {
        // One run of bytes needs no list of runs.
        let written = writer.write(out.chunk()).await?;
        out.advance(written);
        written
    } else {
        writer.write_buf(out).await?
    };
    if written == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(true) }
}

impl<S: Service> Session<S> {
    /// Whether answers may be added to those that wait for the client.
    fn has_room(&self) -> bool {
        self.out.remaining() < OUT_BYTES_MAX
    }

    /// Requests that are taken and not answered.
    fn in_flight(&self) -> usize {
        self.pending.len() + self.after_turn.len()
    }

    /// Takes whole requests off `input`, as long as there is room for their answers.
    fn take(&mut self, input: &mut BytesMut, arrival: Instant) -> io::Result<()> {
        let frame_bytes_max = self.limits.frame_bytes_max;
        while self.has_room() && self.in_flight() < IN_FLIGHT_MAX {
            let passed = self.pass_over.min(input.len());
            input.advance(passed);
            self.pass_over -= passed;
            if let Some((id, bytes)) = frame::oversized(input, frame_bytes_max) {
                let error = format!(
                    "the request has {bytes} bytes, but this node's limit is {frame_bytes_max}; see entry_bytes_max"
                );
                self.refuse(id, Error::InvalidArgument(error));
                self.pass_over = bytes;
                continue;
            }
            match frame::split(input, FRAME_BYTES_MAX) {
                Ok(Some(Frame { kind, id, body })) => {
                    let started = if v2::RequestFrame::is_new(kind) {
                        v2::RequestFrame::decode(kind, id, body).map(|frame| self.start_v2(frame, arrival))
                    } else {
                        RequestFrame::decode(kind, id, body).map(|frame| self.start(frame, arrival))
                    };
                    match started {
                        Ok(()) => {}
                        Err(malformed) if malformed.is_argument() => {
                            self.refuse(id, Error::InvalidArgument(malformed.to_string()));
                        }
                        Err(malformed) => return Err(garbled(&malformed)),
                    }
                }
                Ok(None) => break,
                Err(malformed) => return Err(garbled(&malformed)),
            }
        }
        Ok(())
    }

    fn start(&mut self, frame: RequestFrame, arrival: Instant) {
        let RequestFrame { id, deadline_ms, mut request } = frame;
        if let Request::Unwatch { watch } = request {
            // It stays on the list until it has ended, so that its number is not taken again before.
            if let Some(watch) = self.watches.get(&watch) {
                watch.abort();
            }
            return;
        }
        if self.stopping {
            return self.refuse(id, Error::Stopping);
        }
        if let Err(denied) = self.principal.authorize(&mut request) {
            return self.refuse(id, denied);
        }
        let asked = Asked { id, kind: Kind::of(&request), arrival };
        if matches!(request, Request::Watch { .. }) && self.watches.contains_key(&id) {
            return self.refuse(id, watch_in_use(id));
        }
        let call = Call { request, arrival, deadline: self.limits.deadline(arrival, deadline_ms) };
        let answer = traced(call, |call| self.service.call(call));
        self.take_answer(asked, answer);
    }

    /// Like [`Session::start`], for a request that is new in protocol version 2.
    #[inline(never)]
    fn start_v2(&mut self, frame: v2::RequestFrame, arrival: Instant) {
        let v2::RequestFrame { id, deadline_ms, mut request, .. } = frame;
        if self.stopping {
            return self.refuse(id, Error::Stopping);
        }
        if let Err(denied) = self.principal.authorize_v2(&mut request) {
            return self.refuse(id, denied);
        }
        if matches!(request, v2::Request::WatchPrefix { .. }) && self.watches.contains_key(&id) {
            return self.refuse(id, watch_in_use(id));
        }
        let asked = Asked { id, kind: Kind::of_v2(&request), arrival };
        let deadline = self.limits.deadline(arrival, deadline_ms);
        match traced_v2(asked.kind, || self.service.call_v2(request, arrival, deadline)) {
            AnswerV2::Now(response) => self.give_v2(asked, &response),
            AnswerV2::Later(response) => self.pending.push(Pending::AnswerV2(asked, response)),
            AnswerV2::Many(responses) => self.watch(asked, responses),
        }
    }

    fn watch(
        &mut self,
        asked: Asked,
        responses: impl futures_util::Stream<Item = v2::Response> + Send + 'static,
    ) {
        let (handle, registration) = AbortHandle::new_pair();
        self.watches.insert(asked.id, handle);
        let responses = Abortable::new(responses, registration).boxed();
        self.pending.push(Pending::Watch(asked, responses.into_future()));
    }

    fn take_answer(&mut self, asked: Asked, answer: Answer) {
        match answer {
            Answer::Now(response) => self.give(asked, &response),
            Answer::AfterTurn(_) | Answer::Later(_) if asked.kind == Kind::Read && self.stopping => {
                self.refuse(asked.id, Error::Stopping);
            }
            Answer::AfterTurn(next) => self.after_turn.push_back((asked, next)),
            Answer::Later(response) => self.pending.push(Pending::Answer(asked, response)),
            Answer::Many(responses) => self.watch(asked, responses.map(v2::Response::V1)),
        }
    }

    /// The node stops: reads that wait are refused, watches end, and writes go on to their answers.
    fn stop(&mut self) {
        self.stopping = true;
        self.watches.drain().for_each(|(_, watch)| watch.abort());
        for pending in self.pending.take_all() {
            match pending {
                Pending::Answer(Asked { id, kind: Kind::Read, .. }, _)
                | Pending::AnswerV2(Asked { id, kind: Kind::Read, .. }, _) => {
                    self.refuse(id, Error::Stopping);
                }
                goes_on => self.pending.push(goes_on),
            }
        }
        for (asked, next) in std::mem::take(&mut self.after_turn) {
            self.take_answer(asked, Answer::AfterTurn(next));
        }
    }

    fn finish(&mut self, (asked, response, rest): Done) {
        self.give_v2(asked, &response);
        match (rest, response) {
            // It was refused, or cannot go on: that is its end, and the number may be another's from now on.
            (Some(_), v2::Response::V1(Response::Error(_)))
            | (None, v2::Response::V1(Response::WatchEnded)) => {
                self.watches.remove(&asked.id);
            }
            (Some(rest), _) => self.pending.push(Pending::Watch(asked, rest.into_future())),
            // Of a watch that has the same number it says nothing.
            (None, _) => {}
        }
    }

    /// Answers what was asked, and counts that.
    fn give(&mut self, Asked { id, kind, arrival }: Asked, response: &Response) {
        self.service.counters().answered(kind, arrival, response);
        response.encode(id, &mut self.out);
    }

    fn give_v2(&mut self, Asked { id, kind, arrival }: Asked, response: &v2::Response) {
        self.service.counters().ended(kind, arrival, response.error());
        response.encode(id, &mut self.out);
    }

    /// Answers what is not even asked, or no longer.
    fn refuse(&mut self, id: u64, error: Error) {
        self.service.counters().failed(&error);
        Response::Error(error).encode(id, &mut self.out);
    }
}

fn watch_in_use(id: u64) -> Error {
    Error::InvalidArgument(format!("watch id {id} is already in use on this connection"))
}

fn garbled(malformed: &Malformed) -> io::Error {
    debug!(%malformed, "malformed frame; closing the connection");
    io::Error::new(io::ErrorKind::InvalidData, malformed.to_string())
}

#[cfg(test)]
pub(crate) mod tests;
