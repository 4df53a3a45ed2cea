//! The state shared by the follower thread and client sessions.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Duration;

use headwater_failover::commit_mode::stores_list_first;
use headwater_failover::is_same_list;
use headwater_failover::quorum::Quorum;
use headwater_node::memory::Memory;
use headwater_node::{Counters, Stop, Timer};
use headwater_protocol::annotations::Annotations;
use headwater_protocol::order::Pledge;
use headwater_protocol::rdma_fallback::RdmaFallback;
use headwater_protocol::replication::{MemberList, Members, ReplicationPosition};
use headwater_protocol::status::{Absence, FailoverStatus, LogPosition};
use headwater_protocol::{CommitMode, Epoch, LastRecord, Lsn};
use headwater_replica::{Contact, Positions, ReplicaState, SeedAddresses, Upstream};
use headwater_storage::Storage;
use headwater_wal::{DataDir, FileError, LogIdentity, Received, RecentLog};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use crate::initial_state::InitialState;
use crate::replication::control::Control;

/// After this long without an RW, watches and feeds end, so that their clients move to another node.
const DETACHED_MAX: Duration = Duration::from_secs(5);

/// The RO's shards, replication positions and link to the RW.
pub(crate) struct State {
    pub(crate) replica: Arc<ReplicaState>,
    /// `None` until the node has a log.
    pub(crate) identity: Mutex<Option<LogIdentity>>,
    pub(crate) dir: Option<Arc<DataDir>>,
    pub(crate) storage: Storage,
    pub(crate) recent: Arc<RecentLog>,
    /// F20.
    pub(crate) is_voter: bool,
    pub(crate) commit_setting: Option<CommitMode>,
    pub(crate) control: Control,
    /// The RW has lost records that this node has committed (F8). Cleared when it attaches.
    pub(crate) rollback_detected: AtomicBool,
    /// The last handshake has failed, and not for lack of memory here (F14).
    pub(crate) attach_failing: AtomicBool,
    /// The latest epoch whose records the log may have lost (F17).
    pub(crate) doubt: Mutex<Option<Epoch>>,
    /// The members that this node recorded as absent when it was last an RW (F17).
    pub(crate) absence: Option<Absence>,
    pub(crate) seeds: Mutex<SeedAddresses>,
    /// Those of the stored member list.
    pub(crate) annotations: Mutex<Annotations>,
    /// Serializes writes of the member list. `seeds` is not held during the write, so a hung disk cannot block a status
    /// request (E5).
    members_write: Mutex<()>,
    /// Ends the role.
    pub(crate) role_stop: Stop,
    /// The follower thread, for unparking it.
    pub(crate) follower: OnceLock<Thread>,
    /// A control command has changed something that the follower has not seen yet.
    wake_up: AtomicBool,
    /// The link has ended, and its records may not all be flushed. It stays true if the end of the role aborts the
    /// flush.
    pub(crate) flushing: watch::Sender<bool>,
    pub(crate) link_info: Mutex<LinkInfo>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) timer: Timer,
    pub(crate) memory: Memory,
    /// Replication has stopped because the data does not fit in memory.
    pub(crate) too_small: AtomicBool,
}

/// What the status reports about the RW.
#[derive(Clone, Default)]
pub(crate) struct LinkInfo {
    pub(crate) cluster_id: Option<Uuid>,
    /// The address of the last known RW, to which writers are redirected.
    pub(crate) rw_address: String,
    /// The last RW's default commit mode; `None` if this node has never attached.
    pub(crate) commit: Option<CommitMode>,
    /// Why the node is detached, or does not use a better transport.
    pub(crate) why: String,
    /// Set while the node is attached over tcp, although it could use RDMA.
    pub(crate) rdma_fallback: Option<RdmaFallback>,
}

