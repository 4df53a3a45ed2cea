//! A client session: one task that serves many concurrent requests on one connection.
//!
//! One `select` loop reads, executes and responds, with a bounded send buffer. An RPC framework would hide
//! the arrival time that strong reads need (R1), and would queue requests that W6 requires to be rejected.

mod deferred;
mod head_run;
mod in_flight;
mod input;
mod lane;
mod output;
mod requests;
mod stop_signal;
mod write_queue;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{AbortHandle, FutureExt};
use futures_util::stream::StreamExt;
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_security::Stream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::memory::{BufferCharge, Memory, SocketMeter};
use crate::request::gated::Gated;
use crate::request::view::Syncs;
use crate::{Forward, Gate, Handled, Service, Stop, pace};
use deferred::Deferred;
use in_flight::InFlight;
use input::Input;
pub(crate) use lane::Lane;
use output::Output;
use requests::{Pending, Started};
use stop_signal::StopSignal;
use write_queue::WriteQueue;

/// The limit on one connection's requests in flight, excluding watches. Further requests stay in the socket.
const IN_FLIGHT_MAX: usize = 4096;
/// How long a client may read nothing of its responses, or send nothing of a large request.
const STALL_MAX: Duration = Duration::from_secs(60);
/// At shutdown, a session rejects requests until none has arrived for this long. Closing the connection over unread
/// requests would leave their outcomes unknown, and could discard responses in transit.
const QUIET: Duration = Duration::from_millis(50);
/// The shutdown grace period, from the last response to a request in flight.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);
/// The lowest limit on a request's size, whatever `entry_bytes_max` is. A control command with a member list must fit.
const REQUEST_BYTES_MIN: usize = 64 << 10;

/// What a session needs to know of its node.
pub(crate) struct Limits {
    pub(crate) frame_bytes_max: usize,
    pub(crate) deadline: Duration,
    pub(crate) memory: Memory,
    pub(crate) forwarder: Option<Arc<dyn Forward>>,
}

impl Limits {
    /// The role enforces `entry_bytes_max`. Here it bounds the frames that are buffered.
    pub(crate) fn new(entry_bytes_max: usize, deadline: Duration) -> Limits {
        let frame_bytes_max = (entry_bytes_max.max(REQUEST_BYTES_MIN) + 4096).min(FRAME_BYTES_MAX);
        Limits { frame_bytes_max, deadline, memory: Memory::default(), forwarder: None }
    }

    fn deadline(&self, arrival: Instant, deadline_ms: u32) -> Instant {
        arrival + if deadline_ms == 0 { self.deadline } else { Duration::from_millis(deadline_ms.into()) }
    }
}

pub(crate) struct Session<S> {
    lane: Lane,
    gate: Gate,
    service: Gated<S>,
    limits: Arc<Limits>,
    input: Input,
    output: Output,
    /// Requests that await a reply. Invariant: it has one [`Pending::Watch`] for each entry of `watches`.
    pending: InFlight<Pending>,
    deferred: Deferred,
    writes: WriteQueue,
    watches: HashMap<u64, AbortHandle>,
    syncs: Syncs,
    /// At most one [`Handled::Preparing`] request; later ones wait for it. It has its own task, so that it makes
    /// progress, and releases its locks, while the session awaits something else.
    preparing: JoinSet<(Started, Handled)>,
    /// The memory of `pending`, which `pending_charge` covers unless it is small.
    pending_bytes: usize,
    pending_charge: BufferCharge,
    /// The requests in flight are at their limit and make no progress. Further ones are read and rejected, so that
    /// the session notices when its client leaves.
    is_shedding: bool,
    /// The node is stopping, so further requests are rejected.
    stopping: bool,
}

impl<S: Service> Session<S> {
    pub(crate) fn new(gate: Gate, service: Arc<S>, limits: Arc<Limits>) -> Session<S> {
        let account = gate.account();
        Session {
            lane: Lane::Data,
            service: Gated::new(service),
            limits,
            input: Input::new(account),
            output: Output::new(account),
            pending: InFlight::default(),
            deferred: Deferred::default(),
            writes: WriteQueue::new(account),
            watches: HashMap::new(),
            syncs: Syncs::default(),
            preparing: JoinSet::new(),
            pending_bytes: 0,
            pending_charge: account.charge(),
            gate,
            is_shedding: false,
            stopping: false,
        }
    }

