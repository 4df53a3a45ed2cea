//! The one cluster that a client uses. An address proves nothing: a node of another cluster may have taken it.

use std::sync::OnceLock;

use headwater_protocol::replication::is_unknown_address;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Error, Lsn};
use parking_lot::Mutex;
use tracing::warn;
use uuid::Uuid;

use crate::ClientError;

/// The cluster id. Once set, it never changes.
pub(crate) struct ClusterPin {
    id: OnceLock<Uuid>,
    /// The seed addresses. A single seed determines the cluster without a survey.
    seeds: Vec<String>,
    /// Why the last survey could not choose between clusters.
    conflict: Mutex<Option<ClientError>>,
}

/// A node that responded to a survey.
pub(super) struct Responder<'a> {
    pub(super) address: &'a str,
    pub(super) is_seed: bool,
    pub(super) report: &'a NodeStatus,
}

impl ClusterPin {
    pub(super) fn new(seeds: &[String]) -> ClusterPin {
        ClusterPin { id: OnceLock::new(), seeds: seeds.to_vec(), conflict: Mutex::default() }
    }

    /// Pins a cluster, unless one is pinned.
    pub(crate) fn set(&self, id: Uuid) {
        self.id.get_or_init(|| id);
    }

    pub(crate) fn get(&self) -> Option<Uuid> {
        self.id.get().copied()
    }

    /// Whether a cluster is pinned, and has this id.
    pub(super) fn is(&self, id: Option<Uuid>) -> bool {
        id.is_some() && self.id.get() == id.as_ref()
    }

    /// Pins the cluster that a survey shows, unless one is pinned. `responders` must start with the seeds, in order.
    pub(super) fn decide(&self, responders: &[Responder<'_>]) -> Result<(), ClientError> {
        if self.id.get().is_some() {
            return Ok(());
        }
        let choice = choose(responders);
        *self.conflict.lock() = choice.clone().err();
        if let Some(id) = choice? {
            self.id.get_or_init(|| id);
            for node in responders {
                if let Err(error) = self.reject_foreign(node.address, node.report.cluster_id) {
                    warn!(%error, "ignoring a node of another cluster");
                }
            }
        }
        Ok(())
    }

    /// The error if the seeds disagree, and no cluster is pinned for that reason.
    pub(crate) fn conflict(&self) -> Option<ClientError> {
        self.conflict.lock().clone().filter(|_| self.id.get().is_none())
    }

    /// Fails if the node reports another id than the pinned one.
    pub(crate) fn reject_foreign(&self, address: &str, reported: Option<Uuid>) -> Result<(), ClientError> {
        match (self.id.get(), reported) {
            (Some(pinned), Some(id)) if *pinned != id => {
                let why = format!(
                    "belongs to another cluster: its cluster id is {id}, but this client uses {pinned}"
                );
                Err(ClientError::OtherCluster { address: address.into(), why })
            }
            _ => Ok(()),
        }
    }

    /// Fails unless a node that reports this id may serve reads, writes and watches.
    pub(crate) fn admit(&self, address: &str, reported: Option<Uuid>) -> Result<(), ClientError> {
        match (self.id.get(), reported) {
            (Some(_), Some(_)) => self.reject_foreign(address, reported),
            // A node without a cluster id could join another cluster before it executes the request.
            (Some(_), None) => {
                let why = format!("{address} has not joined a cluster yet");
                Err(Error::ReplicaBehind { applied: Lsn::ZERO, why }.into())
            }
            (None, None) => self.conflict().map_or(Ok(()), Err),
            (None, Some(id)) if self.seeds == [address] => {
                self.id.get_or_init(|| id);
                self.reject_foreign(address, reported)
            }
            // Only a survey can choose the cluster. `Unreachable` makes the caller run one and retry.
            (None, Some(_)) => Err(self.conflict().unwrap_or_else(|| ClientError::Unreachable {
                address: address.into(),
                why: "its cluster id has not been compared with the other nodes' yet".into(),
            })),
        }
    }
}

/// The cluster that the seeds identify; none if no node has joined one.
///
/// Order alone would favour a stray node that is the first seed. Size alone would let one mistyped address divert a
/// client to a larger, unrelated cluster. The largest cluster must therefore also contain the first seed, or list the
/// strays' addresses.
fn choose(responders: &[Responder<'_>]) -> Result<Option<Uuid>, ClientError> {
    let of = |id| responders.iter().filter(move |node| node.report.cluster_id == id);
    let lists = |id, node: &Responder<'_>| {
        let mut listed = of(id).flat_map(|member| mentioned_by(member.report));
        listed.any(|address| address == node.address || address == node.report.address)
    };
    // A node without a cluster id is represented by the nodes that it tries to join.
    let seeds = responders.iter().filter(|node| node.is_seed || lists(None, node));
    let mut seeds: Vec<_> = seeds.filter_map(|node| Some((node.report.cluster_id?, node))).collect();
    if seeds.is_empty() {
        seeds = responders.iter().filter_map(|node| Some((node.report.cluster_id?, node))).collect();
    }
    let Some(&(first, first_node)) = seeds.first() else { return Ok(None) };
    let rivals = |id| seeds.iter().filter(move |(other, _)| *other != id);
    let size = |id| of(Some(id)).count();
    let wins = |&id: &Uuid| {
        rivals(id).all(|(other, node)| size(id) > size(*other) && (id == first || lists(Some(id), node)))
    };
    seeds.iter().map(|(id, _)| *id).find(wins).map(Some).ok_or_else(|| {
        let others: Vec<_> =
            rivals(first).map(|(id, node)| format!("{} (cluster id {id})", node.address)).collect();
        let why = format!(
            "(cluster id {first}) belongs to another cluster than {}: name the nodes of one cluster only",
            others.join(", ")
        );
        ClientError::OtherCluster { address: first_node.address.into(), why }
    })
}

/// The addresses of other nodes in a node's status.
pub(super) fn mentioned_by(status: &NodeStatus) -> impl Iterator<Item = &str> {
    let replicas = status.replicas.iter().map(|replica| &replica.address[..]);
    let members = status.members.nodes.iter().map(|member| &member.address[..]);
    replicas
        .chain(members)
        .chain(status.upstream.iter().map(|upstream| &upstream.address[..]))
        .filter(|address| !address.is_empty() && !is_unknown_address(address))
}

#[cfg(test)]
mod tests;
