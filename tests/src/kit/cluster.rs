//! Builds clusters whose nodes differ from each other, and waits for their roles.

use headwater_client::{Bytes, Client, Options, ShardName};
use headwater_harness::old_log::write_old_log;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Epoch, Seqno};

use super::NodeExt;
use super::flags::Flag;
use crate::cluster::{Cluster, Node, PATIENCE, connect, eventually};
use crate::load::Load;
use crate::snapshot::Snapshot;

/// What tests do with a [`Cluster`], beyond the harness's own methods.
pub trait ClusterExt {
    /// An RW, and an RO for each transport, none of them started. Prepare them, then call [`ClusterExt::start_all`].
    fn stopped(transports: &[&str]) -> Cluster;

    /// Every node, the RW first.
    fn nodes_mut(&mut self) -> impl Iterator<Item = &mut Node>;

    /// Like `Cluster::start`, but the RW starts on a log from [`write_old_log`].
    async fn start_from_old_log(
        flags: &[Flag<'_>],
        transports: &[&str],
        format: u32,
        entries: impl IntoIterator<Item = (ShardName, Bytes)>,
    ) -> Cluster;

    /// Sets flags on every node, for its next start.
    fn set_all(&mut self, flags: &[Flag]) -> &mut Cluster;

    /// Starts every node, the RW first, and waits for [`Cluster::all_persisted`].
    async fn start_all(&mut self);

    /// Like [`Cluster::add_ro`], with these flags.
    async fn add_ro_with(&mut self, transport: &str, flags: &[Flag<'_>]);

    /// Waits until every node knows that all nodes count toward the commit quorum.
    async fn until_all_count(&self);

    /// The comma-separated addresses of all nodes.
    fn addresses(&self) -> String;

    /// Client options that name all nodes.
    fn options(&self) -> Options;

    /// Like [`Cluster::client`], but with the client's whole API, and outside the recorded history.
    async fn unrecorded_client(&self) -> Client;

    /// Starts three writers that follow the RW through failovers, and a reader on each node.
    async fn failover_load(&self, entry_bytes: usize) -> Load;

    /// Asserts that strong reads return the same entries on all nodes. All writers must have stopped.
    async fn assert_equal(&self);
}

impl ClusterExt for Cluster {
    fn stopped(transports: &[&str]) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster { rw: Node::rw(dir.path(), "rw"), ros: Vec::new(), dir };
        for transport in transports {
            cluster.ros.push(next_ro(&cluster, transport));
        }
        cluster
    }

    fn nodes_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        [&mut self.rw].into_iter().chain(&mut self.ros)
    }

    fn set_all(&mut self, flags: &[Flag]) -> &mut Cluster {
        for node in self.nodes_mut() {
            node.set_flags(flags);
        }
        self
    }

    async fn start_all(&mut self) {
        for node in self.nodes_mut() {
            node.start().await;
        }
        self.all_persisted().await;
    }

    async fn add_ro_with(&mut self, transport: &str, flags: &[Flag<'_>]) {
        let mut ro = next_ro(self, transport);
        ro.set_flags(flags).start().await;
        ro.attached().await;
        self.ros.push(ro);
    }

    async fn until_all_count(&self) {
        let all_count = |status: &NodeStatus| {
            let members = &status.members.nodes;
            members.len() == self.nodes().count() && members.iter().all(|member| member.counts)
        };
        for node in self.nodes() {
            node.until("all members count", all_count).await;
        }
    }

    fn addresses(&self) -> String {
        Vec::from_iter(self.nodes().map(Node::address)).join(",")
    }

    fn options(&self) -> Options {
        let nodes = self.nodes().map(|node| node.address().to_owned()).collect();
        Options { nodes, ..self.rw.options() }
    }

    async fn unrecorded_client(&self) -> Client {
        connect(self.options()).await
    }

    async fn failover_load(&self, entry_bytes: usize) -> Load {
        let mut load = self.load(3);
        let all = Vec::from_iter(self.nodes());
        for _ in 0..3 {
            load.writer_of(&all, entry_bytes).await;
        }
        for node in self.nodes() {
            load.reader(node).await;
        }
        load
    }

    async fn assert_equal(&self) {
        let ours = self.rw.state().await;
        for node in &self.ros {
            let theirs = node.state().await;
            assert!(ours == theirs, "{} differs: {:?} vs. {:?}", node.name(), bounds(&theirs), bounds(&ours));
        }
    }

    async fn start_from_old_log(
        flags: &[Flag<'_>],
        transports: &[&str],
        format: u32,
        entries: impl IntoIterator<Item = (ShardName, Bytes)>,
    ) -> Cluster {
        let mut cluster = Cluster::stopped(transports);
        write_old_log(&cluster.rw.data_dir(), format, entries);
        cluster.history().waive("the log starts with entries that no client wrote");
        cluster.rw.set_flags(flags);
        cluster.start_all().await;
        cluster
    }
}

/// The cluster's next RO, not started yet.
fn next_ro(cluster: &Cluster, transport: &str) -> Node {
    cluster.ro(&format!("ro{}", cluster.ros.len()), cluster.rw.address(), transport)
}

/// The first and the last seqno of each shard.
fn bounds(state: &Snapshot) -> Vec<(&ShardName, [Seqno; 2])> {
    state.iter().map(|(shard, log)| (shard, [log[0].seqno, log[log.len() - 1].seqno])).collect()
}

/// Waits until one of `nodes` is the RW in an epoch after `epoch`, and the others follow it. Returns its name and epoch.
pub async fn until_new_rw(nodes: &[&Node], epoch: Epoch) -> (String, Epoch) {
    let check = || async {
        let mut rw = None;
        let mut followed = Vec::new();
        for node in nodes {
            let connection = node.open(PATIENCE).await.ok()?;
            let status = connection.status(PATIENCE).await.ok()?;
            match status.role {
                Role::Rw if status.epoch > epoch => rw = Some((status.name, status.epoch)),
                Role::Rw => return None,
                Role::Ro => {
                    status.upstream.filter(|rw| rw.connected && rw.lease_ms > 0)?;
                    followed.push(status.epoch);
                }
            }
        }
        rw.filter(|(_, epoch)| followed.iter().all(|other| other == epoch))
    };
    eventually("one node is the RW and all others follow it", check).await
}
