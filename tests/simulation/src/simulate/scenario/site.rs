//! Where a cluster runs, and the settings that an operator changes in a move, a restore or a drill.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;

use super::{APPLICATION, NODES_MAX};
use crate::kernel;
use crate::simulate::features::{Feature, Features};

/// A site has a host for each node, and one for etcd.
const HOSTS: usize = NODES_MAX + 1;

/// The groups of hosts. No two overlap.
#[derive(Clone, Copy)]
pub(super) enum Hosts {
    Original,
    Moved,
    Drill,
}

impl Hosts {
    pub(super) fn all(self) -> Range<usize> {
        let first = APPLICATION + 1 + self as usize * HOSTS;
        first..first + HOSTS
    }

    pub(super) fn etcd(self) -> usize {
        self.all().end - 1
    }
}

#[derive(Clone)]
pub(super) struct Site {
    pub(super) hosts: Hosts,
    /// It stays in place when the nodes move.
    pub(super) etcd_host: usize,
    /// A node's name is this and its number.
    pub(super) name_prefix: &'static str,
    /// Whether every node has `peers`.
    pub(super) has_peers: bool,
    /// Whether the nodes have the setting `commit`. Otherwise they depend on the stored mode.
    pub(super) sets_commit: bool,
    pub(super) archive: Option<String>,
    pub(super) offloads: bool,
}

impl Site {
    pub(super) fn original(features: &Features) -> Site {
        Site {
            hosts: Hosts::Original,
            etcd_host: Hosts::Original.etcd(),
            name_prefix: "n",
            has_peers: features.has(Feature::Peers),
            sets_commit: !features.has(Feature::AutoMode),
            archive: features.has(Feature::Archive).then(|| super::shared_storage::ARCHIVE.into()),
            offloads: features.has(Feature::Offload),
        }
    }

    pub(super) fn host(&self, node: usize) -> usize {
        self.hosts.all().start + node
    }

    pub(super) fn address(&self, node: usize) -> String {
        format!("{}:7600", kernel::address_of(self.host(node)))
    }

    pub(super) fn disk(&self, node: usize) -> PathBuf {
        kernel::disk(self.host(node))
    }

    pub(super) fn data_dir(&self, node: usize) -> PathBuf {
        self.disk(node).join("data")
    }

    pub(super) fn etcd_address(&self) -> SocketAddr {
        (kernel::address_of(self.etcd_host), 2379).into()
    }
}
