//! The Headwater cluster that every benchmark uses.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use headwater_harness::cluster::{Member, Node, find_program, free_port};
use headwater_protocol::Lsn;
use headwater_protocol::status::{NodeStatus, ReadLeaseState};
use tempfile::TempDir;

use super::{Dirs, Failure, Route};

/// Longer than the longest suspension of a lease holder.
const LEASE_TIMEOUT: Duration = Duration::from_secs(70);

/// The absolute path of a program: in `dir`, or else in `TEST_PROGRAMS`, or else beside the running one.
pub fn program(dir: Option<&Path>, name: &str) -> Result<&'static str, Failure> {
    let path = match dir.map(PathBuf::from).or(std::env::var_os("TEST_PROGRAMS").map(PathBuf::from)) {
        Some(dir) => dir.join(name),
        None => find_program(name).ok_or(format!("{name} is missing: build it, or set TEST_PROGRAMS"))?,
    };
    let path = path.canonicalize().map_err(|e| format!("{}: {e}", path.display()))?;
    Ok(path.display().to_string().leak())
}

/// An RW and its ROs, with default settings and fixed addresses. Dropping it kills them and removes their files.
pub struct Headwater {
    members: Vec<Member>,
    route: Route,
    is_shm: bool,
    needs_lease: bool,
    _dirs: [TempDir; 2],
}

impl Headwater {
    /// Configures the nodes, which [`Headwater::launch`] starts. `programs` is as for [`program`].
    pub fn new(
        dirs: Dirs<'_>,
        ros: usize,
        transport: &str,
        programs: Option<&Path>,
    ) -> Result<Self, Failure> {
        let dirs = dirs.create()?;
        let rw = Node::rw(dirs[0].path(), "rw");
        let route = Route::Direct(rw.address().into());
        let ros = (1..=ros).map(|n| Node::ro(dirs[1].path(), &format!("ro-{n}"), route.address(), transport));
        let mut members = Vec::new();
        for mut node in [rw].into_iter().chain(ros).map(Node::as_shipped) {
            node.run(program(programs, if members.is_empty() { "rw-node" } else { "ro-node" })?);
            for flag in ["pg-listen", "http-listen"] {
                node.set(flag, format!("127.0.0.1:{}", free_port()));
            }
            members.push(node.into());
        }
        Ok(Headwater { members, route, is_shm: transport == "shm", needs_lease: false, _dirs: dirs })
    }

    /// Sets a flag on every node.
    pub fn set(mut self, flag: &'static str, value: &str) -> Self {
        self.needs_lease |= (flag, value) == ("read-lease", "on") && !self.is_shm;
        for member in &mut self.members {
            member.node.set(flag, value);
        }
        self
    }

    /// Makes the ROs reach the RW through `route`.
    pub fn via(mut self, route: Route) -> Self {
        // Otherwise the ROs would learn the direct address.
        self.node_mut(0).set("advertise", route.address());
        for ro in &mut self.members[1..] {
            ro.node.set("rw", route.address());
        }
        Headwater { route, ..self }
    }

    /// Starts the nodes, and waits until every RO can serve strong reads.
    pub async fn launch(mut self) -> Result<Self, Failure> {
        for Member { node, listeners, .. } in &mut self.members {
            node.spawn();
            node.serves().await.map_err(|why| format!("{why}\n{}", node.log()))?;
            *listeners = node.status().await.doors;
        }
        for ro in self.ros() {
            ro.attached().await;
        }
        Ok(self)
    }

    /// Every node, the RW first.
    pub fn nodes(&self) -> &[Member] {
        &self.members
    }

    /// Node 0 is the first RW, and the ROs follow.
    pub fn node(&self, index: usize) -> &Node {
        &self.members[index].node
    }

    /// Like [`Headwater::node`], to configure, kill or restart it.
    pub fn node_mut(&mut self, index: usize) -> &mut Node {
        &mut self.members[index].node
    }

    /// The first RW.
    pub fn rw(&self) -> &Node {
        self.node(0)
    }

    /// The ROs.
    pub fn ros(&self) -> impl Iterator<Item = &Node> {
        self.members[1..].iter().map(|member| &member.node)
    }

    /// The route from the ROs' side to the RW.
    pub fn route(&self) -> &Route {
        &self.route
    }

    /// Waits until every RO has applied the RW's commit LSN, and returns that.
    pub async fn caught_up(&self) -> Lsn {
        let lsn = self.rw().status().await.positions.visible;
        for ro in self.ros() {
            ro.until("it has caught up", |status| status.positions.applied >= lsn).await;
        }
        lsn.unwrap_or_default()
    }

    /// Whether the RO with this status should hold a read lease, but does not.
    pub fn lacks_lease(&self, report: &NodeStatus) -> bool {
        self.needs_lease && report.read_lease.as_ref().is_none_or(|lease| lease.state != ReadLeaseState::Held)
    }

    /// The first RO's status, once it holds the lease that it requests. Fails if it has left the route.
    pub async fn ready_ro(&self) -> Result<NodeStatus, Failure> {
        let began = Instant::now();
        while began.elapsed() < LEASE_TIMEOUT {
            let report = self.node(1).status().await;
            match &report.upstream {
                Some(rw) if rw.connected && rw.address != self.route.address() => {
                    return Err(format!("the RO bypasses the delay: it follows {}", rw.address));
                }
                _ if self.lacks_lease(&report) => tokio::time::sleep(Duration::from_millis(20)).await,
                _ => return Ok(report),
            }
        }
        Err(format!("the RO got no read lease within {LEASE_TIMEOUT:?}"))
    }
}
