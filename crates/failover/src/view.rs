//! What a decision knows about one node.

use std::time::Duration;

use headwater_protocol::replication::{Member, Members};
use headwater_protocol::status::{FailoverStatus, LogPosition, NodeStatus, Role};
use headwater_protocol::{CommitMode, Epoch, Lsn};
use uuid::Uuid;

/// A disk is slow once a single write or flush has taken this long.
pub(crate) const SLOW_DISK: Duration = Duration::from_secs(1);
/// A link is silent once the RO has reported nothing for this long.
const SILENT_LINK: Duration = Duration::from_secs(1);

/// A node's part in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum NodeRole {
    /// It serves writes.
    Rw,
    /// It has been promoted, and becomes the RW when the previous leases have expired.
    Candidate,
    /// It follows an RW, or looks for one.
    #[default]
    Ro,
}

/// One node at the time of its status response.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeView {
    /// The id in its data directory. Copies of a directory share it.
    pub id: Uuid,
    /// Its name. Names need not be unique.
    pub name: String,
    /// Where it responded. This identifies it within a survey.
    pub address: String,
    /// The address that it advertises.
    pub advertised: String,
    /// Its cluster's name.
    pub cluster: String,
    /// Its cluster; `None` while it has no log.
    pub cluster_id: Option<Uuid>,
    /// Its role.
    pub role: NodeRole,
    /// The age of its process.
    pub uptime: Duration,
    /// The latest epoch that it has served or followed.
    pub epoch: Epoch,
    /// It neither serves nor follows an earlier epoch.
    pub promised: Epoch,
    /// Whether it is a voter: it has a data directory, and `voter` is on.
    pub keeps_log: bool,
    /// Whether it runs with `fsync = off`.
    pub fsync_off: bool,
    /// Whether its log cannot grow, or no further segment fits.
    pub disk_full: bool,
    /// Whether it is an RW that cannot reserve more space for its log. It rejects writes, or soon will.
    pub log_cannot_grow: bool,
    /// Whether its disk budget lacks about twice what it would preallocate as the RW.
    pub lacks_rw_space: bool,
    /// How long its WAL write or flush in progress has taken.
    pub disk_wait: Duration,
    /// Whether its latest WAL flushes were slow.
    pub disk_slow: bool,
    /// The longer of its last two WAL writes.
    pub disk_latency: Option<Duration>,
    /// Whether its requests to etcd fail.
    pub etcd_failing: bool,
    /// The highest epoch in etcd, if it has read that since it last had an RW.
    pub etcd_epoch: Option<Epoch>,
    /// On an RO: the epoch in the leader key, if its latest probe found the holder serving with enough ROs attached.
    pub reached_epoch: Option<Epoch>,
    /// Its member list.
    pub members: Members,
    /// The default commit mode of its last RW.
    pub commit: Option<CommitMode>,
    /// On an RO: how far it has received the log.
    pub received: Lsn,
    /// On an RO: the address of its last RW.
    pub upstream: Option<String>,
    /// On an RO: whether it is attached.
    pub attached: bool,
    /// On an RO: its epoch lease has expired. A link outlasts it when the RW's host fails.
    pub lease_expired: bool,
    /// On an RO: the time since its state was last known to be current; `None` if it has not been since it started.
    pub staleness: Option<Duration>,
    /// On the RW: the attached ROs that count toward the commit quorum.
    pub followers: usize,
    /// How many of those have reported nothing for a second. Their links time out only after six leases. With a long
    /// lease this includes idle ROs, so it only starts a suspicion.
    pub silent_followers: usize,
    /// Its log.
    pub log: FailoverStatus,
}

impl NodeView {
    /// The view of the node that sent `report` from `address`.
    pub fn of(address: impl Into<String>, report: &NodeStatus) -> NodeView {
        let role = match report.role {
            Role::Rw => NodeRole::Rw,
            Role::Ro if report.failover.candidate => NodeRole::Candidate,
            Role::Ro => NodeRole::Ro,
        };
        let counts = |address: &str| report.members.nodes.iter().any(|m| m.counts && m.address == address);
        let followers = report.replicas.iter().filter(|ro| counts(&ro.address) && ro.uncounted.is_empty());
        let upstream = report.upstream.as_ref();
        let health = &report.health;
        NodeView {
            id: report.node,
            name: report.name.clone(),
            address: address.into(),
            advertised: report.address.clone(),
            cluster: report.cluster.clone(),
            cluster_id: report.cluster_id,
            role,
            uptime: Duration::from_secs(report.uptime_s),
            epoch: report.epoch,
            promised: report.pledged,
            keeps_log: report.keeps_log,
            fsync_off: report.fsync_off,
            disk_full: report.disk_full || health.disk_low_bytes.is_some(),
            log_cannot_grow: role == NodeRole::Rw && report.disk_full,
            lacks_rw_space: health
                .disk
                .is_some_and(|disk| disk.exhausted || disk.available_bytes / 4 < report.ring_bytes),
            disk_wait: Duration::from_millis(health.disk_wait_ms),
            disk_slow: health.disk_slow_ms.is_some(),
            disk_latency: health.disk_latency_ms.map(Duration::from_millis),
            etcd_failing: health.etcd_error.is_some(),
            etcd_epoch: health.election.etcd_epoch,
            reached_epoch: health.election.reached_epoch,
            members: report.members.clone(),
            commit: report.commit,
            received: report.positions.received.unwrap_or_default(),
            upstream: upstream.map(|rw| rw.address.clone()).filter(|address| !address.is_empty()),
            attached: upstream.is_some_and(|rw| rw.connected),
            lease_expired: upstream.is_some_and(|rw| rw.lease_ms == 0),
            staleness: health.staleness_ms.map(Duration::from_millis),
            followers: followers.clone().count(),
            silent_followers: followers
                .filter(|ro| Duration::from_millis(ro.silent_ms) >= SILENT_LINK)
                .count(),
            log: report.failover.clone(),
        }
    }

