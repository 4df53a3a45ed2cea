//! A local cluster that keeps its addresses and its data, and restarts nodes that were killed.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_protocol::status::{NodeStatus, Role};
use rustix::process::Signal;

use super::error::LaunchError;
use super::local::{STOP_TIMEOUT, failed, why_not_ready};
use super::node::Node;

/// Long enough to see the cluster serve without the node.
const RESTART_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Voters on consecutive loopback ports. Dropping it stops them, the RW last, and leaves their files.
pub struct PersistentCluster {
    nodes: Vec<Supervised>,
    /// The index of the node that was last reported as the RW, while its process runs.
    rw: Option<usize>,
    has_been_ready: bool,
}

struct Supervised {
    node: Node,
    /// Set while its process is not running.
    restart_at: Option<Instant>,
}

/// A change in a [`PersistentCluster`].
pub enum ClusterEvent {
    /// For the first time, there is an RW and every RO is attached. It has the nodes' reports, in their order.
    Ready(Vec<NodeStatus>),
    /// The node has become the RW.
    NewRw {
        /// Its name.
        node: String,
        /// Its process id.
        pid: u32,
    },
    /// The node was stopped or killed.
    Exited {
        /// Its name.
        node: String,
        /// How its process ended.
        status: ExitStatus,
        /// When it will be restarted.
        restart_in: Duration,
    },
    /// The node with this name was started again.
    Restarted(String),
}

impl PersistentCluster {
    /// Starts a node for each of `ports`, with its files in `dir` and the settings file `config`. It does not wait.
    pub fn spawn(dir: &Path, config: &Path, ports: &[u16]) -> Result<PersistentCluster, LaunchError> {
        let addresses = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
        let mut cluster = PersistentCluster { nodes: Vec::new(), rw: None, has_been_ready: false };
        for (number, address) in (1..).zip(&addresses) {
            let program = if number == 1 { "rw-node" } else { "ro-node" };
            let mut node = Node::with_defaults(program, dir, &format!("node-{number}"));
            node.set("config", config.display()).set("peers", addresses.join(",")).set_address(address);
            node.try_spawn()?;
            cluster.nodes.push(Supervised { node, restart_at: None });
        }
        Ok(cluster)
    }

    /// The process id of the node that was last reported as the RW, while it runs.
    pub fn rw_pid(&self) -> Option<u32> {
        self.rw.map(|index| self.nodes[index].node.pid())
    }

    /// Supervises the nodes until something changes. Fails if a node exits with an error, which a restart would repeat.
    pub async fn next_event(&mut self) -> Result<ClusterEvent, LaunchError> {
        loop {
            if let Some(event) = self.check_processes()? {
                return Ok(event);
            }
            if let Some(event) = self.check_roles().await {
                return Ok(event);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn check_processes(&mut self) -> Result<Option<ClusterEvent>, LaunchError> {
        for (index, Supervised { node, restart_at }) in self.nodes.iter_mut().enumerate() {
            if restart_at.take_if(|time| *time <= Instant::now()).is_some() {
                node.try_spawn()?;
                return Ok(Some(ClusterEvent::Restarted(node.name().into())));
            }
            let Some(status) = node.ended() else { continue };
            if !was_stopped(status) {
                return Err(failed(node, format!("{} failed, {status}", node.name())));
            }
            node.kill();
            *restart_at = Some(Instant::now() + RESTART_DELAY);
            self.rw.take_if(|rw| *rw == index);
            return Ok(Some(ClusterEvent::Exited {
                node: node.name().into(),
                status,
                restart_in: RESTART_DELAY,
            }));
        }
        Ok(None)
    }

    async fn check_roles(&mut self) -> Option<ClusterEvent> {
        let reports = join_all(self.nodes.iter().map(Supervised::report)).await;
        let responding =
            reports.iter().enumerate().filter_map(|(index, report)| Some((index, report.as_ref()?)));
        let rws = responding.filter(|(_, report)| report.role == Role::Rw);
        let (rw, _) = rws.max_by_key(|(_, report)| report.epoch)?;
        if !self.has_been_ready {
            let reports = Option::<Vec<_>>::from_iter(reports)?;
            let is_ready = |report: &NodeStatus| {
                why_not_ready(report).is_none() && report.members.nodes.len() == reports.len()
            };
            self.has_been_ready = reports.iter().all(is_ready);
            return self.has_been_ready.then_some(ClusterEvent::Ready(reports));
        }
        let node = &self.nodes[rw].node;
        (self.rw.replace(rw) != Some(rw))
            .then(|| ClusterEvent::NewRw { node: node.name().into(), pid: node.pid() })
    }
}

impl Supervised {
    async fn report(&self) -> Option<NodeStatus> {
        // Until the node has written this file, another program may have its port.
        if self.restart_at.is_some() || !self.node.ready_file().exists() {
            return None;
        }
        let connection =
            headwater_client::Connection::open(self.node.address(), STATUS_TIMEOUT).await.ok()?;
        connection.status(STATUS_TIMEOUT).await.ok()
    }
}

/// Whether a user ended the process.
fn was_stopped(status: ExitStatus) -> bool {
    status.success()
        || [Signal::KILL, Signal::TERM].iter().any(|signal| status.signal() == Some(signal.as_raw()))
}

impl Drop for PersistentCluster {
    fn drop(&mut self) {
        // While the RW runs, no RO starts an election.
        let rw = self.rw.map(|index| self.nodes.remove(index));
        for Supervised { mut node, .. } in self.nodes.drain(..).chain(rw) {
            node.stop(STOP_TIMEOUT);
        }
    }
}
