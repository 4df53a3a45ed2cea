//! The fallback transport: reads and writes are frames on TCP, executed by a thread in the owner's process
//! (its *agent*).
//!
//! A pair of nodes has two connections. Each carries one side's frames and their responses, so one side's
//! bulk writes never delay the other's reads. Priorities on one connection could not reorder the kernel's
//! buffer.
//!
//! ```text
//!     this side                                            the peer
//!     initiator  -- out:   frames -->  <-- responses --    agent
//!     agent      -- agent: responses -->  <-- frames --    initiator
//! ```
//!
//! [`close`](crate::Link::close) revokes the peer's access: the owner's agent starts no further frame.

mod agent;
mod backlog;
pub(crate) mod multiplexed;
mod responses;
mod frame;
mod send;

use std::io::{self, Read as _, Write as _};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use headwater_security::Wire;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::sync::{Notify, oneshot};

use crate::closing::{Closing, Threads};
use crate::error::{CloseReason, LinkError};
use crate::export::{Export, Extent, RegionId};
use crate::read_deadline::ReadDeadline;
use crate::{Link, LinkStats, Post, Read, ReadMany, Transfer, TransferId, Transport, announce};
use backlog::Backlog;
use frame::Frame;
use responses::{PendingRead, PendingReads};

/// The maximum number of words being read on one link.
const READS_MAX: usize = 4096;

/// Opens a link over two connections: `out` for this side's operations on the peer's regions, and `agent` for
/// the peer's on ours. One side's `out` is the other's `agent`. Both must be past any handshake and have no
/// unread data.
///
/// Both sides call this. Each announces its exports, then waits up to `silence_max` for the other's.
///
/// Afterwards a peer that sends nothing, or accepts nothing, for `silence_max` is considered dead. Each side
/// must therefore write at least every quarter of that time.
///
/// Errors: socket errors, and [`InvalidData`](io::ErrorKind::InvalidData) wrapping a
/// [`Violation`](crate::Violation) if the peer's announcement is invalid. Panics if `exports` has more than
/// [`EXPORTS_MAX`](crate::EXPORTS_MAX) regions or a duplicate id.
pub fn link(
    out: impl Into<Wire>,
    agent: impl Into<Wire>,
    exports: Vec<Export>,
    silence_max: Duration,
) -> io::Result<Arc<dyn Link>> {
    let link = TcpLink::with_agent_thread(open(out.into(), agent.into(), exports, silence_max)?)?;
    link.ensure_receiver()?;
    Ok(Arc::new(link))
}

/// Like [`link`], but the thread that receives the results of reads starts at the first read, unless the caller has
/// called [`Link::take_receiver`].
pub fn link_on_demand(
    out: Wire,
    agent: Wire,
    exports: Vec<Export>,
    silence_max: Duration,
) -> io::Result<Arc<dyn Link>> {
    Ok(Arc::new(TcpLink::with_agent_thread(open(out, agent, exports, silence_max)?)?))
}

/// Configures the sockets as blocking ones, and exchanges the announcements.
fn open(out: Wire, agent: Wire, exports: Vec<Export>, silence_max: Duration) -> io::Result<Shared> {
    for socket in [out.socket(), agent.socket()] {
        socket.set_nonblocking(false)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(silence_max))?;
        socket.set_write_timeout(Some(silence_max))?;
        // Covers buffered data that stays unacknowledged after its send has returned. It is longer than the read and
        // write timeouts, which therefore expire first and give the more precise reason.
        SockRef::from(socket).set_tcp_user_timeout(Some(silence_max.saturating_mul(2)))?;
    }
    (&agent).write_all(bytemuck::cast_slice(&announce::encode(&exports)))?;
    let mut announced = [0; announce::WORDS];
    (&out).read_exact(bytemuck::cast_slice_mut(&mut announced))?;
    let peer = announce::decode(&announced)
        .map_err(|violation| io::Error::new(io::ErrorKind::InvalidData, violation))?;
    // `out` is silent while no read is in flight. The read timeout on `agent` detects a dead peer.
    out.socket().set_read_timeout(None)?;

    let closing = Closing::new(Transport::Tcp, exports);
    Ok(Shared {
        out,
        agent,
        silence_max,
        peer,
        closing,
        posting: Mutex::default(),
        backlog: None,
        reads: Mutex::default(),
        has_receiver: AtomicBool::new(false),
        read_deadline: Mutex::default(),
        read_deadline_extended: Notify::new(),
        sends: AtomicU64::new(0),
        staged_bytes: AtomicU64::new(0),
    })
}