impl State {
    pub(crate) fn new(
        rw_address: String,
        timer: Timer,
        initial: &InitialState,
        cluster_id: Option<Uuid>,
        seeds: SeedAddresses,
        pledge: Pledge,
        role_stop: Stop,
    ) -> State {
        let applied = initial.applied.lsn;
        let received = initial.tail.back().map_or(initial.applied, Received::last_record);
        let position = ReplicationPosition { applied: initial.applied, received };
        let positions = Positions::new(applied, received.lsn, initial.whole);
        State {
            replica: Arc::new(ReplicaState::new(initial.log.clone(), positions)),
            identity: Mutex::new(initial.kept.as_ref().and_then(|kept| kept.identity.clone())),
            dir: initial.kept.as_ref().map(|kept| kept.dir.clone()),
            storage: Storage::of(&initial.log),
            recent: Arc::default(),
            is_voter: initial.kept.is_some(),
            commit_setting: None,
            control: Control::new(pledge, position),
            rollback_detected: AtomicBool::new(false),
            attach_failing: AtomicBool::new(false),
            doubt: Mutex::new(None),
            absence: None,
            seeds: Mutex::new(seeds),
            annotations: Mutex::default(),
            members_write: Mutex::new(()),
            role_stop,
            follower: OnceLock::new(),
            wake_up: AtomicBool::new(false),
            flushing: watch::Sender::new(false),
            link_info: Mutex::new(LinkInfo {
                cluster_id,
                rw_address,
                commit: None,
                why: "not attached yet".into(),
                rdma_fallback: None,
            }),
            counters: Arc::default(),
            timer,
            memory: Memory::default(),
            too_small: AtomicBool::new(false),
        }
    }

    /// Replaces the link and updates `link_info` under that lock, so a reader that holds the lock sees a matching pair.
    /// Lock order: `link_info`, then `upstream`.
    pub(crate) fn set_link(&self, upstream: Option<Arc<Upstream>>, update: impl FnOnce(&mut LinkInfo)) {
        let mut info = self.link_info.lock();
        update(&mut info);
        self.set_upstream(upstream);
    }

    /// The last write that this node has applied, from which an RW tells whether it has lost any (F23).
    pub(crate) fn last_write(&self) -> Option<LogPosition> {
        let lsn = self.log.snapshot().lsn();
        LogPosition::at(&self.identity.lock().as_ref()?.history, lsn)
    }

    /// Completes when this node has been detached for [`DETACHED_MAX`] without interruption.
    pub(crate) async fn detached_too_long(self: Arc<State>) {
        let mut upstreams = self.upstream.subscribe();
        loop {
            // Neither wait can fail, because `self` keeps the sender alive.
            let _ = upstreams.wait_for(Option::is_none).await;
            if timeout(DETACHED_MAX, upstreams.wait_for(Option::is_some)).await.is_err() {
                return;
            }
        }
    }

    /// Persists `members` if it is newer than the stored list. The follower finds the next RW through it (E5), and a
    /// promotion derives its quorum from it (E4).
    pub(crate) fn learn_members(&self, members: MemberList) -> Result<(), FileError> {
        Contact::of(&self.replica).note();
        let _writing = self.members_write.lock();
        let (version, known) = (members.members.version(), self.seeds.lock().members().version());
        // The same list may have come without its formats and annotations, with a checkpoint or a promotion. This node may also have
        // discarded its addresses (F24).
        let is_incomplete =
            |stored: MemberList| is_same_list(&stored.members, &members.members) && stored != members;
        if version <= known && !(version == known && is_incomplete(self.stored_members())) {
            return Ok(());
        }
        // On disk first: a list that this node has reported must survive a restart.
        if let Some(dir) = &self.dir {
            dir.set_member_list(&members)?;
        }
        *self.annotations.lock() = members.annotations;
        self.seeds.lock().learn(members.members);
        Ok(())
    }

    /// Persists a promotion's member list if it is newer, and adds its `annotations` (F23). The known log formats stay.
    pub(crate) fn learn_promotion(
        &self,
        members: Members,
        annotations: &Annotations,
    ) -> Result<(), FileError> {
        let Some(dir) = &self.dir else { return Ok(()) };
        Contact::of(&self.replica).note();
        let _writing = self.members_write.lock();
        let known = self.seeds.lock().members().clone();
        let stored = self.stored_members();
        let members = if members.version() > known.version() { members } else { known };
        let mut next = MemberList { members, ..stored.clone() };
        next.annotations.merge(annotations);
        if next != stored {
            dir.set_member_list(&next)?;
            *self.annotations.lock() = next.annotations;
            self.seeds.lock().learn(next.members);
        }
        Ok(())
    }

    /// Empty without a data directory.
    pub(crate) fn stored_members(&self) -> MemberList {
        self.dir.as_ref().and_then(|dir| dir.member_list().ok()).unwrap_or_default()
    }

