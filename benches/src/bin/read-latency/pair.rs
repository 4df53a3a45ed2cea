//! An RW and one RO, with default settings apart from the contender's.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use benches::system::{Failure, Route};
use headwater_harness::cluster::{Node, PATIENCE, find_program};
use headwater_protocol::status::{NodeReport, ReadLeaseState};

use crate::matrix::{Contender, Link, name};

/// Longer than the longest suspension of a lease holder.
const LEASE_TIMEOUT: Duration = Duration::from_secs(70);

/// The path of a node program: in `TEST_PROGRAMS`, or beside this one.
pub(crate) fn program(name: &str) -> Result<PathBuf, Failure> {
    let path = match std::env::var_os("TEST_PROGRAMS") {
        Some(dir) => Path::new(&dir).join(name).canonicalize().ok(),
        None => find_program(name),
    };
    path.ok_or_else(|| {
        format!("{name} is missing: use scripts/read-latency, or set TEST_PROGRAMS to its directory")
    })
}

pub(crate) struct Pair {
    pub(crate) ro: Node,
    pub(crate) rw: Node,
    /// From the RO's side to the RW.
    pub(crate) route: Route,
    needs_lease: bool,
}

impl Pair {
    pub(crate) async fn start(dir: &Path, link: Link, contender: Contender) -> Result<Pair, Failure> {
        let mut rw = Node::rw(dir, "rw").as_shipped();
        let route = Route::new(rw.address(), link.added())?;
        // Otherwise the RO would learn the direct address.
        rw.set("advertise", route.address());
        let mut ro = Node::ro(dir, "ro", route.address(), link.transport()).as_shipped();
        if contender == Contender::Received {
            rw.set("commit", "received 1");
        }
        if contender == Contender::Lease {
            ro.set("read-lease", "on");
        }
        if link == Link::Verbs {
            // An emulated CPU under load misses the default deadlines.
            rw.set("lease", "2s");
            if contender == Contender::Lease {
                rw.set("read-lease-duration", "2s");
            }
        }
        for (node, binary) in [(&mut rw, "rw-node"), (&mut ro, "ro-node")] {
            node.run(program(binary)?.display().to_string().leak()).spawn();
            let started = node.serves().await;
            started.map_err(|why| format!("contender {}: {why}\n{}", name(contender), node.log()))?;
        }
        ro.attached().await;
        Ok(Pair { ro, rw, route, needs_lease: contender == Contender::Lease && link != Link::Shm })
    }

    /// The RO's status. Fails if the RO has left the route.
    pub(crate) async fn report(&self) -> Result<NodeReport, Failure> {
        let failed = |e| format!("cannot get the RO's status: {e}");
        let connection =
            headwater_client::Connection::open(self.ro.address(), PATIENCE).await.map_err(failed)?;
        let report = connection.report(PATIENCE).await.map_err(failed)?;
        match &report.upstream {
            Some(rw) if rw.connected && rw.address != self.route.address() => {
                Err(format!("the RO bypasses the delay: it follows {}", rw.address))
            }
            _ => Ok(report),
        }
    }

    pub(crate) fn lacks_lease(&self, report: &NodeReport) -> bool {
        self.needs_lease && report.read_lease.as_ref().is_none_or(|lease| lease.state != ReadLeaseState::Held)
    }

    /// The RO's status, once it holds the lease that it requests.
    pub(crate) async fn ready(&self) -> Result<NodeReport, Failure> {
        let began = Instant::now();
        loop {
            let report = self.report().await?;
            if !self.lacks_lease(&report) {
                return Ok(report);
            }
            if began.elapsed() > LEASE_TIMEOUT {
                return Err(format!("no read lease within {LEASE_TIMEOUT:?}: {:?}", report.read_lease));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