/// The threads hold only [`Shared`], so dropping the last handle can close the link and join them.
struct TcpLink {
    shared: Arc<Shared>,
    threads: Mutex<Threads>,
}

impl TcpLink {
    fn new(shared: Shared) -> TcpLink {
        TcpLink { shared: Arc::new(shared), threads: Mutex::default() }
    }

    fn with_agent_thread(shared: Shared) -> io::Result<TcpLink> {
        let link = TcpLink::new(shared);
        link.spawn("rdma-agent", agent::run)?;
        Ok(link)
    }

    fn spawn(&self, name: &str, body: fn(&Shared) -> CloseReason) -> io::Result<()> {
        let shared = self.shared.clone();
        self.threads.lock().spawn(name, move || drop(shared.close(body(&shared))))
    }

    fn ensure_receiver(&self) -> io::Result<()> {
        if self.shared.has_receiver.swap(true, Ordering::SeqCst) {
            Ok(())
        } else {
            self.spawn("rdma-answers", responses::run)
        }
    }

    fn send_read(&self, region: RegionId, words: &[usize], read: PendingRead) -> Result<(), LinkError> {
        // A multiplexed link has no threads, so nothing would receive the response.
        if self.shared.backlog.is_some() && !self.shared.has_receiver.load(Ordering::Relaxed) {
            return Err(LinkError::NoSuchRegion { region });
        }
        self.ensure_receiver().map_err(|error| self.shared.close(CloseReason::Io(Arc::new(error))))?;
        self.shared.send_read(region, words, read)
    }
}

impl Drop for TcpLink {
    fn drop(&mut self) {
        // Unblocks the threads, which dropping `threads` then joins.
        self.shared.close(CloseReason::Here);
    }
}

/// State shared by the link and its threads.
///
/// - `posting` serializes sends on `out`, and holds the frames being encoded. Its holder either sends whole frames and
///   leaves it empty, or leaves the link closed.
/// - `reads` holds the reads in flight, oldest first. The agent responds in order, so a response belongs to the first.
///   A read is added under `posting`, so the order is that of the frames. Lock `posting` before `reads`.
/// - `backlog` is `Some` if and only if the sockets are non-blocking. While it holds any bytes, later ones go behind them.
///   Lock `posting` before it.
struct Shared {
    out: Wire,
    agent: Wire,
    silence_max: Duration,
    peer: Vec<Extent>,
    closing: Closing,
    posting: Mutex<Vec<u64>>,
    backlog: Option<Mutex<Backlog>>,
    reads: Mutex<PendingReads>,
    /// Whether a thread or a task receives the results of reads.
    has_receiver: AtomicBool,
    read_deadline: Mutex<ReadDeadline>,
    read_deadline_extended: Notify,
    /// For [`LinkStats`].
    sends: AtomicU64,
    staged_bytes: AtomicU64,
}

impl Shared {
    /// Closes the link, unblocks calls on its sockets, and fails the reads in flight. Idempotent.
    fn close(&self, why: CloseReason) -> LinkError {
        let error = self.closing.close(why);
        for wire in [&self.out, &self.agent] {
            // An error means that the socket is already disconnected.
            let _ = wire.shutdown();
        }
        let reads = std::mem::take(&mut *self.reads.lock());
        reads.fail(&error);
        error
    }

    fn region(&self, id: RegionId) -> Result<&Extent, LinkError> {
        self.peer.iter().find(|extent| extent.id == id).ok_or(LinkError::NoSuchRegion { region: id })
    }

