//! The attached ROs and their replication positions.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use headwater_failover::membership::IdClaims;
use headwater_protocol::rdma_fallback::{RdmaFallback, with_verbs_reason};
use headwater_protocol::regions::{following, progress, region};
use headwater_protocol::replication::standby::RDMA_FALLBACK;
use headwater_protocol::status::ReplicaStatus;
use headwater_protocol::{History, Lsn};
use headwater_rdma::{Link, Region, Transport};
use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use crate::replication::embedded::Embedded;
use crate::replication::schedule::Schedule;
use crate::write::condition::ReplicaPositions;

/// One attached RO or embedded replica.
pub(crate) struct Replica {
    pub(crate) node: Uuid,
    pub(crate) name: String,
    pub(crate) address: String,
    /// Whether it is a voter. Otherwise it confirms no commit, even while it is still listed as a member (F20).
    pub(crate) keeps_log: bool,
    /// The member list revision sent in the handshake. The RO persists it before its first progress report.
    pub(crate) handshake_revision: u64,
    /// Why it is not on a better transport; empty if there is none.
    pub(crate) why: String,
    pub(crate) link: Arc<dyn Link>,
    /// The progress words that the RO writes. This region's doorbell wakes its shipper.
    pub(crate) progress: Arc<Region>,
    pub(crate) shipped: AtomicU64,
    pub(crate) from_segments: AtomicBool,
    /// When the shipper last saw the RO's clock change.
    pub(crate) last_seen: Mutex<Instant>,
    /// It still followed this RW at some time after this instant (E7).
    pub(crate) confirmed_at: Mutex<Option<Instant>>,
    /// Other nodes that claim its id.
    pub(crate) claims: Mutex<IdClaims>,
}

impl Replica {
    pub(crate) fn word(&self, word: usize) -> u64 {
        self.progress.words()[word].load(Ordering::Acquire)
    }

    /// The RO's reported positions, in the order of the progress words.
    pub(crate) fn positions(&self) -> [Lsn; progress::POSITIONS] {
        std::array::from_fn(|at| Lsn::new(self.word(progress::RECEIVED + at)))
    }

    /// Records that it still followed this RW at some time after `sent`.
    pub(crate) fn confirm(&self, sent: Instant) {
        let mut confirmed_at = self.confirmed_at.lock();
        *confirmed_at = confirmed_at.max(Some(sent));
    }

    pub(crate) fn is_fed_from_segments(&self) -> bool {
        self.from_segments.load(Ordering::Relaxed)
    }

    /// Why it does not use RDMA, if it reports that it could.
    pub(super) fn rdma_fallback(&self) -> Option<RdmaFallback> {
        RdmaFallback::from_word(self.word(RDMA_FALLBACK))
    }

    fn counts(&self, counted: &HashSet<Uuid>) -> bool {
        self.keeps_log && counted.contains(&self.node)
    }

    fn is_rival(&self, node: Uuid, name: &str, address: &str) -> bool {
        self.node == node && (self.name != name || self.address != address) && !self.link.closed()
    }

