//! The attached ROs and their replication positions.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use headwater_failover::membership::IdClaims;
use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, progress, region};
use headwater_protocol::status::ReplicaStatus;
use headwater_rdma::{Link, Region};
use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use crate::replication::embedded::Embedded;
use crate::write::condition::ReplicaPositions;

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_rw_node::replicas";

/// One attached RO or embedded replica.
pub(crate) struct Replica {
    /// The RO's process.
    pub(crate) node: Uuid,
    pub(crate) name: String,
    pub(crate) address: String,
    /// Whether it can be promoted.
    pub(crate) keeps_log: bool,
    /// The revision of the members that it was welcomed with: on its disk before it says how far it has come.
    pub(crate) welcomed: u64,
    /// Why it is not on a better transport; empty if there is none.
    pub(crate) why: String,
    pub(crate) link: Arc<dyn Link>,
    /// Its progress words; their bell also wakes its shipper.
    pub(crate) progress: Arc<Region>,
    pub(crate) shipped: AtomicU64,
    pub(crate) from_segments: AtomicBool,
    /// When its clock was last seen to move.
    pub(crate) heard: Mutex<Instant>,
    /// Other nodes that claim its id.
    pub(crate) claims: Mutex<IdClaims>,
}

impl Replica {
    pub(crate) fn word(&self, word: usize) -> u64 {
        self.progress.words()[word].load(Ordering::Acquire)
    }

    /// How far it has come, in the order of its progress words.
    pub(crate) fn positions(&self) -> [Lsn; progress::POSITIONS] {
        std::array::from_fn(|at| Lsn::new(self.word(progress::RECEIVED + at)))
    }

    fn is_rival(&self, node: Uuid, name: &str, address: &str) -> bool {
        self.node == node && (self.name != name || self.address != address) && !self.link.closed()
    }

