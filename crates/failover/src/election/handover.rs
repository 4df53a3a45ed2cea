//! When an RW with a full disk passes its role on (F16).
//!
//! Such an RW rejects writes before it appends them, so the ROs see no fault. It can still ship its log, and so
//! runs a switchover, which loses no write in any commit mode.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_protocol::Epoch;
use headwater_protocol::replication::Member;
use thiserror::Error;
use uuid::Uuid;

use super::Position;
use crate::promotion::{Mode, Request};
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// The wait before a handover doubles at most this often.
const DOUBLINGS_MAX: u32 = 7;

/// How an RW gives up its role.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Departure {
    /// It runs this promotion.
    Switchover(Request),
    /// It releases the leader key, because it cannot connect to the ROs that are attached to it. They elect a successor.
    Resign,
}

/// Why an RW keeps its role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum NoHandover {
    /// Space has returned, or it is no longer the RW.
    #[error("the disk is no longer full")]
    HasSpace,
    /// Its requests to etcd fail.
    #[error("etcd is unavailable")]
    NoEtcd,
    /// Fewer than *k* + 1 ROs are running, have space and could follow at once.
    #[error("too few ROs are ready for the next RW to commit without this node")]
    TooFewRos,
    /// No switchover is possible, and an election could lose writes.
    #[error("no attached RO can take over")]
    NoTarget,
}

/// One node's observations of its own disk.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Handover {
    /// Since when every check has found an RW whose log cannot grow.
    full_since: Option<Duration>,
    /// The attempts since it was last an RW with space. An RW needs more space than an RO, so nodes whose disks are
    /// all nearly full pass the role back and forth.
    attempts: u32,
    /// The nodes whose disks were full when they last responded.
    full_nodes: BTreeSet<Uuid>,
}

impl Handover {
    /// Records a check of this node. Returns whether its disk has been full for `ttl`; a shorter shortage is not
    /// worth a switchover.
    pub fn is_due(&mut self, own: &NodeView, ttl: Duration, now: Duration) -> bool {
        self.full_since = own.log_cannot_grow.then(|| self.full_since.unwrap_or(now));
        if own.role == NodeRole::Rw && !own.log_cannot_grow {
            *self = Handover::default();
        }
        self.full_since.is_some_and(|since| now >= since + ttl * (1 << self.attempts.min(DOUBLINGS_MAX)))
    }

    /// Whether `own` resigns, because its switchover from `epoch` has stalled. Stepping down takes a flush, and the ROs
    /// cannot notice a hung one while no write waits for it.
    pub fn resigns_if_stalled(own: &NodeView, epoch: Epoch) -> bool {
        own.role == NodeRole::Rw && own.epoch == epoch && Quorum::of([own].into_iter()).fences()
    }

    /// What to do, given the responding `nodes`, of which this node is the first. Each attempt doubles the wait for the
    /// next.
    pub fn plan(&mut self, nodes: &[NodeView], published: &[Position]) -> Result<Departure, NoHandover> {
        let rw = nodes.first().filter(|own| own.log_cannot_grow).ok_or(NoHandover::HasSpace)?;
        // No node becomes the RW during an etcd outage.
        if rw.etcd_failing {
            return Err(NoHandover::NoEtcd);
        }
        let quorum = Quorum::of(nodes.iter());
        let replicas = quorum.replicas().ok_or(NoHandover::TooFewRos)?;
        self.full_nodes.retain(|id| nodes.iter().all(|node| node.id != *id));
        self.full_nodes.extend(nodes.iter().filter(|node| node.disk_full).map(|node| node.id));
        let able = nodes.iter().filter(|ro| ro.can_confirm(&quorum.members));
        let attached = able.clone().filter(|ro| ro.epoch == rw.epoch && ro.is_leased());
        // An RO that is cut off from this node may still follow the next RW. Its key in etcd shows that it is running.
        let shut_out = able.filter(|ro| !ro.attached && ro.is_attach_failing()).count();
        let is_running = |member: &&Member| member.counts && published.iter().any(|at| at.id == member.node);
        let missing = quorum.missing(nodes.iter()).into_iter();
        let silent =
            missing.filter(is_running).filter(|member| !self.full_nodes.contains(&member.node)).count();
        if attached.clone().count() + shut_out + silent <= replicas {
            return Err(NoHandover::TooFewRos);
        }
        // F4. The log must reach a commit quorum while this node steps down.
        let departure = if attached.clone().count() >= replicas.max(1) {
            let targets = attached.filter(|ro| super::reaches_etcd(ro, published));
            let target = targets.max_by_key(|ro| (!ro.has_bad_disk(), ro.received));
            let address = target.ok_or(NoHandover::NoTarget)?.address.clone();
            Departure::Switchover(Request::new(Mode::Switchover, Some(address), Epoch::NONE))
        } else if quorum.fences() && rw.followers >= replicas && silent > 0 {
            Departure::Resign
        } else {
            return Err(NoHandover::NoTarget);
        };
        (self.full_since, self.attempts) = (None, self.attempts + 1);
        Ok(departure)
    }
}
