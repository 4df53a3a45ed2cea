//! The attached embedded replicas.
//!
//! They have their own list, so that nothing they report, including their ids, reaches a commit condition, the quorum
//! lease or the member list (M1).

use std::collections::VecDeque;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use headwater_protocol::regions::progress;
use headwater_protocol::status::{EmbeddedReplica, EmbeddedStatus, LeaseHolder};
use headwater_protocol::{History, Lsn};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::replication::replicas::Replica;

/// How long the log is retained for a replica that has requested a copy, and has not attached.
const RETENTION: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Embedded {
    /// The setting `embedded_max`.
    pub(super) max: usize,
    /// The setting `embedded_read_leases`.
    pub(super) read_leases: bool,
    /// Each handshake and link holds a clone, so that they can be counted.
    pub(super) reservation: Arc<()>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    attached: Arc<Vec<Arc<Replica>>>,
    /// The latest `max` requests for a copy of the state: the replica, the LSN to retain the log from, and the time.
    copies: VecDeque<(Uuid, Lsn, Instant)>,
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

    /// Adds a replica in place of its earlier link. After an error, close the link.
    pub(super) fn add(&self, replica: &Arc<Replica>) -> io::Result<()> {
        let mut inner = self.inner.lock();
        if inner.is_closed || others(&inner.attached, replica.node) >= self.max {
            return Err(io::Error::other("this node accepts no more embedded replicas"));
        }
        inner.copies.retain(|(node, ..)| *node != replica.node);
        let attached = Arc::make_mut(&mut inner.attached);
        let replaced: Vec<_> = attached.extract_if(.., |other| other.node == replica.node).collect();
        attached.push(replica.clone());
        drop(inner);
        replaced.iter().for_each(|other| other.link.close());
        Ok(())
    }

    pub(super) fn remove(&self, replica: &Arc<Replica>) {
        Arc::make_mut(&mut self.inner.lock().attached).retain(|other| !Arc::ptr_eq(other, replica));
    }

    /// Closes all links and handshakes. Unlike ROs, the replicas get no time to catch up.
    pub(super) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.is_closed = true;
        let sockets = inner.handshakes.iter().filter_map(Weak::upgrade);
        sockets.for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        drop(inner);
        self.attached().iter().for_each(|replica| replica.link.close());
    }

    pub(crate) fn status(&self, history: &History, visible: Lsn, holders: &[LeaseHolder]) -> EmbeddedStatus {
        let describe = |replica: &Arc<Replica>| {
            let link = replica.status(history, visible, String::new());
            let mut row = EmbeddedReplica {
                read_lease: holders.iter().any(|holder| holder.address == link.address),
                rdma_fallback: replica.rdma_fallback().map(|cause| cause.name().into()),
                ..EmbeddedReplica::default()
            };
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