    pub(super) fn status(&self, visible: Lsn, uncounted: String) -> ReplicaStatus {
        let applied = Lsn::new(self.word(progress::APPLIED));
        ReplicaStatus {
            name: self.name.clone(),
            address: self.address.clone(),
            transport: self.link.transport().to_string(),
            why: self.why.clone(),
            shipped: Lsn::new(self.shipped.load(Ordering::Relaxed)),
            source: if self.from_segments.load(Ordering::Relaxed) { "segments" } else { "ring" }.into(),
            received: Lsn::new(self.word(progress::RECEIVED)),
            applied,
            persisted: Lsn::new(self.word(progress::PERSISTED)),
            uncounted,
            lag_bytes: visible.since(applied),
            silent_ms: u64::try_from(self.heard.lock().elapsed().as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// How long the log is held for a node that has begun to fetch a checkpoint, after each time that it asked for it.
const HOLD_MAX: Duration = Duration::from_secs(600);
/// How long ROs may take to apply the last of the log, and to leave, when the RW stops in order.
const FAREWELL_MAX: Duration = Duration::from_secs(2);

/// All of them. Each has a shipper thread that ends when its link closes.
#[derive(Default)]
pub(crate) struct Replicas {
    pub(crate) embedded: Arc<Embedded>,
    attached: Mutex<Arc<Vec<Arc<Replica>>>>,
    /// The reign is over: no more of them come. Changes under the lock of those that are here.
    over: AtomicBool,
    /// Nodes on which a commit may rest, and the RW's right to call its state the newest ([`crate::membership::members`]).
    counted: Mutex<HashSet<Uuid>>,
    /// One has left.
    left: Condvar,
    shippers: Mutex<Vec<JoinHandle<()>>>,
    /// Nodes that fetch a checkpoint.
    held: Mutex<Vec<(Uuid, Lsn, Instant)>>,
}

impl Replicas {
    pub(crate) fn new(embedded: Embedded) -> Replicas {
        Replicas { embedded: Arc::new(embedded), ..Replicas::default() }
    }

    /// A node fetches a checkpoint from there: it will want the log from there on.
    pub(crate) fn hold(&self, node: Uuid, from: Lsn) {
        let mut held = self.held.lock();
        held.retain(|(other, ..)| *other != node);
        held.push((node, from, Instant::now() + HOLD_MAX));
    }

    /// The place from which on somebody still needs the log; none if nobody does.
    pub(crate) fn needed_from(&self) -> Option<Lsn> {
        let now = Instant::now();
        let mut held = self.held.lock();
        held.retain(|(node, _, until)| *until > now && !self.has(*node));
        let attached = self.attached.lock().clone();
        let taken = attached.iter().map(|replica| Lsn::new(replica.word(progress::RECEIVED)));
        taken.chain(held.iter().map(|(_, from, _)| *from)).chain(self.embedded.needed_from()).min()
    }

    /// Whether that node is attached.
    pub(crate) fn has(&self, node: Uuid) -> bool {
        self.attached.lock().iter().any(|replica| replica.node == node)
    }

    /// The attached RO with the id `node`, if it has another name or address (F3).
    pub(crate) fn rival(&self, node: Uuid, name: &str, address: &str) -> Option<Arc<Replica>> {
        self.attached.lock().iter().find(|other| other.is_rival(node, name, address)).cloned()
    }

    /// From now on commits may rest on these.
    pub(crate) fn count(&self, nodes: HashSet<Uuid>) {
        *self.counted.lock() = nodes;
    }

    /// Whether so many of those that keep a log have come to `lsn` in that progress word, whether or not they count.
    pub(crate) fn have(&self, needed: usize, word: usize, lsn: Lsn) -> bool {
        let attached = self.attached.lock();
        let has = |replica: &&Arc<Replica>| replica.keeps_log && replica.word(word) >= lsn.get();
        attached.iter().filter(has).count() >= needed
    }

    /// Wakes every shipper that sleeps: there is more to write.
    pub(crate) fn ring_all(&self) {
        self.attached.lock().iter().for_each(|replica| replica.progress.ring());
        self.embedded.wake_lease_holders();
    }

    /// Closes every link.
    pub(crate) fn close_all(&self) {
        self.attached.lock().iter().for_each(|replica| replica.link.close());
        self.ring_all();
    }

    /// How far each that counts has come.
    pub(crate) fn positions(&self) -> ReplicaPositions {
        let (attached, counted) = (self.attached.lock(), self.counted.lock());
        let counts = |replica: &&Arc<Replica>| counted.contains(&replica.node);
        ReplicaPositions(attached.iter().filter(counts).map(|replica| replica.positions()).collect())
    }

    /// How many there are that count.
    pub(crate) fn attached(&self) -> u32 {
        let (attached, counted) = (self.attached.lock(), self.counted.lock());
        let is_there = |replica: &&Arc<Replica>| counted.contains(&replica.node) && !replica.link.closed();
        let count = attached.iter().filter(is_there).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// The latest clock of this RW that so many ROs have given back, or a later one, of those that count and have come to `from` in that
    /// progress word; 0 if they are fewer.
    pub(crate) fn followed_as_of_us(&self, needed: usize, word: usize, from: Lsn) -> u64 {
        let (attached, counted) = (self.attached.lock(), self.counted.lock());
        let mut clocks: Vec<u64> = attached
            .iter()
            .filter(|replica| counted.contains(&replica.node) && replica.word(word) >= from.get())
            .map(|replica| replica.word(progress::CLOCK_ECHO))
            .collect();
        clocks.sort_unstable_by(|a, b| b.cmp(a));
        needed.checked_sub(1).and_then(|at| clocks.get(at)).copied().unwrap_or(0)
    }

    /// The latest clock of this RW that `node` has echoed, if it has reached `from` in that progress word; otherwise 0.
    pub(crate) fn echo_us(&self, node: Uuid, word: usize, from: Lsn) -> u64 {
        let attached = self.attached.lock();
        let replica =
            attached.iter().find(|replica| replica.node == node && replica.word(word) >= from.get());
        replica.map_or(0, |replica| replica.word(progress::CLOCK_ECHO))
    }

    /// Writes the commit LSN to every RO (S1), or wakes the RO's shipper if that write could block.
    ///
    /// Between stamping and applying a batch, strong reads need a second timestamp and may wait. On a busy
    /// host that window is mostly scheduling delay, so the committing thread writes the word itself over shm,
    /// and over verbs if the queue has room. Over tcp, a stalled peer would block all commits.
    pub(crate) fn publish(&self, published: Lsn) {
        // Not under the lock: who is told may turn out to be gone, and then is parted with.
        let attached = self.attached.lock().clone();
        for replica in attached.iter() {
            let told = replica.link.write_now(region::LOG, log::FLUSHED, &[published.get()]);
            if !told.unwrap_or(false) {
                replica.progress.ring();
            }
        }
        self.embedded.committed();
    }

    /// Adds one, in place of an earlier link of the same process, and starts its shipper.
    pub(crate) fn add(
        &self,
        replica: Arc<Replica>,
        ship: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<()> {
        let mut attached = self.attached.lock();
        if self.over.load(Ordering::Relaxed) {
            replica.link.close();
            return Err(std::io::Error::other("this node is no longer the RW"));
        }
        // Two copies can both pass the handshake before either is attached.
        if attached.iter().any(|other| other.is_rival(replica.node, &replica.name, &replica.address)) {
            replica.link.close();
            return Err(std::io::Error::other(format!("node id {} is already attached", replica.node)));
        }
        let all = Arc::make_mut(&mut *attached);
        let replaced: Vec<_> = all.extract_if(.., |other| other.node == replica.node).collect();
        all.push(replica.clone());
        drop(attached);
        replaced.iter().for_each(|other| other.link.close());
        // After that: the shipper takes the RO off the list when it ends, and finds what was published before it was on it.
        match std::thread::Builder::new().name("ship".into()).spawn(ship) {
            Ok(shipper) => {
                let mut shippers = self.shippers.lock();
                shippers.retain(|shipper| !shipper.is_finished());
                shippers.push(shipper);
                Ok(())
            }
            Err(error) => {
                replica.link.close();
                self.remove(&replica);
                Err(error)
            }
        }
    }

    /// Forgets one whose link is dead.
    pub(crate) fn remove(&self, replica: &Arc<Replica>) {
        Arc::make_mut(&mut *self.attached.lock()).retain(|other| !Arc::ptr_eq(other, replica));
        self.left.notify_all();
    }

    /// Waits until every RO has left, which each does once it has the whole log; closes the links of those that take longer than
    /// [`FAREWELL_MAX`]. Then no shipper runs any more.
    pub(crate) fn part(&self) {
        self.embedded.close();
        let until = Instant::now() + FAREWELL_MAX;
        let mut attached = self.attached.lock();
        self.over.store(true, Ordering::Relaxed);
        while !attached.is_empty() && !self.left.wait_until(&mut attached, until).timed_out() {}
        for replica in attached.iter() {
            tracing::warn!(
                target: LOG_TARGET, ro = %replica.name,
                "RO did not catch up within the shutdown grace period; closing its link"
            );
            replica.link.close();
        }
        drop(attached);
        let shippers = std::mem::take(&mut *self.shippers.lock());
        for shipper in shippers {
            if shipper.join().is_err() {
                tracing::error!(target: LOG_TARGET, "a shipper panicked");
            }
        }
    }

    /// How each does; `uncounted` says why one does not count.
    pub(crate) fn status(&self, visible: Lsn, uncounted: impl Fn(Uuid) -> String) -> Vec<ReplicaStatus> {
        let attached = self.attached.lock().clone();
        attached.iter().map(|replica| replica.status(visible, uncounted(replica.node))).collect()
    }
}

#[cfg(test)]
mod fake;
