//! The faults of processes and links, from which chaos and the simulator compose their own.

use std::fmt;

use super::FaultTestbed;
use crate::proxy::Block;

/// How the link from one host to another is broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Link {
    /// Every packet is lost. Data in the other direction still arrives.
    DropsPackets,
    /// A firewall drops the connections that the first host opens. Those of the second host work.
    DropsConnections,
    /// The same, but the firewall responds with a reset, as if nothing listened.
    RefusesConnections,
}

impl Link {
    /// What a proxy does to the connections that the first host opens.
    pub fn outgoing_block(self) -> Block {
        match self {
            Link::DropsPackets => Block::HeldToUpstream,
            Link::DropsConnections => Block::Held,
            Link::RefusesConnections => Block::Cut,
        }
    }

    /// What a proxy does to the connections that the second host opens.
    pub fn incoming_block(self) -> Option<Block> {
        (self == Link::DropsPackets).then_some(Block::HeldFromUpstream)
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Link::DropsPackets => "drops packets",
            Link::DropsConnections => "stalls connections",
            Link::RefusesConnections => "refuses connections",
        })
    }
}

/// One fault of processes or links. It lasts until the testbed ends it, at the latest until the cluster is healed.
#[derive(Clone, Copy, Debug)]
pub enum Disruption<'a> {
    /// These nodes are killed, in this order.
    Kill(&'a [usize]),
    /// These nodes are paused, in this order.
    Pause(&'a [usize]),
    /// The links between a node and its peers break in both directions.
    Partition {
        /// The node that is cut off.
        node: usize,
        /// The nodes that it no longer reaches.
        peers: &'a [usize],
        /// How each direction breaks.
        link: Link,
    },
    /// The links between a node and its peers break in one direction.
    OneWayPartition {
        /// The node at one end of each link.
        node: usize,
        /// The nodes at the other ends.
        peers: &'a [usize],
        /// Whether the direction toward `node` breaks, instead of the one away from it.
        is_inbound: bool,
        /// How that direction breaks.
        link: Link,
    },
    /// The link between a node and etcd breaks in both directions.
    CutFromEtcd {
        /// The node that is cut off.
        node: usize,
        /// How each direction breaks.
        link: Link,
    },
}

impl Disruption<'_> {
    /// Logs the fault and injects it.
    pub fn inject(self, bed: &mut impl FaultTestbed) {
        bed.log(self.describe(bed));
        match self {
            Disruption::Kill(nodes) => nodes.iter().for_each(|node| bed.kill(*node)),
            Disruption::Pause(nodes) => nodes.iter().for_each(|node| bed.freeze(*node)),
            Disruption::Partition { node, peers, link } => {
                for &peer in peers {
                    bed.break_link(node, peer, link);
                    bed.break_link(peer, node, link);
                }
            }
            Disruption::OneWayPartition { node, peers, is_inbound: true, link } => {
                peers.iter().for_each(|peer| bed.break_link(*peer, node, link));
            }
            Disruption::OneWayPartition { node, peers, is_inbound: false, link } => {
                peers.iter().for_each(|peer| bed.break_link(node, *peer, link));
            }
            Disruption::CutFromEtcd { node, link } => bed.break_etcd_link(node, link),
        }
    }

    fn describe(self, bed: &impl FaultTestbed) -> String {
        match self {
            Disruption::Kill(nodes) => format!("kill {}", bed.names(nodes)),
            Disruption::Pause(nodes) => format!("pause {}", bed.names(nodes)),
            Disruption::Partition { node, peers, link } => {
                format!("the network between {} and {} {link}", bed.name(node), bed.names(peers))
            }
            Disruption::OneWayPartition { node, peers, is_inbound: true, link } => {
                format!("the network from {} to {} {link}", bed.names(peers), bed.name(node))
            }
            Disruption::OneWayPartition { node, peers, is_inbound: false, link } => {
                format!("the network from {} to {} {link}", bed.name(node), bed.names(peers))
            }
            Disruption::CutFromEtcd { node, link } => {
                format!("the network between {} and etcd {link}", bed.name(node))
            }
        }
    }
}
