//! The role in which a node starts (F1 to F3).

use std::net::SocketAddr;

use headwater_protocol::replication::{Hello, Members};
use headwater_protocol::{CommitMode, Epoch};
use uuid::Uuid;

use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// What `rw-node` does with an empty data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bootstrap<'a> {
    /// No peer belongs to the cluster: create it.
    Create,
    /// This peer belongs to the cluster: join as an RO.
    Join(&'a NodeView),
    /// The peer at this address has not responded, and may belong to the cluster.
    WaitFor(&'a str),
}

/// F1. `required` are the peers that must respond before the cluster named `cluster` is created.
pub fn bootstrap<'a>(cluster: &str, required: &'a [String], responses: &'a [NodeView]) -> Bootstrap<'a> {
    // A node that has quarantined its log still has its member list.
    let belongs = |peer: &&NodeView| {
        peer.cluster == cluster && (peer.cluster_id.is_some() || !peer.members.nodes.is_empty())
    };
    if let Some(peer) = responses.iter().find(belongs) {
        return Bootstrap::Join(peer);
    }
    let silent = required.iter().find(|address| !responses.iter().any(|peer| peer.is_at(address)));
    silent.map_or(Bootstrap::Create, |address| Bootstrap::WaitFor(address))
}

/// How many hosts the addresses of one name stand for. Each IP version lists the same hosts, so the one with the most counts.
pub fn count_hosts(addresses: &[SocketAddr]) -> usize {
    let v4 = addresses.iter().filter(|address| address.is_ipv4()).count();
    v4.max(addresses.len() - v4)
}

/// F1. One of the hosts behind a name in `peers` that has yet to respond, if any. `has_responded` includes this node.
///
/// A node may listen on only one IP version, so either one suffices if it lists [all hosts](count_hosts).
pub fn silent_host(hosts: &[SocketAddr], has_responded: impl Fn(SocketAddr) -> bool) -> Option<SocketAddr> {
    let (v4, v6): (Vec<SocketAddr>, Vec<SocketAddr>) = hosts.iter().partition(|host| host.is_ipv4());
    let longest = [v4, v6].into_iter().filter(|version| version.len() == count_hosts(hosts));
    longest.map(|version| version.into_iter().find(|host| !has_responded(*host))).min().flatten()
}

/// Whether a node's own files allow it to resume as the RW. If so, it asks the members: see [`objection`].
pub fn may_resume(own: &NodeView) -> bool {
    own.was_last_rw() && own.promised <= own.epoch
}

/// F17. Whether the last RW may lack acknowledged records or members. Resuming would make the ROs drop those records,
/// so it takes its role back only by a [promotion](crate::promotion::Mode::Resume).
pub fn needs_promotion(own: &NodeView) -> bool {
    let quorum = Quorum::of([own].into_iter());
    own.was_last_rw() && quorum.fences() && (own.is_in_doubt(own.epoch) || own.members.nodes.is_empty())
}

/// F17. Whether a node uses its `configured` commit mode instead of the `stored` one. A copy's mode is as old as its log, and
/// `local` would waive the quorum that protects the later writes.
pub fn distrusts_commit(doubt: Option<Epoch>, stored: Option<CommitMode>, configured: CommitMode) -> bool {
    doubt == Some(Epoch::MAX) && stored == Some(CommitMode::Local) && configured.replicas() > 0
}

/// F17. Whether a node is a copy of a cluster's only member. Unless that cluster has grown since, no other node can have
/// more of its log.
pub fn is_lone_copy(id: Uuid, doubt: Option<Epoch>, members: &Members) -> bool {
    doubt == Some(Epoch::MAX) && matches!(&members.nodes[..], [only] if only.node == id)
}

/// What a node that has nobody to ask must assume, in order to serve alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assumption {
    /// F1. Its data directory is empty, and there is no cluster yet.
    NoCluster,
    /// F17. It is a [lone copy](is_lone_copy), and the cluster with this id has had no other voter since.
    OnlyVoter(Uuid),
}

impl Assumption {
    /// The cluster id in the status of a node that listens with this assumption. Other clusters send such a node no order.
    pub fn cluster_id(self) -> Option<Uuid> {
        match self {
            Assumption::NoCluster => None,
            Assumption::OnlyVoter(cluster_id) => Some(cluster_id),
        }
    }

    /// The assumption of a node that is still listening. Only such a node reports no id of its own.
    pub fn of(node: &NodeView) -> Option<Assumption> {
        node.id.is_nil().then(|| node.cluster_id.map_or(Assumption::NoCluster, Assumption::OnlyVoter))
    }

