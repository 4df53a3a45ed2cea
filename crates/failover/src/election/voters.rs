//! What takes the place of the leader key in an election without etcd (F26).
//!
//! The key names the node to watch, and keeps a second attempt from starting. Here each voter works both out from the
//! statuses that it sees. It may be wrong, which costs time but no write.

use std::time::Duration;

use headwater_protocol::Epoch;
use uuid::Uuid;

use super::Position;
use super::preemption::TERMS_MAX;
use crate::leaving::can_promise;
use crate::promotion::{Contention, Survey};
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// For how many election timeouts an attempt that holds promises may lack a candidate.
const PROMISED_TIMEOUTS: u32 = 2;
/// The same if a silent member may be its candidate, which is silent while it starts its epoch.
const CANDIDATE_TIMEOUTS: u32 = 5;

/// Without etcd, this takes the place of its TTL: the time after which an RW that responds, but cannot commit, is replaced.
/// It exceeds the election `timeout`, so that slow flushes cause no series of elections.
pub fn stall_timeout(timeout: Duration) -> Duration {
    timeout * 5
}

/// The node that has the RW's role, or is about to take it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incumbent {
    /// Its id.
    pub node: Uuid,
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// Its epoch.
    pub epoch: Epoch,
}

impl Incumbent {
    /// The RW that wrote the end of the log of `own`.
    fn known_to(own: &NodeView) -> Option<Incumbent> {
        let end = own.end()?;
        let member = own.members.nodes.iter().find(|member| member.node == end.rw);
        // An RW that has left the list has ended. Probing this node shows as much.
        let (name, address) = member.map_or((&own.name, &own.address), |rw| (&rw.name, &rw.address));
        Some(Incumbent { node: end.rw, name: name.clone(), address: address.clone(), epoch: end.epoch })
    }

    /// The candidate or RW of the latest epoch among `nodes`, unless a later one has started.
    fn among(nodes: &[NodeView]) -> Option<Incumbent> {
        let started = nodes.iter().map(|node| node.epoch).max()?;
        let claims = nodes.iter().filter_map(|node| match node.role {
            NodeRole::Rw => Some((node.epoch, node)),
            NodeRole::Candidate => Some((node.promised, node)),
            NodeRole::Ro => None,
        });
        let (epoch, node) = claims.filter(|(epoch, _)| *epoch >= started).max_by_key(|(epoch, _)| *epoch)?;
        Some(Incumbent { node: node.id, name: node.name.clone(), address: node.address.clone(), epoch })
    }
}

/// One voter's belief about the role, and about other attempts to take it.
#[derive(Clone, Debug, Default)]
pub struct VoterView {
    incumbent: Option<Incumbent>,
    /// The latest open promise in the last survey, and when it first appeared.
    open_promise: Option<(Epoch, Duration)>,
}

impl VoterView {
    /// The node to watch.
    pub fn incumbent(&self) -> Option<&Incumbent> {
        self.incumbent.as_ref()
    }

    /// Records this voter's status. An incumbent from a survey stays until the voter's log reaches that epoch.
    pub fn observe(&mut self, own: &NodeView) {
        let epoch = |incumbent: &Option<Incumbent>| incumbent.as_ref().map(|incumbent| incumbent.epoch);
        let known = Incumbent::known_to(own);
        if epoch(&known) > epoch(&self.incumbent) || (own.is_leased() && epoch(&known) == Some(own.epoch)) {
            self.incumbent = known;
        }
    }

    /// Records the responding `nodes`. Returns whether an election must wait: they show another incumbent, or an attempt
    /// that may still be running. Each term that has produced no RW lengthens that wait, so that slow attempts complete.
    pub fn defers(&mut self, nodes: &[NodeView], timeout: Duration, now: Duration) -> bool {
        let found = Incumbent::among(nodes);
        let survey = Survey::new(nodes.to_vec());
        let promised = Some(survey.promised()).filter(|promised| *promised > survey.epoch());
        self.open_promise.take_if(|(epoch, _)| Some(*epoch) != promised);
        let since = promised.map(|epoch| self.open_promise.get_or_insert((epoch, now)).1);
        if found.is_some() && found != self.incumbent {
            self.incumbent = found;
            return true;
        }
        let timeouts = match survey.contention(survey.epoch()) {
            Contention::Won(_) => return true,
            Contention::CandidateUnknown => CANDIDATE_TIMEOUTS,
            _ => PROMISED_TIMEOUTS,
        };
        let terms =
            (survey.promised().get() / Epoch::TERM).saturating_sub(survey.epoch().get() / Epoch::TERM);
        since.is_some_and(|since| now < since + timeout * timeouts * terms.clamp(1, TERMS_MAX) as u32)
    }
}

/// Whether the responding `nodes` may elect, once their RW has ended: the detached ROs are a promotion quorum, and the next RW
/// could commit. That counts a node with a new id or an empty disk, which can join only once there is an RW.
pub(super) fn may_fill_vacancy(nodes: &[NodeView]) -> bool {
    let quorum = Quorum::of(nodes.iter());
    let takes_part = nodes.iter().filter(|node| can_promise(node, &quorum.members));
    let detached = takes_part.clone().filter(|node| node.role == NodeRole::Ro && !node.attached);
    quorum.fences() && quorum.is_met_by(detached) && takes_part.count() >= quorum.commit_size()
}

/// The positions that `nodes` would publish in etcd.
pub fn positions_of(nodes: &[NodeView]) -> Vec<Position> {
    nodes.iter().map(|node| Position::new(node.id, node.epoch, node.received)).collect()
}
