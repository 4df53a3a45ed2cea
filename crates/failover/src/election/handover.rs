//! When an RW gives up its role because of its disk (F16).
//!
//! There is one rule for a full, slow or hung disk: it has [stalled](super::stall) the commits for a TTL, and the ROs
//! would commit sooner without this node. The RW then runs a switchover, which loses no write in any commit mode. If it
//! cannot, it resigns, provided that an election loses none either.

use std::collections::BTreeSet;
use std::time::Duration;

use headwater_protocol::Epoch;
use headwater_protocol::replication::Member;
use thiserror::Error;
use uuid::Uuid;

use super::Position;
use super::stall::Stalls;
use crate::promotion::{Mode, Request};
use crate::quorum::Quorum;
use crate::view::SLOW_DISK;
use crate::{NodeRole, NodeView};

/// The wait before a handover doubles at most this often.
const DOUBLINGS_MAX: u32 = 7;
/// A slow RW's successor must flush this many times as fast, so that equally slow disks cause no failover.
const SUCCESSOR_SPEEDUP: u32 = 4;
/// The same for the ROs that the successor's commits wait for.
const FOLLOWER_SPEEDUP: u32 = 2;

/// How an RW gives up its role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Departure {
    /// It runs this promotion.
    Switchover(Request),
    /// It steps down and releases the leader key, because it cannot run a switchover. The ROs elect a successor.
    Resign,
}

/// Why an RW keeps its role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum NoHandover {
    /// Its disk has recovered, or it is no longer the RW.
    #[error("the disk is no longer full or slow")]
    HasSpace,
    /// Neither it nor the ROs reach etcd.
    #[error("etcd is unavailable")]
    NoEtcd,
    /// Fewer than *k* + 1 ROs are running, have a better disk and could follow at once.
    #[error("too few ROs are ready for the next RW to commit without this node")]
    TooFewRos,
    /// No switchover is possible, and an election could lose writes.
    #[error("no RO with a better disk can take over without a risk to writes")]
    NoTarget,
}

/// One node's observations of its own disk.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    stalls: Stalls,
    /// The attempts since it was last an RW with a good disk. An RW needs more space than an RO, so nodes whose disks are
    /// all nearly full pass the role back and forth.
    attempts: u32,
    /// The nodes whose disks were full when they last responded.
    full_nodes: BTreeSet<Uuid>,
}

impl Handover {
    /// Records a check of this node. Returns whether its disk has stalled the commits for `ttl`; a shorter stall is not
    /// worth a change of the RW.
    pub fn is_due(&mut self, own: &NodeView, ttl: Duration, now: Duration) -> bool {
        let is_due = self.stalls.observe(own, ttl * (1 << self.attempts.min(DOUBLINGS_MAX)), now);
        if own.role == NodeRole::Rw && self.stalls.is_empty() && !own.disk_slow {
            self.attempts = 0;
            self.full_nodes.clear();
        }
        is_due
    }

    /// Whether `own` resigns, because its switchover from `epoch` has stalled. Stepping down takes a flush, and the ROs
    /// cannot notice a hung one while no write waits for it.
    pub fn resigns_if_stalled(own: &NodeView, epoch: Epoch) -> bool {
        own.role == NodeRole::Rw && own.epoch == epoch && Quorum::of([own].into_iter()).fences()
    }

    /// What to do, given the responding `nodes`, of which this node is the first. Each attempt doubles the wait for the
    /// next.
    pub fn plan(&mut self, nodes: &[NodeView], published: &[Position]) -> Result<Departure, NoHandover> {
        let rw = nodes.first().filter(|own| own.role == NodeRole::Rw).ok_or(NoHandover::HasSpace)?;
        let is_slow = rw.flush_time() >= SLOW_DISK;
        if !rw.log_cannot_grow && !is_slow {
            return Err(NoHandover::HasSpace);
        }
        let ros = nodes[1..].iter().filter(|ro| ro.role == NodeRole::Ro && ro.keeps_log);
        let is_cut_off = ros.clone().next().is_none();
        // No node becomes the RW during an etcd outage.
        if rw.etcd_failing && !is_cut_off && ros.clone().all(|ro| ro.etcd_failing) {
            return Err(NoHandover::NoEtcd);
        }
        let quorum = Quorum::of(nodes.iter());
        let replicas = quorum.replicas().ok_or(NoHandover::TooFewRos)?;
        self.full_nodes.retain(|id| nodes.iter().all(|node| node.id != *id));
        self.full_nodes.extend(nodes.iter().filter(|node| node.disk_full).map(|node| node.id));
        let is_faster = |ro: &NodeView, speedup| ro.flush_time() * speedup <= rw.flush_time();
        let able = ros.clone().filter(|ro| match rw.log_cannot_grow {
            true => ro.can_confirm(&quorum.members),
            false => ro.counts_with_space(&quorum.members) && is_faster(ro, FOLLOWER_SPEEDUP),
        });
        let attached = able.clone().filter(|ro| ro.epoch == rw.epoch && ro.is_leased());
        // An RO that is cut off from this node may still follow the next RW. Its key in etcd shows that it is running.
        let ready = able.filter(|ro| if ro.attached { ro.epoch == rw.epoch } else { ro.is_attach_failing() });
        let is_published = |id| rw.etcd_failing || published.iter().any(|at| at.id == id);
        let is_running = |member: &&Member| member.counts && is_published(member.node);
        let missing = quorum.missing(nodes.iter()).into_iter();
        let silent =
            missing.filter(is_running).filter(|member| !self.full_nodes.contains(&member.node)).count();
        if ready.clone().count() + silent <= replicas {
            return Err(NoHandover::TooFewRos);
        }
        let can_succeed = |ro: &&NodeView| {
            let is_better = (rw.log_cannot_grow && !ro.lacks_rw_space)
                || (is_slow && ro.flush_time() < SLOW_DISK && is_faster(ro, SUCCESSOR_SPEEDUP));
            is_better && !ro.etcd_failing && is_published(ro.id)
        };
        // F11. A running RW stays rather than lose the writes that a restarted RO has forgotten.
        let electors = ros.filter(|ro| !quorum.may_have_lost_records(ro)).count() + silent;
        let has_successor =
            ready.clone().any(|ro| can_succeed(&ro)) || (is_cut_off && rw.followers >= replicas);
        let may_resign = quorum.fences() && electors >= quorum.size() && has_successor;
        // F4. The log must reach a commit quorum while this node steps down, which takes several flushes.
        let may_switch =
            rw.log_cannot_grow && !rw.etcd_failing && attached.clone().count() >= replicas.max(1);
        let target = attached.filter(can_succeed).max_by_key(|ro| (!ro.has_bad_disk(), ro.received));
        let departure =
            match target {
                Some(target) if may_switch && !(is_slow && may_resign) => Departure::Switchover(
                    Request::new(Mode::Switchover, Some(target.address.clone()), Epoch::NONE),
                ),
                _ if may_resign => Departure::Resign,
                _ => return Err(NoHandover::NoTarget),
            };
        (self.stalls, self.attempts) = (Stalls::default(), self.attempts + 1);
        Ok(departure)
    }
}