    /// Serves the client until it leaves or misbehaves, the node stops, or the session [pauses](Session::is_paused).
    pub(crate) async fn run(
        &mut self,
        stream: &mut Stream<TcpStream>,
        lane: Lane,
        stop: &Stop,
    ) -> io::Result<()> {
        self.lane = lane;
        match stream {
            Stream::Plain(stream) => {
                let mut meter = SocketMeter::new(stream, false, self.gate.account());
                let (reader, writer) = stream.split();
                self.serve(reader, writer, Some(&mut meter), false, stop.clone()).await
            }
            Stream::Encrypted(stream) => {
                let mut meter = SocketMeter::new(stream.get_ref().0, true, self.gate.account());
                let (reader, writer) = tokio::io::split(stream);
                self.serve(reader, writer, Some(&mut meter), true, stop.clone()).await
            }
        }
    }

    /// Whether the next request belongs to another lane. [`Session::run`] resumes with it.
    pub(crate) fn is_paused(&self) -> bool {
        self.input.has_put_back()
    }

    /// `buffers` means that the writer, such as a TLS stream, may hold data until it is flushed.
    async fn serve(
        &mut self,
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
        mut meter: Option<&mut SocketMeter>,
        buffers: bool,
        stop: Stop,
    ) -> io::Result<()> {
        // A session that resumes may have unflushed responses, or be stopping already.
        let mut needs_flush = buffers;
        let mut stall_max = if self.stopping { SHUTDOWN_GRACE } else { STALL_MAX };
        let mut stall_at = Instant::now() + stall_max;
        let (mut quiet_at, mut close_at) = (Instant::now() + QUIET, Instant::now() + SHUTDOWN_GRACE);
        let mut was_busy = false;
        let account = self.gate.account().clone();
        let mut stopped = StopSignal::new(&stop, &account);

        loop {
            let taken = self.take().await;
            // `settle` must not block on a WAL flush while a response is waiting to be sent.
            let mut unsent = !self.output.is_empty() || needs_flush;
            // Only the data lane executes writes. The others run on the listener thread, which must not flush (C2).
            if self.lane == Lane::Data {
                self.service.settle(self.pending.len() + self.writes.len() <= 1 && !unsent);
            }
            let has_more = taken?;
            if self.is_paused() {
                return Ok(());
            }
            let holds_memory = self.input.is_large() || self.output.is_large() || self.in_flight() > 1;
            if has_more || holds_memory {
                pace().await;
            } else if self.awaits_only_its_client() {
                // Most clients wait for each response. Sending it and reading the next request then needs no timer,
                // and no further iteration.
                let mut has_written = false;
                while unsent && let Some(written) = self.output.write_some(&mut writer).now_or_never() {
                    needs_flush = wrote(written?, &mut meter) && buffers;
                    unsent = !self.output.is_empty() || needs_flush;
                    has_written = true;
                }
                if !unsent && !has_backlog(&meter) {
                    tokio::select! {
                        biased;
                        () = &mut stopped => {}
                        read = self.input.read_some(&mut reader) => {
                            if read? == 0 {
                                return Ok(());
                            }
                            stall_at = self.input.arrival() + stall_max;
                            continue;
                        }
                    }
                } else if has_written {
                    stall_at = Instant::now() + stall_max;
                }
            }
            // The grace period restarts while requests are in flight, and once more after the last one has ended, so
            // that its response can still be sent.
            if self.stopping && (std::mem::replace(&mut was_busy, !self.is_idle()) || was_busy) {
                close_at = Instant::now() + SHUTDOWN_GRACE;
            } else if self.stopping && Instant::now() >= close_at {
                // Checked here, because a client can keep the socket ready forever.
                return Err(timed_out("the shutdown grace period expired"));
            }
            let (room, takes) = (self.output.has_room(), self.takes_requests());
            let (is_partial, arrival) = (self.input.is_large(), self.input.arrival());
            // Do not shed a session while it prepares a request: the node causes that delay, not the client.
            let is_sheddable = (holds_memory || !self.watches.is_empty()) && self.preparing.is_empty();
            let is_served = self.is_idle() && !unsent;
            let has_backlog = has_backlog(&meter);
            tokio::select! {
                biased;
                // First, because the other branches may always be ready.
                () = unless_expired(&mut stopped, self.lane.expiry(arrival)), if !self.stopping => {
                    self.stop();
                    quiet_at = Instant::now() + QUIET;
                    close_at = Instant::now() + SHUTDOWN_GRACE;
                    stall_max = SHUTDOWN_GRACE;
                    stall_at = stall_at.min(close_at);
                }
                written = self.output.write_some(&mut writer), if unsent => {
                    needs_flush = wrote(written?, &mut meter) && buffers;
                    let now = Instant::now();
                    quiet_at = now + QUIET;
                    stall_at = now + stall_max;
                    continue;
                }
                () = self.deferred.fetched(), if self.deferred.is_waiting() => {}
                // At shutdown, ignore the output limit: reads and watches are cancelled, and other replies are small.
                Some(done) = self.pending.next(), if room || self.stopping => self.finish_ready(done).await,
                Some(prepared) = self.preparing.join_next(), if !self.preparing.is_empty() => {
                    let (started, handled) = prepared?;
                    self.track(started, handled).await;
                }
                () = std::future::ready(()), if has_more => {}
                read = self.input.read_some(&mut reader), if takes => {
                    if read? == 0 {
                        return Ok(());
                    }
                    quiet_at = self.input.arrival() + QUIET;
                }
                () = until(arrival + STALL_MAX), if is_partial && takes => {
                    return Err(timed_out("the client stalled within a large request"));
                }
                // Shed load if the session is still saturated when requests with the default deadline have expired.
                () = async { until(Instant::now() + self.limits.deadline + QUIET).await }, if room && !takes && self.is_saturated() => {
                    self.is_shedding = true;
                }
                () = until(quiet_at), if self.stopping && is_served => return writer.shutdown().await,
                () = until(stall_at), if unsent => {
                    return Err(timed_out(&format!("the client read no response for {} s", stall_max.as_secs())));
                }
                Some(error) = async { Some(meter.as_mut()?.stalled().await) }, if has_backlog => return Err(error),
                error = self.gate.account().until_shed(unsent), if is_sheddable => {
                    if !self.handle_shedding(&error) {
                        let _ = self.output.write_some(&mut writer).now_or_never();
                        return Err(io::Error::other(error));
                    }
                }
            }
            if !unsent {
                stall_at = Instant::now() + stall_max;
            }
        }
    }

