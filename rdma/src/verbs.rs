//! The RDMA transport (InfiniBand, RoCE, soft-RoCE, some iWARP): the NICs execute reads and writes without the
//! owner's CPU.
//!
//! A pair of nodes has one reliable connected (RC) queue pair, created by rdma_cm in its own protection
//! domain. They exchange their regions' addresses over a TCP connection, which then stays open only to detect
//! that the peer's process is gone. Each link has one thread, which sleeps until a doorbell arrives, an
//! awaited request completes, or the link closes. An embedded replica adds read-only queue pairs for
//! [direct reads](Link::read_directly).
//!
//! rdma_cm resolves the device and the path from an IP address; exchanging queue pair numbers directly would
//! mean choosing GIDs, MTU and path. Its private data is short and unauthenticated, so it carries no keys.
//!
//! # Order
//!
//! - RC delivers a queue pair's requests exactly once. No region enables relaxed ordering, so most NICs place the
//!   bytes of one WRITE before those of the next. With adaptive routing, ConnectX-5 and later place packets as they
//!   arrive, and their firmware can force relaxed PCIe ordering. Replication allows for both (S1).
//! - There is no order within one WRITE, and only aligned 8-byte words are atomic.
//! - A doorbell is a WRITE WITH IMMEDIATE. Its receive completion is the one that the specification requires,
//!   so an owner that it wakes is guaranteed to see all earlier writes.
//! - The owner loads with [`Acquire`](std::sync::atomic::Ordering::Acquire), so earlier data is not read
//!   ahead of the word that announces it. On the supported machines, a NIC is coherent with the CPU caches
//!   and reads an aligned word atomically. A READ therefore sees any sequentially consistent store that
//!   preceded its posting.
//!
//! # Closing
//!
//! [`close`](crate::Link::close) moves the queue pair to the error state, and returns only when it executes
//! nothing more. After that no write from the peer lands, however late the peer resumes (E3). Dropping the
//! link destroys the queue pair.
//!
//! A new key for the same memory would be no fence, because a key has only 32 bits. Some NICs cannot change
//! the access flags of a live queue pair. With those, a link closes at its [read deadline](Link::allow_reads_until).
//!
//! A failed host or network is detected when a posted request is not acknowledged within the link timeout
//! ([`Timeouts`]), so each side must write regularly. A stopped peer is not detected, because its memory stays
//! readable and writable; the caller must monitor what it writes.

mod device_info;
mod cache;
mod cm;
mod device;
mod direct;
mod discover;
mod establish;
mod endpoint;
mod events;
mod fingerprint;
mod fork;
mod handshake;
mod inventory;
mod memlock;
mod path;
mod post;
mod queue;
mod queue_pair;
mod read;
mod read_access;
mod timeouts;
mod watch;

use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use headwater_security::Wire;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::closing::{Closing, Threads};
use crate::error::{CloseReason, LinkError};
use crate::export::{EXPORTS_MAX, Export, RegionId};
use crate::{Link, LinkStats, Post, Progress, Read, Region, Transfer, TransferId, Transport};
pub use cache::inventory;
use cm::{Id, ReadDepth};
pub use device::{devices, protect_from_forks};
pub use device_info::{Device, Gid, GidKind, Port, Unavailable};
use direct::DirectReads;
pub use discover::{address_of, discover};
use endpoint::Endpoint;
use establish::private_data;
pub use establish::{Listener, Request, Route, TOKEN_BYTES, bind_listener, resolve_route, route_with_tos};
pub use fork::why_unusable_here;
use handshake::{Flags, Remote};
pub use inventory::{Address, Inventory, mtu_of};
use queue::{Queue, Receives};
use queue_pair::{CompletionChannel, Registration};
pub(crate) use read::ReadInFlight;
use read_access::ReadAccess;
pub use timeouts::Timeouts;

/// How long a writer busy-polls a full send queue before it sleeps.
const SPIN: Duration = Duration::from_micros(50);

/// With busy polling, the longest wait for one read or lock. The thread may be an executor's, with other tasks.
const BUSY_WAIT_MAX: Duration = Duration::from_millis(10);

/// Which side of a connection this is.
pub enum Side {
    /// The initiator, with the token that it presents.
    Connecting(Route, [u8; TOKEN_BYTES]),
    /// The listener's side.
    Accepting(Request),
}

