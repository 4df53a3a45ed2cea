//! How an RW regains a member that has promised an epoch which never started (F27).
//!
//! Promises never expire, so only a later term lets that member attach again. The RW starts one by a switchover.
//! If it cannot commit, and the ROs do not elect without it, it steps down instead.

use std::time::Duration;

use headwater_protocol::Epoch;

use crate::promotion::{Mode, Request};
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// The wait before a switchover doubles at most this often.
const DOUBLINGS_MAX: u32 = 4;

/// What the RW does about an abandoned promise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Remedy {
    /// It runs this switchover.
    Switchover(Request),
    /// It promises this epoch too, and takes part in the election as an RO.
    StepDown(Epoch),
}

/// One node's observations of its members' promises.
#[derive(Clone, Debug, Default)]
pub struct AbandonedPromises {
    /// The open promise in the last survey, and when it first appeared.
    seen: Option<(Epoch, Duration)>,
    /// The switchovers since this node was last an RW with all its members. Each one interrupts writes.
    attempts: u32,
}

impl AbandonedPromises {
    /// Records a check of this node. Returns whether it needs a survey: it is an RW that lacks a member.
    pub fn must_survey(&mut self, own: &NodeView) -> bool {
        let is_rw = own.role == NodeRole::Rw;
        let lacks_member = own.followers + 1 < own.members.nodes.len();
        if is_rw && !lacks_member {
            *self = AbandonedPromises::default();
        }
        is_rw && lacks_member
    }

    /// What to do, once a member has kept the same promise for `grace`. This node is the first of `nodes`.
    pub fn plan(&mut self, nodes: &[NodeView], grace: Duration, now: Duration) -> Option<Remedy> {
        let rw = nodes.first().filter(|own| own.role == NodeRole::Rw)?;
        let is_member = |node: &&NodeView| rw.members.nodes.iter().any(|member| node.is_member(member));
        let ros = nodes.iter().filter(is_member).filter(|node| node.role == NodeRole::Ro && node.keeps_log);
        let promised = ros.clone().map(|ro| ro.promised).max().filter(|promised| *promised > rw.epoch);
        self.seen.take_if(|(epoch, _)| Some(*epoch) != promised);
        let (promised, since) = *self.seen.get_or_insert((promised?, now));
        let wait = grace * (1 << self.attempts.min(DOUBLINGS_MAX));
        // No node becomes the RW during an etcd outage.
        if now < since + wait || rw.etcd_failing {
            return None;
        }
        let remedy = if ros.clone().any(|ro| ro.is_leased() && !ro.has_bad_disk() && !ro.etcd_failing) {
            Remedy::Switchover(Request::new(Mode::Switchover, None, Epoch::NONE))
        } else if is_needed_for_an_election(rw, ros, now >= since + wait * 2) {
            Remedy::StepDown(promised)
        } else {
            return None;
        };
        self.seen = None;
        self.attempts += 1;
        Some(remedy)
    }
}

/// Whether `rw` cannot commit, and completes a quorum that could elect and then commit.
///
/// ROs that are a quorum by themselves go first (F14), until their election `is_overdue`. Their number does not prove that they
/// can elect: the promise of one with a new id or a log in doubt counts for less (F3, F17).
fn is_needed_for_an_election<'a>(
    rw: &'a NodeView,
    ros: impl Iterator<Item = &'a NodeView> + Clone,
    is_overdue: bool,
) -> bool {
    let all = ros.clone().chain([rw]);
    let quorum = Quorum::of(all.clone());
    let cannot_commit =
        quorum.replicas().is_some_and(|k| rw.followers.saturating_sub(rw.silent_followers) < k);
    cannot_commit
        && (is_overdue || !quorum.is_met_by(ros))
        && quorum.is_met_by(all.clone())
        && all.count() >= quorum.commit_size()
}