    fn in_flight(&self) -> usize {
        self.pending.len() + self.deferred.len() + self.writes.len()
    }

    fn is_idle(&self) -> bool {
        self.in_flight() == 0 && self.preparing.is_empty()
    }

    /// Whether every request that has arrived has its response queued, and the session has no time limit.
    fn awaits_only_its_client(&self) -> bool {
        self.is_idle() && self.output.has_room() && self.lane == Lane::Data && !self.stopping
    }

    fn is_saturated(&self) -> bool {
        self.in_flight() - self.watches.len() >= IN_FLIGHT_MAX
    }

    fn takes_requests(&self) -> bool {
        self.output.has_room() && self.preparing.is_empty() && (self.is_shedding || !self.is_saturated())
    }
}

/// Meters a write. Returns false if it was a flush, which writes no new bytes.
#[inline]
fn wrote(bytes: usize, meter: &mut Option<&mut SocketMeter>) -> bool {
    if let Some(meter) = meter {
        meter.wrote(bytes);
    }
    bytes > 0
}

#[inline]
fn has_backlog(meter: &Option<&mut SocketMeter>) -> bool {
    meter.as_ref().is_some_and(|meter| meter.has_backlog())
}

/// Like `sleep_until`, but it costs nothing unless it is polled.
async fn until(at: Instant) {
    tokio::time::sleep_until(at.into()).await;
}

/// Waits for `event`, but not past `expiry`.
async fn unless_expired(event: impl Future, expiry: Option<Instant>) {
    match expiry {
        None => drop(event.await),
        Some(at) => drop(tokio::time::timeout_at(at.into(), event).await),
    }
}

fn timed_out(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, why)
}

#[cfg(test)]
pub(crate) mod tests;