/// Opens a link: connects the queue pairs, and exchanges the addresses of the `exports` over `stream`, a TCP
/// connection that must be past any handshake and have no unread data. Keeps the stream to detect that the
/// peer is gone.
///
/// Both sides call this, one with a [`Route`] and the other with the resulting [`Request`]. Both succeed or
/// both fail, unless the peer dies at the last moment. Takes at most `timeout`.
///
/// Raises the process's soft limit on locked memory to the hard one.
///
/// The link timeout derives from `lease` and the device, and is 600 ms for a zero `lease`; see [`Timeouts`].
///
/// Errors: [`LinkError::Io`], [`LinkError::Locked`], [`LinkError::Refused`], [`LinkError::Closed`] (the peer
/// disconnected). Panics if `exports` has more than [`EXPORTS_MAX`] regions or a
/// duplicate id.
pub fn link_with_lease(
    side: Side,
    stream: impl Into<Wire>,
    exports: Vec<Export>,
    timeout: Duration,
    lease: Duration,
) -> Result<Arc<dyn Link>, LinkError> {
    Ok(Arc::new(open(side, stream.into(), exports, Instant::now() + timeout, lease)?))
}

fn open(
    side: Side,
    stream: Wire,
    exports: Vec<Export>,
    deadline: Instant,
    lease: Duration,
) -> Result<VerbsLink, LinkError> {
    fork::claim().map_err(LinkError::io("use RDMA"))?;
    let socket = stream.socket();
    socket.set_nonblocking(false).map_err(LinkError::io("configure the socket"))?;
    let is_accepting = matches!(side, Side::Accepting(_));
    let is_embedded = matches!(&side, Side::Connecting(route, _) if route.is_embedded);
    if !is_embedded {
        let (Side::Connecting(Route { id, .. }, _) | Side::Accepting(Request { id, .. })) = &side;
        events::monitor(id);
    }
    let endpoint = match side {
        Side::Connecting(Route { id, .. }, token) => {
            let endpoint = Endpoint::new(id, &exports, lease)?;
            let depth = endpoint.limits.reads;
            endpoint
                .id
                .connect(&private_data(token), depth)
                .map_err(LinkError::io("request an RDMA connection"))?;
            endpoint
        }
        Side::Accepting(Request { id, depth: proposed, .. }) => {
            let endpoint = Endpoint::new(id, &exports, lease)?;
            let depth = endpoint.limits.reads;
            let depth =
                ReadDepth { theirs: proposed.theirs.min(depth.theirs), ours: proposed.ours.min(depth.ours) };
            endpoint.id.accept(depth).map_err(LinkError::io("accept the RDMA connection"))?;
            endpoint
        }
    };
    // An iWARP queue pair is one TCP connection, which only rdma_cm can open, so it has no siblings.
    let agrees = (is_accepting || is_embedded) && exports.len() < EXPORTS_MAX && !endpoint.is_iwarp;
    // Neither side may post before the other's queue pair is ready. The acceptor's is ready before its reply leaves.
    // The initiator's last packet says the same of its own, but a lost one is repeated only after seconds, so the
    // initiator also says it on the stream.
    let established = || establish::established(&endpoint.id, socket.as_fd(), deadline);
    if !is_accepting {
        established()?;
    }
    let ours = Flags { direct_reads: agrees, is_established: !is_accepting };
    handshake::send_exports(&stream, &exports, &endpoint.registered, ours, deadline)?;
    let (peer, theirs) = handshake::receive_exports(&stream, deadline)?;
    if is_accepting && !theirs.is_established {
        established()?;
    }
    let direct = if !agrees || !theirs.direct_reads {
        DirectReads::default()
    } else if is_accepting {
        DirectReads::accept(&endpoint, &stream, deadline)?
    } else {
        // A reading thread occupies a CPU. The other half is for threads that are preempted during a read.
        let readers = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        DirectReads::connect(&endpoint, readers, &stream, deadline)?
    };
    if is_embedded && direct.readers() == 0 {
        tracing::info!("no RDMA queue pairs for direct reads; strong reads share fetches");
    }
    socket
        .set_write_timeout(None)
        .and_then(|()| socket.set_nonblocking(true))
        .map_err(LinkError::io("configure the socket"))?;

    let read_access = ReadAccess::new().map_err(LinkError::io("create a timer"))?;
    let Endpoint { id, channel, registered, parts, .. } = endpoint;
    let receives = parts.receives.clone();
    let queue = Queue::new(parts).map_err(LinkError::io("query the queue pair"))?;
    let closing = Closing::new(Transport::Verbs, exports);
    let shared = Arc::new(Shared {
        queue: Mutex::new(queue),
        capacity: Condvar::new(),
        direct,
        read_access,
        receives,
        is_polled: AtomicBool::new(false),
        busy_poll_us: AtomicU64::new(0),
        closing,
        peer,
        stream,
        channel,
        id,
        _registered: registered,
    });
    let mut link = VerbsLink { shared, threads: Threads::default() };
    let shared = link.shared.clone();
    link.threads
        .spawn("rdma-verbs", move || {
            shared.close(shared.watch());
        })
        .map_err(LinkError::io("start a thread"))?;
    Ok(link)
}

