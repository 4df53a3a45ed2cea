//! The cluster as a promotion finds it.

use headwater_protocol::Epoch;
use headwater_protocol::replication::{Member, Members};

use super::Refusal;
use crate::addresses::locate_members;
use crate::leaving::can_promise;
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// The nodes of one cluster that responded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survey {
    pub(super) nodes: Vec<NodeView>,
    /// F20. The list whose non-voters take part. It is empty while an RW serves, which needs none and soon removes them.
    listed: Members,
}

/// Evidence of another attempt (F5).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contention<'a> {
    /// None, or an RW serves regardless.
    Quiet,
    /// An attempt holds promises and has no candidate. It is running or was abandoned.
    Promised,
    /// An attempt holds promises, and a member that does not respond may be its candidate.
    CandidateUnknown,
    /// An attempt has chosen this node.
    Won(&'a NodeView),
}

impl Survey {
    /// A survey of these responses.
    pub fn new(mut nodes: Vec<NodeView>) -> Survey {
        locate_members(&mut nodes);
        let mut survey = Survey { nodes, listed: Members::default() };
        if survey.rw().is_none() {
            survey.listed = Quorum::of(survey.nodes.iter()).members;
        }
        survey
    }

    /// The latest epoch that is known to have started.
    pub fn epoch(&self) -> Epoch {
        self.nodes.iter().map(|node| node.epoch).max().unwrap_or_default()
    }

    /// Other attempts, for a command whose first survey found the epoch `since`.
    pub fn contention(&self, since: Epoch) -> Contention<'_> {
        let is_candidate =
            |node: &&NodeView| node.role == NodeRole::Candidate && node.promised > self.epoch();
        let new_rw = self.rw().filter(|rw| rw.epoch >= since.next_term());
        if let Some(winner) = self.nodes.iter().find(is_candidate).or(new_rw) {
            return Contention::Won(winner);
        }
        if !self.has_open_promise() || self.rw().is_some_and(|rw| rw.promised <= rw.epoch) {
            return Contention::Quiet;
        }
        let (quorum, rw) = (Quorum::of(self.nodes.iter()), self.silent_rw());
        if quorum.missing(self.nodes.iter()).iter().all(|member| Some(&*member.address) == rw) {
            Contention::Promised
        } else {
            Contention::CandidateUnknown
        }
    }

    /// The latest epoch that a node has promised.
    pub fn promised(&self) -> Epoch {
        self.nodes.iter().map(|node| node.promised).max().unwrap_or_default()
    }

    /// Whether a node has promised an epoch that no responding node has seen start.
    pub(super) fn has_open_promise(&self) -> bool {
        self.promised() > self.epoch()
    }

    /// The RW, unless it is stale.
    pub(super) fn rw(&self) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.role == NodeRole::Rw && node.epoch == self.epoch())
    }

    /// The last RW, if it responds as an RO with its log intact.
    pub(super) fn former_rw(&self) -> Option<&NodeView> {
        let is_complete = || Quorum::of(self.nodes.iter()).missing(self.nodes.iter()).is_empty();
        let is_listed = |ro: &NodeView| ro.members.nodes.iter().any(|member| ro.is_member(member));
        let last_rws =
            self.ros().filter(|ro| ro.was_last_rw() && ro.epoch == self.epoch() && self.trusts(ro));
        last_rws
            .clone()
            .find(|ro| is_listed(ro))
            .or_else(|| last_rws.filter(|_| self.rw().is_none()).find(|ro| ro.is_renamed() && is_complete()))
    }

    /// The address of the last RW, unless an RO responds there.
    pub(super) fn silent_rw(&self) -> Option<&str> {
        let is_ro = |address: &str| self.nodes.iter().any(|n| n.role != NodeRole::Rw && n.is_at(address));
        let latest = self.nodes.iter().filter(|node| node.epoch == self.epoch());
        latest.filter_map(|ro| ro.upstream.as_deref()).find(|address| !is_ro(address))
    }

    /// Whether a node names `member` as the RW of `epoch`.
    pub(super) fn was_rw_of(&self, epoch: Epoch, member: &Member) -> bool {
        self.nodes.iter().any(|node| match node.log.epochs.iter().find(|end| end.epoch == epoch) {
            Some(end) => end.rw == member.node,
            None => node.epoch == epoch && node.upstream.as_ref() == Some(&member.address),
        })
    }

    /// The ROs that can promise.
    pub(super) fn ros(&self) -> impl Iterator<Item = &NodeView> + Clone {
        self.nodes.iter().filter(|node| node.role == NodeRole::Ro && can_promise(node, &self.listed))
    }

    /// F3. Whether the node can be expected to have what was acknowledged under its id.
    pub(super) fn trusts(&self, node: &NodeView) -> bool {
        // An RW's log grows during the survey, so its view can be older than a witness's.
        node.role == NodeRole::Rw
            || !(node.has_new_id() || self.nodes.iter().any(|witness| node.is_rolled_back(witness)))
    }

    /// The one RO with this name, address or id.
    pub(super) fn resolve(&self, target: &str) -> Result<&NodeView, Refusal> {
        let is_meant = |ro: &&NodeView| ro.name == target || ro.is_at(target) || target.parse() == Ok(ro.id);
        let found: Vec<_> = self.ros().filter(is_meant).collect();
        let Some(first) = found.first() else { return Err(Refusal::NoSuchNode(target.into())) };
        // The operator may mean a member of that name that does not respond.
        let (quorum, rw) = (Quorum::of(self.nodes.iter()), self.silent_rw());
        let silent = quorum.missing(self.nodes.iter()).into_iter().filter(|member| {
            member.name == target && !first.is_at(&member.address) && Some(&*member.address) != rw
        });
        let addresses = found.iter().map(|ro| &ro.address).chain(silent.map(|member| &member.address));
        match addresses.cloned().collect::<Vec<_>>() {
            addresses if addresses.len() > 1 => Err(Refusal::Ambiguous(target.into(), addresses)),
            _ => Ok(first),
        }
    }
}