    /// Whether it is false, given that `caller` looks for its RW at this node's address.
    pub fn is_refuted_by(self, caller: Caller) -> bool {
        match self {
            Assumption::NoCluster => caller.cluster_id.is_some() && !caller.is_embedded,
            // A non-voter has acknowledged no write, and must not block the restore of a one-node cluster.
            Assumption::OnlyVoter(id) => caller.cluster_id == Some(id) && caller.knows_second_voter,
        }
    }
}

/// A replica that looks for its RW, as evidence against an [`Assumption`].
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    cluster_id: Option<Uuid>,
    is_embedded: bool,
    /// Whether it is a voter, or has heard of one besides its RW.
    knows_second_voter: bool,
}

impl From<&Hello> for Caller {
    fn from(hello: &Hello) -> Caller {
        Caller {
            cluster_id: hello.cluster_id,
            is_embedded: hello.is_embedded(),
            knows_second_voter: hello.keeps_log,
        }
    }
}

impl From<&NodeView> for Caller {
    fn from(ro: &NodeView) -> Caller {
        let knows_second_voter = ro.keeps_log || ro.members.nodes.len() > 1;
        Caller { cluster_id: ro.cluster_id, is_embedded: false, knows_second_voter }
    }
}

/// F28. How many voters a new cluster expects: this node, and each of its `peers` that has not responded as a non-voter.
pub fn expected_voters(peers: &[String], responses: &[NodeView]) -> usize {
    let is_non_voter = |address: &str| responses.iter().any(|peer| peer.is_at(address) && !peer.keeps_log);
    1 + peers.iter().filter(|address| !is_non_voter(address)).count()
}

/// Why the last RW must start as an RO.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Objection {
    /// The peer runs with this node's id.
    DuplicateId,
    /// The peer has committed records that this node has lost.
    RolledBack,
    /// The peer has seen or promised a later epoch, or knows another RW of this one.
    Superseded,
}

impl Objection {
    /// F3: the cluster expects records under this id that this disk may not have.
    pub fn needs_new_id(self) -> bool {
        self != Objection::Superseded
    }
}

/// F2. The strongest objection and the peer that raises it. `own` is not serving, so no response is its own.
///
/// Silent members raise none. Requiring *n* - *k* responses would detect every rollback that a member can
/// prove, but keep a three-node cluster down if the RW restarts while one RO is away.
pub fn objection<'a>(own: &NodeView, responses: &'a [NodeView]) -> Option<(Objection, &'a NodeView)> {
    let of = |peer: &NodeView| {
        // The original of a copied directory may be out of reach while its ROs are not.
        let follows_another =
            peer.attached && !peer.lease_expired && peer.upstream.as_ref().is_some_and(|rw| !own.is_at(rw));
        let serves_this_epoch = (peer.role == NodeRole::Rw || follows_another) && peer.epoch == own.epoch;
        if peer.id == own.id {
            Some(Objection::DuplicateId)
        } else if own.is_rolled_back(peer) {
            Some(Objection::RolledBack)
        } else {
            (serves_this_epoch || peer.epoch.max(peer.promised) > own.epoch).then_some(Objection::Superseded)
        }
    };
    // A member's address may belong to another cluster by now. A member that has lost its log still has its promise.
    let is_member = |peer: &NodeView| own.members.nodes.iter().any(|member| peer.is_member(member));
    let belongs = |peer: &&NodeView| {
        peer.cluster_id == own.cluster_id || (peer.cluster_id.is_none() && is_member(peer))
    };
    let peers = responses.iter().filter(belongs);
    peers.filter_map(|peer| Some((of(peer)?, peer))).min_by_key(|(objection, _)| *objection as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_of_one_ip_version_must_respond() {
        let parse = |text: &str| Vec::from_iter(text.split_whitespace().map(|host| host.parse().unwrap()));
        for (hosts, responding, expected) in [
            ("10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", "10.0.0.1:1 10.0.0.2:1", "10.0.0.3:1"),
            ("10.0.0.1:1 10.0.0.2:1", "10.0.0.1:1 10.0.0.2:1", ""),
            ("[::1]:1 127.0.0.1:1", "127.0.0.1:1", ""),
            ("[::1]:1 127.0.0.1:1", "[::1]:1", ""),
            ("[::1]:1 127.0.0.1:1", "", "127.0.0.1:1"),
            ("[fd00::1]:1 10.0.0.1:1 10.0.0.2:1", "[fd00::1]:1 10.0.0.1:1", "10.0.0.2:1"),
        ] {
            let responding: Vec<SocketAddr> = parse(responding);
            assert_eq!(silent_host(&parse(hosts), |host| responding.contains(&host)), parse(expected).pop());
        }
    }
}