/// The thread holds only [`Shared`], so dropping the last handle can close the link and join it.
struct VerbsLink {
    shared: Arc<Shared>,
    threads: Threads,
}

impl Drop for VerbsLink {
    fn drop(&mut self) {
        // Unblocks the thread, which dropping `threads` then joins.
        self.shared.close(CloseReason::Here);
    }
}

/// State shared by the link, its thread and the reads in flight.
struct Shared {
    queue: Mutex<Queue>,
    /// Notified when [`Queue::has_capacity`] may have become true, or the link has closed.
    capacity: Condvar,
    direct: DirectReads,
    read_access: ReadAccess,
    receives: Arc<Receives>,
    /// Whether a thread polls for doorbells, so that they need not wake the link's.
    is_polled: AtomicBool,
    /// See [`Link::set_busy_poll`].
    busy_poll_us: AtomicU64,
    closing: Closing,
    peer: Vec<Remote>,
    stream: Wire,
    channel: Arc<CompletionChannel>,
    id: Arc<Id>,
    _registered: Vec<Registration>,
}

impl Shared {
    /// Runs `body` under the queue's lock, and closes the link if it fails. Delivers the results of completed reads
    /// after unlocking, because a waker may drop the link's last handle, which takes the lock.
    fn with_queue<R>(&self, body: impl FnOnce(&mut Queue) -> Result<R, CloseReason>) -> Result<R, LinkError> {
        self.with_locked_queue(body, self.queue.try_lock().unwrap_or_else(|| self.lock_contended()))
    }

    #[cold]
    fn lock_contended(&self) -> MutexGuard<'_, Queue> {
        let (start, limit) = (Instant::now(), self.busy_poll());
        while start.elapsed() < limit {
            if let Some(queue) = self.queue.try_lock() {
                return queue;
            }
        }
        self.queue.lock()
    }

    fn busy_poll(&self) -> Duration {
        Duration::from_micros(self.busy_poll_us.load(Ordering::Relaxed))
    }

    fn with_locked_queue<R>(
        &self,
        body: impl FnOnce(&mut Queue) -> Result<R, CloseReason>,
        mut queue: MutexGuard<'_, Queue>,
    ) -> Result<R, LinkError> {
        self.closing.check()?;
        let result = body(&mut queue);
        let completed_reads = std::mem::take(&mut queue.completed_reads);
        if queue.sleepers > 0 && queue.has_capacity() {
            self.capacity.notify_all();
        }
        let result = match result {
            Ok(value) => {
                drop(queue);
                Ok(value)
            }
            // Without releasing the lock: a failed request is followed by flush errors, and another thread that
            // polled those would close the link with them as the cause.
            Err(why) => Err(self.close_locked(why, queue)),
        };
        for (sender, value) in completed_reads {
            // The caller may have dropped its future.
            let _ = sender.send(Ok(value));
        }
        result
    }

    /// Waits until the queue has capacity for a write. Another thread may use it up before the caller does.
    fn wait_for_capacity(&self) -> Result<(), LinkError> {
        let start = Instant::now();
        while start.elapsed() < SPIN {
            let capacity = self.with_queue(|queue| {
                queue.progress()?;
                Ok(queue.has_capacity())
            })?;
            if capacity {
                return Ok(());
            }
            std::hint::spin_loop();
        }
        // Each send completion now wakes the link's thread, which notifies `capacity`. `sleepers` must be raised before
        // the lock is released: `Queue::arm_sends` disables send events when it finds no waiter.
        self.with_queue(|queue| {
            queue.sleepers += 1;
            queue.enable_send_events()?;
            queue.progress()
        })?;
        let mut queue = self.queue.lock();
        let full = |queue: &mut Queue| !queue.has_capacity() && !self.closing.closed();
        let interval = queue.overdue_after;
        while self.capacity.wait_while_for(&mut queue, full, interval).timed_out() {
            // An unresponsive peer may cause no event, so this thread checks for overdue requests itself.
            self.with_locked_queue(Queue::progress, queue)?;
            queue = self.queue.lock();
        }
        queue.sleepers -= 1;
        drop(queue);
        self.closing.check()
    }

    /// Revokes the peer's access, then marks the link closed, then fails the waiting writes and reads. Idempotent.
    fn close(&self, why: CloseReason) -> LinkError {
        self.close_locked(why, self.queue.lock())
    }

    fn close_locked(&self, why: CloseReason, mut queue: MutexGuard<'_, Queue>) -> LinkError {
        if !self.closing.closed() {
            self.direct.revoke();
        }
        let mut error = None;
        let unfinished = queue.close(|| error = Some(self.closing.close(why)));
        drop(queue);
        let error = error.unwrap_or(LinkError::Closed { why: CloseReason::Here });
        self.capacity.notify_all();
        self.id.disconnect();
        // Unblocks `watch` on both sides. An error means that the peer has already disconnected.
        let _ = self.stream.shutdown();
        for sender in unfinished {
            let _ = sender.send(Err(error.clone()));
        }
        error
    }

    /// The peer's region `id`, with its index in the peer's announcement. Fails if the link is closed.
    fn region(&self, id: RegionId) -> Result<(usize, &Remote), LinkError> {
        self.closing.check()?;
        let found = self.peer.iter().enumerate().find(|(_, remote)| remote.extent.id == id);
        found.ok_or(LinkError::NoSuchRegion { region: id })
    }
}

