//! A cluster with default settings, for the demo and for benchmarks.

use std::path::Path;
use std::time::{Duration, Instant};

use headwater_protocol::status::{Doors, NodeStatus, ReadLeaseState};
use tempfile::TempDir;

use super::error::LaunchError;
use super::node::Node;
use crate::wait::POLL_INTERVAL;

const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);
/// A node that has not shut down by then is killed.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// One RW and its ROs on ephemeral loopback ports. It records no history, and returns errors where
/// [`Cluster`](super::Cluster) panics. Dropping it stops the nodes, ROs first, and removes their files.
pub struct LocalCluster {
    /// The RW first.
    members: Vec<Member>,
    dir: TempDir,
    /// The ROs' files, if they are not in `dir`.
    ro_dir: Option<TempDir>,
}

/// How a [`LocalCluster`] differs from the default one.
#[derive(Clone, Copy, Default, Debug)]
pub struct LocalOptions<'a> {
    /// Flags of every node.
    pub flags: &'a [(&'static str, String)],
    /// The directory of `rw-node` and `ro-node`. By default, it is that of the running program.
    pub programs: Option<&'a Path>,
    /// A separate parent directory for the ROs' files, such as another disk.
    pub ro_parent: Option<&'a Path>,
}

/// A running node of a [`LocalCluster`].
pub struct Member {
    /// Its process.
    pub node: Node,
    /// Its PostgreSQL and HTTP addresses.
    pub listeners: Doors,
}

impl LocalCluster {
    /// Starts the cluster `name` in a new directory under `parent`, with an RO for each `(name, transport)`,
    /// and waits until all are attached.
    pub async fn start(parent: &Path, name: &str, ros: &[(&str, &str)]) -> Result<LocalCluster, LaunchError> {
        LocalCluster::start_with_flags(parent, name, ros, &[]).await
    }

    /// Like [`LocalCluster::start`], with `flags` set on every node. Also waits for requested read leases.
    pub async fn start_with_flags(
        parent: &Path,
        name: &str,
        ros: &[(&str, &str)],
        flags: &[(&'static str, String)],
    ) -> Result<LocalCluster, LaunchError> {
        LocalCluster::start_with(parent, name, ros, LocalOptions { flags, ..LocalOptions::default() }).await
    }

    /// Like [`LocalCluster::start_with_flags`], with all options.
    pub async fn start_with(
        parent: &Path,
        name: &str,
        ros: &[(&str, &str)],
        options: LocalOptions<'_>,
    ) -> Result<LocalCluster, LaunchError> {
        let new_dir = |parent: &Path| {
            let dir = tempfile::Builder::new().prefix(&format!("headwater-{name}-")).tempdir_in(parent);
            dir.map_err(LaunchError::file("create a directory in", parent))
        };
        let (dir, ro_dir) = (new_dir(parent)?, options.ro_parent.map(new_dir).transpose()?);
        let mut cluster = LocalCluster { members: Vec::new(), dir, ro_dir };
        let rw = Node::with_defaults("rw-node", cluster.dir.path(), "rw");
        cluster.members.push(Member::start(rw, name, options).await?);
        for (ro_name, transport) in ros {
            let dir = cluster.ro_dir.as_ref().unwrap_or(&cluster.dir);
            let mut ro = Node::with_defaults("ro-node", dir.path(), ro_name);
            ro.set("rw", cluster.rw().node.address()).set("transport", transport);
            cluster.members.push(Member::start(ro, name, options).await?);
        }
        Ok(cluster)
    }

    /// Every node, the RW first.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The RW.
    pub fn rw(&self) -> &Member {
        &self.members[0]
    }

    /// The ROs, in the order given.
    pub fn ros(&self) -> &[Member] {
        &self.members[1..]
    }

    /// Fails if a node has exited.
    pub fn check_alive(&mut self) -> Result<(), LaunchError> {
        self.members.iter_mut().try_for_each(|Member { node, .. }| match node.ended() {
            Some(status) => Err(failed(node, format!("{} exited unexpectedly, {status}", node.name()))),
            None => Ok(()),
        })
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.members.iter_mut().rev().for_each(|member| member.node.stop(STOP_TIMEOUT));
    }
}

impl Member {
    async fn start(mut node: Node, cluster: &str, options: LocalOptions<'_>) -> Result<Member, LaunchError> {
        node.run_from(options.programs);
        for (flag, value) in options.flags {
            node.set(flag, value);
        }
        node.set("cluster", cluster).try_spawn()?;
        node.serves().await.map_err(|why| failed(&node, why))?;
        node.read_address()?;
        let started = Instant::now();
        loop {
            let report = async { node.open(ATTACH_TIMEOUT).await?.status(ATTACH_TIMEOUT).await }.await;
            let report = report.map_err(|source| LaunchError::Status {
                node: format!("node {} at {}", node.name(), node.address()),
                source,
            })?;
            match why_not_ready(&report) {
                None => return Ok(Member { node, listeners: report.doors }),
                Some(why) if started.elapsed() > ATTACH_TIMEOUT => return Err(failed(&node, why)),
                Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

pub(super) fn why_not_ready(report: &NodeStatus) -> Option<String> {
    let upstream = report.upstream.as_ref()?;
    if !upstream.connected {
        return Some(format!("{} did not attach to its RW: {}", report.name, upstream.why));
    }
    let state = report.read_lease.as_ref()?.state;
    matches!(state, ReadLeaseState::Waiting | ReadLeaseState::Suspended)
        .then(|| format!("{} has no read lease: it is {}", report.name, state.name()))
}

pub(super) fn failed(node: &Node, why: String) -> LaunchError {
    LaunchError::Node { why, log: node.log_tail(10) }
}
