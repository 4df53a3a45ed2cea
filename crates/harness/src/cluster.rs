//! Runs nodes as processes: starts, kills, pauses and stops them, and restarts them with the same data and address.

mod error;
mod lease_reads;
mod local;
mod namespace;
mod node;
pub(crate) mod persistent;
mod programs;
mod skip;

use std::sync::Arc;

use headwater_client::Options;
use headwater_protocol::Epoch;
use headwater_protocol::status::{NodeStatus, Role};
use tempfile::TempDir;

pub use self::error::LaunchError;
pub use self::lease_reads::{LeaseReadTally, lease_reads};
pub use self::local::{LocalCluster, LocalOptions, Member};
pub use self::namespace::in_new_network;
use self::node::has_epoch_lease;
pub use self::node::{Node, rdma_addresses};
pub(crate) use self::programs::TEST_APPLICATION;
pub use self::programs::{find_program, program};
pub use self::skip::report_skipped;
use crate::history::{Client, History};
pub use crate::ports::free_port;
use crate::proxy::Proxy;
pub use crate::wait::{PATIENCE, assert_rejected_as_behind, connect, eventually, until_resumed};

/// One RW and its ROs.
///
/// Dropping it checks its clients' history, and panics if that is not linearizable. A test that expects a violation
/// calls [`History::waive`].
pub struct Cluster {
    /// The RW.
    pub rw: Node,
    /// The ROs, in the order in which they were added.
    pub ros: Vec<Node>,
    /// The directory of the nodes' files, removed when the cluster is dropped.
    pub dir: TempDir,
}

impl Cluster {
    /// Starts an RW with these flags set and an RO for each transport, and waits for [`Cluster::all_persisted`].
    pub async fn start(flags: &[(&'static str, &str)], transports: &[&str]) -> Cluster {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let mut rw = Node::rw(dir.path(), "rw");
        start_with(&mut rw, flags).await;
        let mut cluster = Cluster { rw, ros: Vec::new(), dir };
        for transport in transports {
            let rw = cluster.rw.address().to_owned();
            cluster.start_ro(&rw, transport, &[]).await;
        }
        // All of them: the RW may need several before one of them may read strongly.
        cluster.all_persisted().await;
        cluster
    }

    /// Waits until every RO is attached, and has the RW's log so far on its disk. An RO that is killed before its first
    /// flush restarts without a cluster id, and can neither serve clients nor be promoted.
    pub async fn all_persisted(&self) {
        for ro in &self.ros {
            ro.attached().await;
            let (address, end) = (ro.status().await.address, self.rw.status().await.positions.flushed);
            let has_log = |status: &NodeStatus| {
                status.replicas.iter().any(|ro| ro.address == address && Some(ro.persisted) >= end)
            };
            self.rw.until("the log is on each RO's disk", has_log).await;
        }
    }

    /// Like [`Cluster::start`], but also sets `flags` on the ROs, so that any of them can become the RW. Also waits
    /// until each RO lists all members.
    pub async fn start_of_equals(flags: &[(&'static str, &str)], transports: &[&str]) -> Cluster {
        let mut cluster = Cluster::start(flags, &[]).await;
        for transport in transports {
            let rw = cluster.rw.address().to_owned();
            cluster.start_ro(&rw, transport, flags).await;
        }
        cluster.all_persisted().await;
        for ro in &cluster.ros {
            ro.until("it lists all members", |status| status.members.nodes.len() == transports.len() + 1)
                .await;
        }
        cluster
    }

    /// Starts an RW without ROs, behind a proxy whose address it advertises.
    pub async fn start_behind_proxy(flags: &[(&'static str, &str)]) -> (Cluster, Proxy) {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let mut rw = Node::rw(dir.path(), "rw");
        let proxy = Proxy::start(rw.address()).await;
        rw.set("advertise", proxy.address());
        start_with(&mut rw, flags).await;
        (Cluster { rw, ros: Vec::new(), dir }, proxy)
    }

    /// Creates an RO of this cluster that reaches the RW at `rw`. Does not start it.
    pub fn ro(&self, name: &str, rw: &str, transport: &str) -> Node {
        let mut ro = Node::ro(self.dir.path(), name, rw, transport);
        ro.record_in(self.history());
        ro
    }

    /// The recorded requests and responses of the cluster's clients.
    pub fn history(&self) -> &Arc<History> {
        self.rw.history()
    }

    /// Starts another RO and waits until it is attached. Returns its index in [`Cluster::ros`].
    pub async fn add_ro(&mut self, transport: &str) -> usize {
        let rw = self.rw.address().to_owned();
        self.add_ro_of(&rw, transport).await
    }

    /// Like [`Cluster::add_ro`], but the RO reaches the RW at the address `rw`.
    pub async fn add_ro_of(&mut self, rw: &str, transport: &str) -> usize {
        self.start_ro(rw, transport, &[]).await;
        let place = self.ros.len() - 1;
        self.ros[place].attached().await;
        place
    }

    /// Starts one more RO and waits until it has a link with its RW.
    async fn start_ro(&mut self, rw: &str, transport: &str, flags: &[(&'static str, &str)]) {
        let name = format!("ro{}", self.ros.len());
        let mut ro = self.ro(&name, rw, transport);
        start_with(&mut ro, flags).await;
        ro.until("it is attached", |status| status.upstream.as_ref().is_some_and(|rw| rw.connected)).await;
        self.ros.push(ro);
    }

    /// A client that knows all nodes.
    pub async fn client(&self) -> Client {
        let nodes = self.nodes().map(|node| node.address().to_owned()).collect();
        let options =
            Options { nodes, identity: self.rw.identity(), deadline: PATIENCE, ..Options::default() };
        self.history().client(connect(options).await, "the cluster")
    }

    /// Waits until one node is the RW of `epoch` and all others follow it. Returns its index in [`Cluster::nodes`].
    pub async fn settled(&self, epoch: Epoch) -> usize {
        let look = || async {
            let mut rw = None;
            for (i, node) in self.nodes().enumerate() {
                let connection = node.open(PATIENCE).await.ok()?;
                let status = connection.status(PATIENCE).await.ok()?;
                match status.role {
                    _ if status.epoch != epoch => return None,
                    Role::Rw => rw = Some(i),
                    Role::Ro if has_epoch_lease(&status) => {}
                    Role::Ro => return None,
                }
            }
            rw
        };
        eventually("one node is the RW and all others follow it", look).await
    }

    /// Every node, the RW first.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        [&self.rw].into_iter().chain(&self.ros)
    }

    /// Kills the RW, restarts it with the same data and address, and waits until every RO has reattached.
    pub async fn crash_rw(&mut self) {
        self.rw.kill();
        self.rw.start().await;
        self.all_attached().await;
    }

    /// Waits until every RO follows the RW's current epoch and can serve strong reads.
    pub async fn all_attached(&self) {
        let epoch = self.rw.status().await.epoch;
        for ro in &self.ros {
            let attached = |status: &NodeStatus| status.epoch == epoch && has_epoch_lease(status);
            ro.until("it follows the RW's epoch", attached).await;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.history().assert_unless_waived();
        }
    }
}

async fn start_with(node: &mut Node, flags: &[(&'static str, &str)]) {
    for (flag, value) in flags {
        node.set(flag, value);
    }
    node.start().await;
}
