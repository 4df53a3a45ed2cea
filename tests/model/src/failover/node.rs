//! One host: its disk and its process.

use headwater_failover::authority::{Act, Condition};
use headwater_failover::follower::Follower;
use headwater_failover::promise::Promises;
use headwater_protocol::Epoch;
use headwater_protocol::order::Pledge;

use super::Set;
use super::attach::Handshake;
use super::membership::List;

/// A log record. Records are ordered like their LSNs (E2).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Record {
    pub(super) epoch: Epoch,
    /// Writes are numbered in the order of their appends. The first record of an epoch is not a write.
    pub(super) write: Option<u8>,
    /// The id of the epoch's RW.
    pub(super) rw: usize,
}

pub(super) fn writes(log: &[Record]) -> Set {
    log.iter().filter_map(|record| record.write.map(usize::from)).collect()
}

/// An epoch history: the first record of each epoch, and its index.
pub(super) type Starts = Vec<(u8, Record)>;

pub(super) fn starts(log: &[Record]) -> Starts {
    (0..).zip(log.iter().copied()).filter(|(_, record)| record.write.is_none()).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    Rw,
    /// An RW that rejects writes and still ships its log.
    SteppingDown,
    Ro,
    Down,
}

/// The memory of an RW.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Primary {
    /// The number of records at the end of the log that a crash loses.
    pub(super) unflushed: usize,
    /// The number of records that it started with.
    pub(super) recovered: usize,
    /// By id: the number of records that each RO has reported.
    pub(super) received: [u8; Set::CAPACITY],
    /// Whether it holds the quorum lease. The leases of its ROs end no later.
    pub(super) has_lease: bool,
    /// The ids that count toward the commit quorum.
    pub(super) counted: Set,
    /// The ids that have persisted its latest member list.
    pub(super) has_list: Set,
    pub(super) refused_history: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Node {
    pub(super) id: usize,
    pub(super) role: Role,
    /// The latest epoch that it has served or followed.
    pub(super) epoch: Epoch,
    pub(super) promises: Promises,
    pub(super) log: Vec<Record>,
    /// The number of records that its readers see.
    pub(super) committed: usize,
    pub(super) list: List,
    /// With `--auto`: the number of ROs that its stored commit mode waits for.
    pub(super) replicas: u8,
    /// The host of its last RW.
    pub(super) upstream: Option<usize>,
    pub(super) follower: Follower,
    /// On an RO: the history that it has adopted. Its log may not have reached the last epochs.
    pub(super) history: Starts,
    /// On an RO: a response that it has not processed yet.
    pub(super) handshake: Option<Handshake>,
    pub(super) rollback_detected: bool,
    /// The latest epoch whose records its log may have lost.
    pub(super) doubt: Option<Epoch>,
    pub(super) primary: Primary,
}

impl Node {
    pub(super) fn empty(id: usize, role: Role) -> Node {
        Node {
            id,
            role,
            epoch: Epoch::NONE,
            promises: Promises::new(Pledge::default()),
            log: Vec::new(),
            committed: 0,
            list: List::default(),
            replicas: 0,
            upstream: None,
            follower: Follower::new(Epoch::NONE),
            history: Starts::new(),
            handshake: None,
            rollback_detected: false,
            doubt: None,
            primary: Primary::default(),
        }
    }

    /// A process in `role` that has only this node's disk.
    pub(super) fn reopened(&self, role: Role) -> Node {
        let log = &self.log[..self.durable()];
        // A node that has followed an epoch and received none of its records forgets that epoch.
        let epoch = log.last().map_or(Epoch::NONE, |last| last.epoch);
        Node {
            epoch,
            follower: Follower::new(epoch),
            history: starts(log),
            promises: Promises::new(self.promises.current()),
            log: log.to_vec(),
            committed: self.committed.min(self.durable()),
            list: self.list,
            replicas: self.replicas,
            upstream: self.upstream,
            doubt: self.doubt.filter(|doubt| *doubt >= epoch),
            ..Node::empty(self.id, role)
        }
    }

    pub(super) fn is_rw(&self) -> bool {
        matches!(self.role, Role::Rw | Role::SteppingDown)
    }

    /// The host that this RO is attached to. Its process may have died.
    pub(super) fn rw(&self) -> Option<usize> {
        self.upstream.filter(|_| self.follower.is_following())
    }

    pub(super) fn durable(&self) -> usize {
        self.log.len() - self.primary.unflushed
    }

    pub(super) fn visible(&self) -> &[Record] {
        &self.log[..self.committed]
    }

    /// Whether this RW may `act`. Its leases can outlast its process, so the model never counts on the end of its epoch.
    pub(super) fn may(&self, act: Act) -> bool {
        let holds = |condition| match condition {
            Condition::Running | Condition::LeaderLease => true,
            Condition::AcceptsWrites => self.role == Role::Rw,
            Condition::LogConfirmed => self.is_confirmed(),
            // The model's clocks never stop, so a confirmation proves no more than the lease.
            Condition::QuorumLease | Condition::Confirmed => self.primary.has_lease,
        };
        act.check(holds).is_ok()
    }

    /// W8: an RW serves no reads until its recovered log has committed.
    pub(super) fn is_confirmed(&self) -> bool {
        self.committed >= self.primary.recovered
    }
}
