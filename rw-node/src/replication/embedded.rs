//! The attached embedded replicas.
//!
//! They have their own list, so that nothing they report, including their ids, reaches a commit condition, the quorum
//! lease or the member list (M1). Without read leases, a commit wakes at most two threads for all of them (M2).

use std::collections::VecDeque;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use headwater_protocol::regions::progress;
use headwater_protocol::status::{EmbeddedReplica, EmbeddedStatus, LeaseHolder};
use headwater_protocol::{History, Lsn};
use headwater_rdma::Region;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::replication::replicas::Replica;

/// Up to this many replicas are woken by the writing thread itself, like ROs.
const UNPACED_MAX: usize = 2;
/// With more, the mean time between rounds of wake-ups is at least this for each replica. Commits are then shipped in
/// larger batches, and the rate of wake-ups does not grow with the number of replicas.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(200);
/// How long the log is retained for a replica that has requested a copy, and has not attached.
const RETENTION: Duration = Duration::from_secs(600);
/// The stack of a thread that serves one replica.
pub(super) const STACK_BYTES: usize = 512 << 10;

#[derive(Default)]
pub(crate) struct Embedded {
    /// The setting `embedded_max`.
    pub(super) max: usize,
    /// The setting `embedded_read_leases`.
    pub(super) read_leases: bool,
    /// Each handshake and link holds a clone, so that they can be counted.
    pub(super) reservation: Arc<()>,
    /// Their progress regions. A commit must not hold a replica itself, because its last owner tears the link down (M2).
    progress: ArcSwap<Vec<Arc<Region>>>,
    inner: Mutex<Inner>,
    waker: OnceLock<Thread>,
}

#[derive(Default)]
struct Inner {
    attached: Arc<Vec<Arc<Replica>>>,
    /// The latest `max` requests for a copy of the state: the replica, the LSN to retain the log from, and the time.
    copies: VecDeque<(Uuid, Lsn, Instant)>,
    threads: Vec<JoinHandle<()>>,
    handshakes: Vec<Weak<TcpStream>>,
    is_closed: bool,
}

impl Embedded {
    pub(crate) fn new(max: usize, read_leases: bool) -> Embedded {
        Embedded { max, read_leases, ..Embedded::default() }
    }

    pub(super) fn attached(&self) -> Arc<Vec<Arc<Replica>>> {
        self.inner.lock().attached.clone()
    }

    pub(super) fn has_room_for(&self, node: Uuid) -> bool {
        others(&self.attached(), node) < self.max
    }

    /// Until the result is dropped, the end of the role shuts `socket` down. A stalled handshake would otherwise keep
    /// the role's state in memory, beside that of the next role.
    pub(super) fn track(&self, socket: &TcpStream) -> io::Result<Arc<TcpStream>> {
        let (socket, mut inner) = (Arc::new(socket.try_clone()?), self.inner.lock());
        if inner.is_closed {
            return Err(io::Error::other("this node is no longer the RW"));
        }
        inner.handshakes.retain(|other| other.strong_count() > 0);
        inner.handshakes.push(Arc::downgrade(&socket));
        Ok(socket)
    }

    /// Retains the log from `from` on for a replica that is receiving a copy, or ends that with `None`.
    pub(super) fn retain(&self, node: Uuid, from: Option<Lsn>) {
        let copies = &mut self.inner.lock().copies;
        copies.retain(|(other, ..)| *other != node);
        if let Some(from) = from {
            copies.push_front((node, from, Instant::now()));
            copies.truncate(self.max);
        }
    }

    /// The oldest LSN that a replica needs. The caller bounds the retained log by `log_keep_bytes`.
    pub(super) fn needed_from(&self) -> Option<Lsn> {
        let inner = self.inner.lock();
        let copies =
            inner.copies.iter().filter(|(.., at)| at.elapsed() < RETENTION).map(|(_, from, _)| *from);
        inner.attached.iter().map(|replica| Lsn::new(replica.word(progress::RECEIVED))).chain(copies).min()
    }