impl Link for VerbsLink {
    fn transport(&self) -> Transport {
        Transport::Verbs
    }

    fn write(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<(), LinkError> {
        self.post(&[Post::Write { region, at_word, words }])
    }

    fn ring(&self, region: RegionId) -> Result<(), LinkError> {
        self.post(&[Post::Ring { region }])
    }

    fn post(&self, posts: &[Post<'_>]) -> Result<(), LinkError> {
        self.shared.post(None, posts).map(drop)
    }

    fn transfer(
        &self,
        transfer: Transfer<'_>,
        then: &[Post<'_>],
        buffer: &mut Vec<u64>,
    ) -> Result<TransferId, LinkError> {
        self.shared.transfer(transfer, then, buffer)
    }

    fn is_complete(&self, transfer: TransferId) -> Result<bool, LinkError> {
        self.shared.with_queue(|queue| queue.is_complete(transfer))
    }

    fn register_source(&self, region: &Arc<Region>) -> Result<(), LinkError> {
        self.shared.register_source(region)
    }

    fn stats(&self) -> LinkStats {
        self.shared.queue.lock().stats()
    }

    fn write_now(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<bool, LinkError> {
        let (index, remote) = self.shared.region(region)?;
        remote.extent.allows_write(at_word, words.len())?;
        let Some(queue) = self.shared.queue.try_lock() else { return Ok(false) };
        let to = remote.start.plus(at_word);
        self.shared.with_locked_queue(|queue| queue.write_and_ring(to, words, index), queue)
    }

    fn read(&self, region: RegionId, word: usize) -> Read {
        let read = || {
            let (_, remote) = self.shared.region(region)?;
            remote.extent.allows_read(word)?;
            let (sender, receiver) = oneshot::channel();
            let is_accepted = self.shared.with_queue(|queue| queue.read(remote.start.plus(word), sender))?;
            if !is_accepted {
                return Err(LinkError::TooManyReads(queue::READS_MAX));
            }
            Ok(ReadInFlight::new(Arc::downgrade(&self.shared), receiver))
        };
        read().map_or_else(|error| Read::ready(Err(error)), |read| Read(Progress::Verbs(read)))
    }

    fn direct_readers(&self) -> usize {
        self.shared.direct.readers()
    }

    fn read_directly(&self, region: RegionId, word: usize) -> Option<u64> {
        let (_, remote) = self.shared.region(region).ok()?;
        remote.extent.allows_read(word).ok()?;
        self.shared.direct.read(remote.start.plus(word), read::SPIN_MAX.max(self.shared.busy_poll()))
    }

    fn set_busy_poll(&self, limit: Duration) {
        self.shared.busy_poll_us.store(limit.min(BUSY_WAIT_MAX).as_micros() as u64, Ordering::Relaxed);
    }

    fn poll_doorbells(&self) {
        // Not a plain store, which would take the cache line from the reading threads.
        if !self.shared.is_polled.load(Ordering::Relaxed) {
            self.shared.is_polled.store(true, Ordering::Relaxed);
        }
        if self.shared.receives.has_any() {
            self.shared.take_doorbells();
        }
    }

    fn stop_polling(&self) {
        self.shared.is_polled.store(false, Ordering::Relaxed);
        self.shared.take_doorbells();
    }

    fn allow_reads_until(&self, deadline_us: u64) {
        self.shared.allow_reads_until(deadline_us);
    }

    fn closed(&self) -> bool {
        self.shared.closing.closed()
    }

    fn close(&self) {
        self.shared.close(CloseReason::Here);
    }
}