    /// Persists an RW's default commit mode and member list, in the order that a crash in between allows (F21).
    pub(crate) fn learn_quorum(&self, commit: CommitMode, members: MemberList) -> Result<(), FileError> {
        Contact::of(&self.replica).note();
        if stores_list_first(self.link_info.lock().commit, commit, &members.members) {
            self.learn_members(members).and_then(|()| self.learn_commit(commit))
        } else {
            self.learn_commit(commit).and_then(|()| self.learn_members(members))
        }
    }

    /// Persists the RW's default commit mode, which determines the promotion quorum even after a restart (E4).
    fn learn_commit(&self, commit: CommitMode) -> Result<(), FileError> {
        let is_known = self.link_info.lock().commit == Some(commit);
        // On disk first: if the write fails, the retry must not be skipped. A known mode may only be assumed (F17).
        if let Some(dir) = &self.dir
            && !(is_known && dir.commit().is_ok_and(|stored| stored == Some(commit)))
        {
            dir.set_commit(commit)?;
        }
        self.link_info.lock().commit = Some(commit);
        Ok(())
    }

    /// The last applied record, and a lower bound on the flushed LSN.
    pub(crate) fn applied_and_flushed(&self) -> (LastRecord, Lsn) {
        match &*self.upstream.borrow() {
            Some(upstream) => upstream.pipeline.applied_and_flushed(),
            None => {
                let position = self.control.position();
                // The flush may still be aborted, and its progress is unknown here.
                let on_disk = if *self.flushing.borrow() { Lsn::ZERO } else { position.received.lsn };
                (position.applied, on_disk)
            }
        }
    }

    /// Summarizes the log for failover decisions.
    pub(crate) fn failover_status(&self) -> FailoverStatus {
        // Read first, so that a node that has caught up reports the positions that it reached (F11).
        let catching_up = self.positions.fresh_as_of_us.load(Ordering::Acquire) == 0;
        let doubt = *self.doubt.lock();
        let (committed, end) = match self.control.detached_position() {
            Some(position) => (position.applied.lsn, position.received.lsn),
            None => (self.positions.applied.get(), Lsn::new(self.positions.received.load(Ordering::Relaxed))),
        };
        let summarize = |identity: &LogIdentity| FailoverStatus::of_log(&identity.history, committed, end);
        let mut status = self.identity.lock().as_ref().map(summarize).unwrap_or_default();
        status.catching_up = catching_up;
        status.candidate = self.control.is_promoted();
        status.rollback_detected = self.rollback_detected.load(Ordering::Relaxed);
        status.attach_failing = self.attach_failing.load(Ordering::Relaxed);
        status.doubt = doubt;
        status.doubt_limit = doubt.and(self.dir.as_deref()).and_then(DataDir::doubt_limit);
        status.absence = self.absence.clone().filter(|absence| absence.epoch >= self.control.epoch());
        status.is_non_voter = !self.is_voter && self.dir.is_some();
        status.annotations = self.annotations.lock().clone();
        status.rw_is_ending =
            self.upstream.borrow().as_ref().is_some_and(|link| link.pipeline.is_rw_ending());
        status.commit_setting = self.commit_setting;
        let members = self.seeds.lock().members().clone();
        status.promotion_quorum = Some(Quorum::new(members, self.link_info.lock().commit).promises_min());
        // Read last, so that it covers the member list and the commit mode in this status.
        let silence = self.current().is_none().then(|| Contact::of(&self.replica).silence());
        status.silence_ms = silence.map(|silence| silence.as_millis() as u64);
        status
    }

    /// Ends the follower's current or next pause.
    pub(crate) fn wake_follower(&self) {
        self.wake_up.store(true, Ordering::Release);
        if let Some(follower) = self.follower.get() {
            follower.unpark();
        }
    }

    /// Whether the follower was woken since the last call.
    pub(crate) fn take_wake_up(&self) -> bool {
        self.wake_up.swap(false, Ordering::AcqRel)
    }

    /// Closes the link if a promise forbids its epoch. A new promise and a new link each call this after they are
    /// visible, so at least one of them sees the other.
    pub(crate) fn close_superseded_link(&self) {
        let upstream = self.upstream.borrow().clone();
        if let Some(upstream) =
            upstream.filter(|upstream| !self.control.may_follow(upstream.pipeline.epoch()))
        {
            upstream.link.close();
        }
    }
}

impl Deref for State {
    type Target = Arc<ReplicaState>;

    fn deref(&self) -> &Arc<ReplicaState> {
        &self.replica
    }
}