    /// Whether `address` leads to this node.
    pub fn is_at(&self, address: &str) -> bool {
        self.address == address || self.advertised == address
    }

    /// Whether the last epoch that this node knows is its own.
    pub fn was_last_rw(&self) -> bool {
        let last = self.log.epochs.last();
        last.is_some_and(|last| last.rw == self.id && last.epoch >= self.epoch.max(self.members.epoch))
    }

    /// Whether this node is `member`. One that differs in both name and address may be a copy (F3).
    pub(crate) fn is_member(&self, member: &Member) -> bool {
        self.id == member.node && (self.name == member.name || self.is_at(&member.address))
    }

    /// Whether its own list has its id under another name and address. It has moved, or it is a copy (F3).
    pub(crate) fn is_renamed(&self) -> bool {
        self.members.nodes.iter().any(|member| member.node == self.id && !self.is_member(member))
    }

    /// Whether it has a new id and has not joined with it yet (F3).
    pub(crate) fn has_new_id(&self) -> bool {
        !self.members.nodes.is_empty() && self.members.nodes.iter().all(|member| member.node != self.id)
    }

    /// Whether it is an RO with an epoch lease, which proves that its RW has a quorum lease.
    pub fn is_leased(&self) -> bool {
        self.attached && !self.lease_expired
    }

    /// Whether it is an RO that has lost its link or failed a handshake, and is retrying.
    pub(crate) fn is_attach_failing(&self) -> bool {
        self.log.attach_failing
    }

    /// The time since recovery ended (F11), or on the RW since its process started.
    pub(crate) fn since_recovery(&self) -> Duration {
        self.log.recovered_ms_ago.map_or(self.uptime, Duration::from_millis)
    }

    /// Whether its disk is full or slow, so that another node would make a better RW.
    pub(crate) fn has_bad_disk(&self) -> bool {
        self.disk_full || self.disk_slow || self.disk_wait >= SLOW_DISK
    }

    /// Whether it is an RO whose confirmations count toward commits, and whose disk can take them.
    pub(crate) fn can_confirm(&self, members: &Members) -> bool {
        self.counts_with_space(members) && self.disk_wait < SLOW_DISK
    }

    /// The same, however slow its disk is.
    pub(crate) fn counts_with_space(&self, members: &Members) -> bool {
        let counts = members.nodes.iter().any(|member| member.counts && self.is_member(member));
        self.role == NodeRole::Ro && self.keeps_log && counts && !self.disk_full
    }

    /// How long its WAL writes take, including the one in progress.
    pub(crate) fn flush_time(&self) -> Duration {
        self.disk_wait.max(self.disk_latency.unwrap_or_default())
    }

    /// F17. Whether it may have lost an acknowledged record that a log which reaches `epoch` can lack too. The RW of a
    /// later epoch has inherited all of them.
    pub(crate) fn is_in_doubt(&self, epoch: Epoch) -> bool {
        self.log.doubt.is_some_and(|doubt| doubt >= epoch)
    }

    /// F3, F17. On the last RW, which responds as an RO: whether it may lack records that it has flushed.
    pub(crate) fn may_lack_own_records(&self) -> bool {
        self.is_in_doubt(self.epoch) || self.is_renamed()
    }

    /// F17. Whether a log that ends at `end` has every record that this node may have lost.
    pub(crate) fn is_doubt_covered_by(&self, end: (Epoch, Lsn)) -> bool {
        self.log.doubt.zip(self.log.doubt_limit).is_some_and(|limit| limit <= end)
    }

    /// The end of its log, if it reports that.
    pub(crate) fn end(&self) -> Option<LogPosition> {
        self.log.epochs.last().copied()
    }

    pub(crate) fn committed(&self) -> Option<LogPosition> {
        self.log.committed
    }

    /// Whether this log lacks records that `other` has committed, with no promotion to explain it.
    pub(crate) fn lacks_commits_of(&self, other: &NodeView) -> bool {
        let Some(committed) = other.committed() else { return false };
        let log = &self.log;
        let accounts_for = |end: &LogPosition| {
            let is_same_epoch = (end.epoch, end.rw) == (committed.epoch, committed.rw);
            end.epoch >= committed.epoch.next_term() || (is_same_epoch && end.lsn >= committed.lsn)
        };
        let is_too_old_to_tell = log.epochs.first().is_some_and(|first| committed.epoch < first.epoch);
        !is_too_old_to_tell && !log.epochs.iter().any(accounts_for)
    }

    /// Whether this node must have everything that `other` has committed: it flushed those records as the RW,
    /// and has seen no promotion since.
    pub(crate) fn owes_commits_to(&self, other: &NodeView) -> bool {
        let known = self.epoch.max(self.members.epoch);
        !self.fsync_off
            && other.committed().is_some_and(|at| at.rw == self.id && known < at.epoch.next_term())
    }

    /// Whether `witness` proves that this node's disk was rolled back. This view must not be the older one.
    pub(crate) fn is_rolled_back(&self, witness: &NodeView) -> bool {
        self.owes_commits_to(witness) && self.lacks_commits_of(witness)
    }
}