    pub(super) fn status(&self, history: &History, visible: Lsn, uncounted: String) -> ReplicaStatus {
        let applied = Lsn::new(self.word(progress::APPLIED));
        ReplicaStatus {
            name: self.name.clone(),
            address: self.address.clone(),
            transport: self.link.transport().to_string(),
            why: self.rdma_fallback().map_or_else(
                || self.why.clone(),
                |cause| with_verbs_reason(&self.why, &format!("{}; {}", cause.summary(), cause.remedy())),
            ),
            shipped: Lsn::new(self.shipped.load(Ordering::Relaxed)),
            source: if self.is_fed_from_segments() { "segments" } else { "ring" }.into(),
            received: Lsn::new(self.word(progress::RECEIVED)),
            applied,
            persisted: Lsn::new(self.word(progress::PERSISTED)),
            uncounted,
            lag_bytes: history.bytes_between(applied, visible),
            silent_ms: u64::try_from(self.last_seen.lock().elapsed().as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// How long the log is retained for an RO after each of its checkpoint requests.
const RETAIN_MAX: Duration = Duration::from_secs(600);
/// How long a graceful shutdown waits for the ROs to apply the rest of the log and detach.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// The same for non-voters, if there is a voter: the next RW must not wait for a frozen one (F20).
const NON_VOTER_GRACE: Duration = Duration::from_millis(100);

/// The attached ROs. Each has a shipper, which removes it when its link closes.
///
/// Lock order: `retained`, `attached`, `counted`, a replica's `confirmed_at`.
#[derive(Default)]
pub(crate) struct Replicas {
    pub(crate) embedded: Embedded,
    /// It covers both the ROs and the embedded replicas.
    pub(crate) schedule: Arc<Schedule>,
    attached: Mutex<Arc<Vec<Arc<Replica>>>>,
    /// The role has ended, so no RO may attach. Accessed only under the lock of `attached`.
    is_closed: AtomicBool,
    /// The members that count toward the commit quorum and the quorum lease (F10).
    counted: Mutex<HashSet<Uuid>>,
    /// The shm links of the attached ROs that count. It is replaced under the lock of `attached`, and read without a lock.
    counted_over_shm: ArcSwap<Vec<Arc<dyn Link>>>,
    /// Notified when an RO is removed from `attached`.
    detached: Condvar,
    /// For each RO that fetches a checkpoint: from which LSN the log is retained, and until when.
    retained: Mutex<Vec<(Uuid, Lsn, Instant)>>,
    /// No detached voter has been sent a later LSN in this epoch.
    detached_end: AtomicU64,
}

impl Replicas {
    pub(crate) fn new(embedded: Embedded) -> Replicas {
        Replicas { embedded, ..Replicas::default() }
    }

    /// Retains the log after `from` until `node` attaches, or for [`RETAIN_MAX`].
    pub(crate) fn retain_log(&self, node: Uuid, from: Lsn) {
        let mut retained = self.retained.lock();
        retained.retain(|(other, ..)| *other != node);
        self.detached_end.fetch_max(from.get(), Ordering::Relaxed);
        retained.push((node, from, Instant::now() + RETAIN_MAX));
    }

    /// The oldest LSN that any replica still needs.
    pub(crate) fn needed_from(&self) -> Option<Lsn> {
        let now = Instant::now();
        let mut retained = self.retained.lock();
        retained.retain(|(node, _, until)| *until > now && !self.has(*node) && !self.has_non_voter(*node));
        let attached = self.attached.lock().clone();
        let taken = attached.iter().map(|replica| Lsn::new(replica.word(progress::RECEIVED)));
        taken.chain(retained.iter().map(|(_, from, _)| *from)).chain(self.embedded.needed_from()).min()
    }

    /// Whether `node` is attached as a voter.
    pub(crate) fn has(&self, node: Uuid) -> bool {
        self.attached.lock().iter().any(|replica| replica.node == node && replica.keeps_log)
    }

    /// Whether a later link of the same RO has taken the place of `replica`.
    pub(crate) fn is_replaced(&self, replica: &Arc<Replica>) -> bool {
        self.attached.lock().iter().any(|other| other.node == replica.node && !Arc::ptr_eq(other, replica))
    }

    pub(crate) fn has_non_voter(&self, node: Uuid) -> bool {
        self.attached.lock().iter().any(|replica| replica.node == node && !replica.keeps_log)
    }

    pub(crate) fn has_any_non_voter(&self) -> bool {
        self.attached.lock().iter().any(|replica| !replica.keeps_log)
    }

    /// Whether `node` is attached as a voter, and has reported within `silence_max`.
    pub(crate) fn responds(&self, node: Uuid, silence_max: Duration) -> bool {
        let attached = self.attached.lock();
        let voter = attached.iter().find(|replica| replica.node == node && replica.keeps_log);
        voter.is_some_and(|voter| voter.last_seen.lock().elapsed() < silence_max)
    }

    /// Bounds for the end of each attached voter's log, and one pair for all detached voters (F22).
    pub(crate) fn log_bounds(&self) -> Vec<(Lsn, Lsn)> {
        let attached = self.attached.lock();
        let voters = attached.iter().filter(|replica| replica.keeps_log);
        let bounds =
            voters.map(|voter| (voter.word(progress::PERSISTED), voter.shipped.load(Ordering::Relaxed)));
        let detached = (0, self.detached_end.load(Ordering::Relaxed));
        bounds.chain([detached]).map(|(least, most)| (Lsn::new(least), Lsn::new(most))).collect()
    }

    /// The attached RO with the id `node`, if it has another name or address (F3).
    pub(crate) fn rival(&self, node: Uuid, name: &str, address: &str) -> Option<Arc<Replica>> {
        self.attached.lock().iter().find(|other| other.is_rival(node, name, address)).cloned()
    }

    pub(crate) fn set_counted(&self, nodes: HashSet<Uuid>) {
        let attached = self.attached.lock();
        *self.counted.lock() = nodes;
        self.list_shm_links(&attached);
    }

    fn list_shm_links(&self, attached: &[Arc<Replica>]) {
        let counted = self.counted.lock();
        let links = attached.iter().filter(|replica| replica.counts(&counted)).map(|replica| &replica.link);
        let over_shm = links.filter(|link| link.transport() == Transport::Shm);
        self.counted_over_shm.store(Arc::new(over_shm.cloned().collect()));
    }

    /// Whether `needed` of the ROs that count are on this host, and follow this RW now (E7). `needed` is not 0.
    #[inline]
    pub(crate) fn follow_over_shm(&self, needed: usize) -> bool {
        let links = self.counted_over_shm.load();
        let follows =
            |link: &&Arc<dyn Link>| link.load(region::FOLLOWING, following::IS_FOLLOWING) == Some(1);
        links.iter().filter(follows).nth(needed - 1).is_some()
    }

    /// The latest instant after which `needed` of the ROs that count have confirmed this RW (E7).
    pub(crate) fn quorum_confirmed_at(&self, needed: usize) -> Option<Instant> {
        let attached = self.attached.lock();
        let counted = self.counted.lock();
        let voters = attached.iter().filter(|replica| replica.counts(&counted));
        let mut instants = Vec::from_iter(voters.filter_map(|voter| *voter.confirmed_at.lock()));
        instants.sort_unstable_by(|a, b| b.cmp(a));
        instants.get(needed.checked_sub(1)?).copied()
    }

    /// Whether `needed` voters have reached `lsn` in the progress word `word`, whether or not they count.
    pub(crate) fn have_reached(&self, needed: usize, word: usize, lsn: Lsn) -> bool {
        let attached = self.attached.lock();
        let has = |replica: &&Arc<Replica>| replica.keeps_log && replica.word(word) >= lsn.get();
        attached.iter().filter(has).count() >= needed
    }

    pub(crate) fn close_all(&self) {
        self.attached.lock().iter().for_each(|replica| replica.link.close());
    }

    /// The positions of the ROs that count toward the commit quorum.
    pub(crate) fn positions(&self) -> ReplicaPositions {
        let (attached, counted) = (self.attached.lock(), self.counted.lock());
        let counts = |replica: &&Arc<Replica>| replica.counts(&counted);
        ReplicaPositions(attached.iter().filter(counts).map(|replica| replica.positions()).collect())
    }

    /// The number of ROs that count toward the commit quorum and have an open link.
    pub(crate) fn attached(&self) -> u32 {
        let (attached, counted) = (self.attached.lock(), self.counted.lock());
        let is_there = |replica: &&Arc<Replica>| replica.counts(&counted) && !replica.link.closed();
        let count = attached.iter().filter(is_there).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// The `needed`-th highest echo of this RW's clock, among the ROs that count and have reached `from` in the
    /// progress word `word`; 0 if there are too few.
    pub(crate) fn quorum_echo_us(&self, needed: usize, word: usize, from: Lsn) -> u64 {
        let (attached, counted) = (self.attached.lock(), self.counted.lock());
        let mut clocks: Vec<u64> = attached
            .iter()
            .filter(|replica| replica.counts(&counted) && replica.word(word) >= from.get())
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

    /// Adds an RO in place of its earlier link. Start its shipper only afterwards, because that removes it again.
    pub(crate) fn add(&self, replica: &Arc<Replica>) -> std::io::Result<()> {
        let mut attached = self.attached.lock();
        if self.is_closed.load(Ordering::Relaxed) {
            replica.link.close();
            return Err(std::io::Error::other("this node is no longer the RW"));
        }
        // Two nodes with the same id can both pass the handshake before either is attached.
        if attached.iter().any(|other| other.is_rival(replica.node, &replica.name, &replica.address)) {
            replica.link.close();
            return Err(std::io::Error::other(format!("node id {} is already attached", replica.node)));
        }
        let all = Arc::make_mut(&mut *attached);
        let replaced: Vec<_> = all.extract_if(.., |other| other.node == replica.node).collect();
        all.push(replica.clone());
        self.list_shm_links(all);
        drop(attached);
        replaced.iter().for_each(|other| other.link.close());
        Ok(())
    }

    pub(crate) fn remove(&self, replica: &Arc<Replica>) {
        if replica.keeps_log {
            self.detached_end.fetch_max(replica.shipped.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        let mut attached = self.attached.lock();
        Arc::make_mut(&mut *attached).retain(|other| !Arc::ptr_eq(other, replica));
        self.list_shm_links(&attached);
        drop(attached);
        self.detached.notify_all();
    }

    /// Waits up to [`SHUTDOWN_GRACE`] for the ROs to detach, which each does once it has the complete log. Then closes
    /// the remaining links.
    pub(crate) fn shut_down(&self) {
        self.embedded.close();
        let began = Instant::now();
        let mut attached = self.attached.lock();
        self.is_closed.store(true, Ordering::Relaxed);
        let has_voters = attached.iter().any(|replica| replica.keeps_log);
        let grace = |replica: &Arc<Replica>| {
            if has_voters && !replica.keeps_log { NON_VOTER_GRACE } else { SHUTDOWN_GRACE }
        };
        while let Some(grace) = attached.iter().map(grace).max()
            && !self.detached.wait_until(&mut attached, began + grace).timed_out()
        {}
        for replica in attached.iter() {
            tracing::warn!(
                ro = %replica.name,
                "RO did not catch up within the shutdown grace period; closing its link"
            );
            replica.link.close();
        }
    }

    /// `uncounted` explains why an RO does not count toward the commit quorum.
    pub(crate) fn status(
        &self,
        history: &History,
        visible: Lsn,
        uncounted: impl Fn(Uuid) -> String,
    ) -> Vec<ReplicaStatus> {
        let attached = self.attached.lock().clone();
        attached.iter().map(|replica| replica.status(history, visible, uncounted(replica.node))).collect()
    }
}

#[cfg(test)]
mod fake;
