//! Links without threads of their own, for an owner with many peers. One task serves each, and no call blocks.

use std::io::{self, IoSlice, Read as _};
use std::os::fd::BorrowedFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_security::Wire;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until, timeout};

use super::agent::{Frames, received_bytes};
use super::backlog::Backlog;
use super::{READS_MAX, Shared, TcpLink, open};
use crate::error::{CloseReason, LinkError, Violation};
use crate::memory::watch;
use crate::{Export, Link};

/// After it has received more than this in one call, a link lets the others take a turn.
const TURN_BYTES: usize = 4096;
/// Linux's `TC_PRIO_INTERACTIVE`, the highest priority that needs no privilege.
const RESPONSE_PRIORITY: u32 = 6;
const BOTH_WAYS: Interest = Interest::READABLE.add(Interest::WRITABLE);

/// Like [`link`](super::link), but a task on `runtime` executes the peer's frames, and the link ends with that runtime.
///
/// What the socket does not accept at once is copied and kept. The caller must [flush](Link::flush) it before it posts
/// more, whenever a doorbell rings, and at least every quarter of `silence_max`.
///
/// The peer's readable regions count as absent until the caller has [taken the receiver](Link::take_receiver).
pub fn multiplexed_link(
    runtime: &Handle,
    out: Wire,
    agent: Wire,
    exports: Vec<Export>,
    silence_max: Duration,
) -> io::Result<Arc<dyn Link>> {
    let mut shared = open(out, agent, exports, silence_max)?;
    shared.out.socket().set_nonblocking(true)?;
    shared.agent.socket().set_nonblocking(true)?;
    // S8: responses overtake bulk writes in this host's network queue. Without the priority, the link still works.
    let _ = SockRef::from(shared.agent.socket()).set_priority(RESPONSE_PRIORITY);
    shared.backlog = Some(Mutex::default());
    let link = TcpLink::new(shared);
    let open = CloseOnDrop(link.shared.clone());
    runtime.spawn(async move {
        let why = serve(&open.0).await;
        open.0.close(why);
    });
    Ok(Arc::new(link))
}

/// Closes a link whose task is cancelled, because nothing would execute the peer's frames.
struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close(CloseReason::Here);
    }
}

/// Serves both connections until the link ends, and returns the reason.
async fn serve(shared: &Shared) -> CloseReason {
    let agent = match watch(shared.agent.socket(), BOTH_WAYS) {
        Ok(agent) => agent,
        Err(error) => return CloseReason::Io(Arc::new(error)),
    };
    let Err(why) = tokio::select! {
        biased;
        ended = execute_frames(shared, &agent) => ended,
        ended = watch_out(shared) => ended,
    };
    why
}

type Ended = Result<!, CloseReason>;

async fn execute_frames(shared: &Shared, socket: &AsyncFd<BorrowedFd<'_>>) -> Ended {
    let mut frames = Frames::new();
    let mut responses = Backlog::default();
    // The responses that wait for an extension of the read deadline. Frames still run meanwhile, because it may depend on them.
    let mut held: Vec<u64> = Vec::new();
    let allows_reads = || !shared.read_deadline.lock().has_passed();
    let mut heard_at = Instant::now();
    // The timer is moved only when it fires, and not for each frame.
    let mut timer = pin!(sleep_until(heard_at + shared.silence_max));
    loop {
        if !held.is_empty() && allows_reads() {
            respond(shared, socket, &mut responses, &std::mem::take(&mut held)).await?;
        }
        let ready = tokio::select! {
            biased;
            ready = socket.readable() => Some(ready.map_err(|_| CloseReason::Here)?),
            () = &mut timer => None,
            () = shared.read_deadline_extended.notified(), if !held.is_empty() => continue,
        };
        // The socket is read even after the timer, because this process may have been the one that was stopped.
        let unfilled = frames.unfilled();
        let room = unfilled.len();
        let bytes = match (&shared.agent).read(unfilled) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                match ready {
                    Some(mut ready) => ready.clear_ready(),
                    None if heard_at.elapsed() < shared.silence_max => {
                        timer.as_mut().reset(heard_at + shared.silence_max);
                    }
                    None => return Err(CloseReason::Silent(shared.silence_max)),
                }
                continue;
            }
            result => received_bytes(shared, result)?,
        };
        // A short read has emptied the socket. With TLS, further records may be buffered.
        if let Some(mut ready) = ready.filter(|_| (1..room).contains(&bytes))
            && shared.agent.plaintext_socket().is_some()
        {
            ready.clear_ready();
        }
        let words = frames.execute(shared, bytes)?;
        if !words.is_empty() {
            // Checked after the words were sampled, because this thread can stall in between.
            if held.is_empty() && allows_reads() {
                respond(shared, socket, &mut responses, words).await?;
            } else if held.len() + words.len() <= READS_MAX {
                held.extend_from_slice(words);
            } else {
                return Err(Violation::Access(Box::new(LinkError::TooManyReads(READS_MAX))).into());
            }
        }
        heard_at = Instant::now();
        if bytes > TURN_BYTES {
            tokio::task::yield_now().await;
        } else {
            tokio::task::consume_budget().await;
        }
    }
}

/// Sends `words`. Meanwhile no further frame is received, which bounds `backlog`.
async fn respond(
    shared: &Shared,
    socket: &AsyncFd<BorrowedFd<'_>>,
    backlog: &mut Backlog,
    words: &[u64],
) -> Result<(), CloseReason> {
    let failed = |error| CloseReason::of_io(error, CloseReason::Stuck(shared.silence_max));
    backlog.push(&shared.agent, &[IoSlice::new(bytemuck::cast_slice(words))]).map_err(failed)?;
    while !backlog.flush(shared.agent.socket(), shared.silence_max).map_err(failed)? {
        if let Ok(ready) = timeout(shared.silence_max, socket.writable()).await {
            ready.map_err(|_| CloseReason::Here)?.clear_ready();
        }
    }
    Ok(())
}

/// Rings the doorbells when `out` has room again, and detects its end.
async fn watch_out(shared: &Shared) -> Ended {
    let register =
        |interest| watch(shared.out.socket(), interest).map_err(|error| CloseReason::Io(Arc::new(error)));
    let mut interest = BOTH_WAYS;
    let mut socket = register(interest)?;
    loop {
        let mut ready = socket.ready(interest).await.map_err(|_| CloseReason::Here)?;
        let events = ready.ready();
        ready.clear_ready();
        if events.is_readable() && shared.has_receiver.load(Ordering::SeqCst) {
            // From now on, a response wakes only the receiver.
            drop(socket);
            interest = Interest::WRITABLE;
            socket = register(interest)?;
            continue;
        }
        // A closed socket stays ready, so this must end the link then.
        if events.is_readable() || events.is_write_closed() {
            match (&shared.out).read(&mut [0]) {
                Ok(0) => return Err(CloseReason::PeerGone),
                Ok(_) => return Err(Violation::Unasked.into()),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    // A timeout means that sent data was not acknowledged.
                    return Err(CloseReason::of_io(error, CloseReason::Stuck(2 * shared.silence_max)));
                }
                Err(_) if events.is_read_closed() || events.is_write_closed() => {
                    return Err(CloseReason::PeerGone);
                }
                Err(_) => {}
            }
        }
        // A sender may hold the lock for long, and may be about to keep bytes back.
        let is_idle = |backlog: &Mutex<Backlog>| backlog.try_lock().is_some_and(|backlog| backlog.is_empty());
        if !shared.backlog.as_ref().is_some_and(is_idle) {
            shared.closing.ring_exports();
        }
    }
}
