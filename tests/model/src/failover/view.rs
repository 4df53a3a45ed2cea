//! Translates between the model's compact state and the types of [`headwater_failover`].

use std::hash::Hash;

use headwater_failover::{NodeRole, NodeView};
use headwater_protocol::election::{ElectionMethod, ElectionPermit};
use headwater_protocol::status::{FailoverStatus, LogPosition};
use headwater_protocol::{Epoch, LastRecord, Lsn};
use uuid::Uuid;

use super::node::Node;
use super::{Failover, Mutant, Set, State};

/// The cluster's name. An empty string needs no allocation.
pub(super) const CLUSTER: &str = "";

/// A host's address, which is also its node's name.
pub(super) fn address(host: usize) -> String {
    host.to_string()
}

pub(super) fn host_at(address: &str) -> usize {
    address.parse().expect("every address is a host's index")
}

pub(super) fn uuid(id: usize) -> Uuid {
    Uuid::from_bytes([id as u8 + 1; 16])
}

pub(super) fn id_of(uuid: Uuid) -> usize {
    usize::from(uuid.as_bytes()[0] - 1)
}

fn permit(epoch: Epoch) -> ElectionPermit {
    ElectionPermit::new(epoch, ElectionMethod::Voters)
}

impl Node {
    pub(super) fn last_record(&self) -> LastRecord {
        let epoch = self.log.last().map(|record| record.epoch).unwrap_or_default();
        LastRecord { epoch, lsn: Lsn::new(self.log.len() as u64), ..LastRecord::default() }
    }

    pub(super) fn failover_status(&self) -> FailoverStatus {
        let log = &self.log;
        let position = |at: usize| LogPosition::new(log[at].epoch, uuid(log[at].rw), Lsn::new(at as u64 + 1));
        let ends_epoch = |at: &usize| log.get(at + 1).is_none_or(|next| next.epoch != log[*at].epoch);
        let mut status = FailoverStatus {
            candidate: self.promises.is_candidate(),
            rollback_detected: self.rollback_detected,
            doubt: self.doubt,
            epochs: (0..log.len()).filter(ends_epoch).map(position).collect(),
            committed: self.committed.checked_sub(1).map(position),
            ..FailoverStatus::default()
        };
        status.annotations.election_permit = self.list.permit.map(permit);
        status
    }
}

impl State {
    /// Everything that [`Failover::view`] reads. Views cannot be hashed themselves.
    pub(super) fn view_key(&self, host: usize) -> impl Hash {
        let node = &self.nodes[host];
        let role = (node.is_rw(), node.promises.is_candidate(), node.epoch, node.promises.current().epoch);
        let links = (node.upstream, node.rw(), node.rollback_detected, self.followers(host).len());
        (host, node.id, role, links, &node.log, node.committed, node.list, node.replicas, node.doubt)
    }
}

impl Failover {
    /// The status response of `host`.
    pub(super) fn view(&self, state: &State, host: usize) -> NodeView {
        let node = &state.nodes[host];
        let mode = self.mode_of(node).mode;
        let mut view = NodeView { id: uuid(node.id), ..NodeView::default() };
        (view.name, view.address, view.advertised) = (address(host), address(host), address(host));
        view.cluster = CLUSTER.into();
        view.members = node.list.members();
        if !view.members.nodes.is_empty() {
            (view.cluster_id, view.commit) = (Some(Uuid::max()), Some(mode));
        }
        view.role = match (node.is_rw(), node.promises.is_candidate()) {
            (true, _) => NodeRole::Rw,
            (false, true) => NodeRole::Candidate,
            (false, false) => NodeRole::Ro,
        };
        (view.epoch, view.promised) = (node.epoch, node.promises.current().epoch);
        view.keeps_log = true;
        view.received = Lsn::new(node.log.len() as u64);
        (view.upstream, view.attached) = (node.upstream.map(address), node.rw().is_some());
        view.followers = state.followers(host).len().into();
        view.log = node.failover_status();
        let log = &mut view.log;
        log.annotations.commit_auto = Some(self.auto && !self.is(Mutant::LossAccepted));
        log.doubt.take_if(|_| self.is(Mutant::DoubtHidden));
        if self.is(Mutant::PermitInherited) && node.list.permit.is_some() {
            log.annotations.election_permit = Some(permit(node.list.epoch));
        }
        view
    }

    pub(super) fn views(&self, state: &State, hosts: Set) -> Vec<NodeView> {
        hosts.iter().map(|host| self.view(state, host)).collect()
    }
}