    /// Sends reads of one or more words in one call.
    fn send_read(&self, region: RegionId, words: &[usize], read: PendingRead) -> Result<(), LinkError> {
        self.closing.check()?;
        let extent = self.region(region)?;
        words.iter().try_for_each(|word| extent.allows_read(*word))?;
        let mut frames = self.posting.lock();
        {
            let mut reads = self.reads.lock();
            // `close` marks the link closed, then drains `reads` under this lock. So either this check fails, or
            // `close` finds the read and fails it.
            self.closing.check()?;
            reads.push(words.len(), read)?;
        }
        frames.extend(words.iter().flat_map(|&word| Frame::Read { region, word }.encode()));
        self.send(&mut frames, &[])
    }
}

impl Link for TcpLink {
    fn transport(&self) -> Transport {
        Transport::Tcp
    }

    fn write(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<(), LinkError> {
        self.post(&[Post::Write { region, at_word, words }])
    }

    fn ring(&self, region: RegionId) -> Result<(), LinkError> {
        self.post(&[Post::Ring { region }])
    }

    fn post(&self, posts: &[Post<'_>]) -> Result<(), LinkError> {
        self.shared.check(posts)?;
        self.shared.send_posts(&mut self.shared.posting.lock(), posts.iter().copied())
    }

    fn transfer(
        &self,
        transfer: Transfer<'_>,
        then: &[Post<'_>],
        buffer: &mut Vec<u64>,
    ) -> Result<TransferId, LinkError> {
        self.shared.check(then)?;
        self.shared.region(transfer.region)?.allows_write(transfer.at_word, transfer.source.words())?;
        self.shared.send_transfer(transfer, then, buffer).map(|()| TransferId::default())
    }

    fn flush(&self) -> Result<bool, LinkError> {
        self.shared.flush()
    }

    fn limit_unsent_bytes(&self, bytes: u32) {
        // Without the limit, the link still works.
        let _ = SockRef::from(self.shared.out.socket()).set_tcp_notsent_lowat(bytes);
    }

    fn stats(&self) -> LinkStats {
        LinkStats {
            sends: self.shared.sends.load(Ordering::Relaxed),
            inline_writes: 0,
            staged_bytes: self.shared.staged_bytes.load(Ordering::Relaxed),
        }
    }

    fn write_now(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<bool, LinkError> {
        self.shared.closing.check()?;
        self.shared.region(region)?.allows_write(at_word, words.len())?;
        // Any send may block on a full socket buffer.
        Ok(false)
    }

    fn read(&self, region: RegionId, word: usize) -> Read {
        let (sender, receiver) = oneshot::channel();
        match self.send_read(region, &[word], PendingRead::One(sender)) {
            Ok(()) => Read::waiting(receiver),
            Err(e) => Read::ready(Err(e)),
        }
    }

    fn read_many(&self, region: RegionId, words: &[usize]) -> ReadMany {
        if words.is_empty() {
            return ReadMany::separate(Vec::new());
        }
        let (sender, receiver) = oneshot::channel();
        match self.send_read(region, words, PendingRead::Many(sender)) {
            Ok(()) => ReadMany::batched(receiver),
            Err(e) => ReadMany::separate(vec![Read::ready(Err(e))]),
        }
    }

    fn take_receiver(&self) -> Option<Pin<Box<dyn Future<Output = LinkError> + Send + '_>>> {
        if self.shared.has_receiver.swap(true, Ordering::SeqCst) {
            return None;
        }
        Some(Box::pin(async { self.shared.close(responses::run_as_task(&self.shared).await) }))
    }

    fn allow_reads_until(&self, deadline_us: u64) {
        assert!(self.shared.backlog.is_some(), "only a multiplexed link can hold responses back");
        if self.shared.read_deadline.lock().extend(deadline_us) {
            self.shared.read_deadline_extended.notify_one();
        }
    }

    fn closed(&self) -> bool {
        self.shared.closing.closed()
    }

    fn close(&self) {
        self.shared.close(CloseReason::Here);
    }
}