    /// Adds a replica in place of its earlier link, and runs `ship` on a new thread. After an error, close the link.
    pub(super) fn add(
        self: &Arc<Self>,
        replica: &Arc<Replica>,
        ship: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let mut inner = self.inner.lock();
        if inner.is_closed || others(&inner.attached, replica.node) >= self.max {
            return Err(io::Error::other("this node accepts no more embedded replicas"));
        }
        let builder = |name: &str| thread::Builder::new().name(name.into()).stack_size(STACK_BYTES);
        inner.threads.retain(|thread| !thread.is_finished());
        if self.waker.get().is_none() {
            let all = self.clone();
            let waker = builder("wake-embedded").spawn(move || all.wake_in_rounds())?;
            self.waker.get_or_init(|| waker.thread().clone());
            inner.threads.push(waker);
        }
        let (all, own) = (self.clone(), replica.clone());
        inner.threads.push(builder("ship-embedded").spawn(move || {
            ship();
            let attached = &mut all.inner.lock().attached;
            Arc::make_mut(attached).retain(|other| !Arc::ptr_eq(other, &own));
            all.list(attached);
        })?);
        inner.copies.retain(|(node, ..)| *node != replica.node);
        let attached = Arc::make_mut(&mut inner.attached);
        let replaced: Vec<_> = attached.extract_if(.., |other| other.node == replica.node).collect();
        attached.push(replica.clone());
        self.list(attached);
        drop(inner);
        // The new shipper may have missed a commit, and the others may have to announce that they are paced now.
        self.wake();
        replaced.iter().for_each(|other| other.link.close());
        Ok(())
    }

    /// Call this with each change of `attached`, under its lock.
    fn list(&self, attached: &[Arc<Replica>]) {
        if attached.len() > UNPACED_MAX && !self.has_rounds() {
            let replicas = attached.len();
            tracing::info!(replicas, "shipping to embedded replicas in rounds, without busy polling");
        }
        self.progress.store(Arc::new(attached.iter().map(|replica| replica.progress.clone()).collect()));
    }

    /// Whether there are so many replicas that their shippers are woken in rounds, and do not busy-poll.
    pub(super) fn has_rounds(&self) -> bool {
        self.progress.load().len() > UNPACED_MAX
    }

    /// Whether the replica with this progress region waits for rounds. A lease holder never does: commits wait for it.
    pub(super) fn is_paced(&self, region: &Region) -> bool {
        let word = |word: usize| region.words()[word].load(Ordering::Acquire);
        self.has_rounds() && !(self.read_leases && word(progress::REQUEST) > word(progress::RELEASED))
    }

    /// A flush begins, or the commit LSN has advanced.
    pub(super) fn wake(&self) {
        let Some(waker) = self.waker.get() else { return };
        let mut needs_round = self.has_rounds() && !self.read_leases;
        if !needs_round {
            for region in self.progress.load().iter() {
                if self.is_paced(region) { needs_round = true } else { region.ring() }
            }
        }
        if needs_round {
            waker.unpark();
        }
    }

    fn wake_in_rounds(&self) {
        let mut paid_until = Instant::now();
        while !self.inner.lock().is_closed {
            thread::park();
            let regions = self.progress.load_full();
            regions.iter().for_each(|region| region.ring());
            // A round's pause follows the next round, so an occasional write has none between its flush and its commit.
            let now = Instant::now();
            let pause = paid_until.saturating_duration_since(now);
            paid_until = now + pause + PAUSE_PER_REPLICA * regions.len() as u32;
            thread::sleep(pause);
        }
    }

    /// Closes all links and joins the threads. Unlike ROs, the replicas get no time to catch up.
    pub(super) fn close(&self) {
        let threads = {
            let mut inner = self.inner.lock();
            inner.is_closed = true;
            inner
                .handshakes
                .iter()
                .filter_map(Weak::upgrade)
                .for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
            std::mem::take(&mut inner.threads)
        };
        self.attached().iter().for_each(|replica| replica.link.close());
        self.waker.get().into_iter().for_each(Thread::unpark);
        if threads.into_iter().any(|thread| thread.join().is_err()) {
            tracing::error!("a shipper panicked");
        }
    }

    pub(crate) fn status(&self, history: &History, visible: Lsn, holders: &[LeaseHolder]) -> EmbeddedStatus {
        let describe = |replica: &Arc<Replica>| {
            let (link, mut row) =
                (replica.status(history, visible, String::new()), EmbeddedReplica::default());
            row.read_lease = holders.iter().any(|holder| holder.address == link.address);
            row.rdma_fallback = replica.rdma_fallback().map(|cause| cause.name().into());
            (row.name, row.peer, row.transport) = (link.name, link.address, link.transport);
            (row.applied, row.lag_bytes, row.silent_ms) =
                (link.applied.min(visible), link.lag_bytes, link.silent_ms);
            row
        };
        let mut status = EmbeddedStatus::default();
        (status.max, status.read_leases) = (self.max as u64, self.read_leases);
        status.replicas = self.attached().iter().map(describe).collect();
        status
    }
}

fn others(attached: &[Arc<Replica>], node: Uuid) -> usize {
    attached.iter().filter(|replica| replica.node != node).count()
}
