use std::fs;

use headwater_client::{Client, Connection, Options, ReadFrom};
use headwater_harness::cluster::{Node, PATIENCE};
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tempfile::TempDir;

use crate::Failure;

/// An RW and its ROs. Dropped, they are killed, and their files are removed.
pub(crate) struct Cluster {
    pub(crate) rw: Node,
    pub(crate) ros: Vec<Node>,
    pub(crate) dir: TempDir,
}

impl Cluster {
    /// So many ROs by that transport.
    pub(crate) async fn start(ros: usize, transport: &str) -> Result<Cluster, Failure> {
        let dir = tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))?;
        let mut rw = Node::rw(dir.path(), "rw").as_shipped();
        rw.start().await;
        let mut cluster = Cluster { rw, ros: Vec::new(), dir };
        for n in 0..ros {
            let (dir, rw) = (cluster.dir.path(), cluster.rw.address());
            let mut ro = Node::ro(dir, &format!("ro{n}"), rw, transport).as_shipped();
            ro.start().await;
            ro.attached().await;
            cluster.ros.push(ro);
        }
        Ok(cluster)
    }
}

/// A client of that node alone.
pub(crate) fn client(node: &Node) -> Client {
    let nodes = vec![node.address().to_owned()];
    let read_from = ReadFrom::Named;
    Client::of(Options { nodes, deadline: PATIENCE, read_from, forward_to_rw: false, ..Options::default() })
}

/// So many connections to that node.
pub(crate) async fn connections(node: &Node, many: usize) -> Result<Vec<Connection>, Failure> {
    let mut connections = Vec::new();
    for _ in 0..many {
        connections.push(Connection::open(node.address(), PATIENCE).await.map_err(|e| e.to_string())?);
    }
    Ok(connections)
}

/// Restores this process's CPU affinity when dropped. Nodes that start later inherit it.
#[must_use = "dropping it ends the isolation"]
pub(crate) struct Isolation(CpuSet);

impl Drop for Isolation {
    fn drop(&mut self) {
        pin(std::process::id(), &self.0).expect("this process's threads were listed before");
    }
}

/// Pins the nodes to the first available CPU, and this process to the others.
pub(crate) fn apart(nodes: &[&Node]) -> Result<Isolation, Failure> {
    let all = sched_getaffinity(None).map_err(|e| e.to_string())?;
    let mut cpus = (0..CpuSet::MAX_CPU).filter(|cpu| all.is_set(*cpu));
    let (mut first, mut others) = (CpuSet::new(), CpuSet::new());
    cpus.next().into_iter().for_each(|cpu| first.set(cpu));
    cpus.for_each(|cpu| others.set(cpu));
    if others.count() == 0 {
        return Err(
            "cannot isolate the nodes from the load generator: only one CPU is available; use at least two"
                .into(),
        );
    }
    nodes.iter().try_for_each(|node| pin(node.pid(), &first))?;
    pin(std::process::id(), &others)?;
    Ok(Isolation(all))
}

/// Pins every thread of the process. New threads inherit the affinity.
fn pin(process: u32, cpus: &CpuSet) -> Result<(), Failure> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).map_err(|e| e.to_string())?;
    for thread in threads.flatten() {
        let id = thread.file_name().to_str().and_then(|id| id.parse().ok()).and_then(Pid::from_raw);
        // The thread may have exited.
        let _ = sched_setaffinity(id, cpus);
    }
    Ok(())
}
