//! Checks of a running cluster: connectivity to the named nodes, and the problems of all nodes.

use std::time::{Duration, Instant};

use headwater_client::{Client, ClientError, Connection, Options};
use headwater_protocol::status::{NodeStatus, Problem, ProblemKind, Role, cluster_problems};
use headwater_protocol::text::Name;
use headwater_security::Identity;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Check, Verdict, rdma};
use crate::failure::Failure;
use crate::status::role;
use crate::units;

/// Round trips that are timed to each node.
const ROUND_TRIPS: usize = 20;

/// Nothing if no local node listens, and never a failure: `doctor` also checks hosts before a node is set up.
pub(super) async fn local_checks(
    local: Vec<String>,
    identity: Identity,
    deadline: Duration,
) -> Result<Vec<Check>, Failure> {
    if !matches!(timeout(deadline, TcpStream::connect(&local[0])).await, Ok(Ok(_))) {
        return Ok(Vec::new());
    }
    let mut checks = checks(local, identity, deadline).await?;
    checks.iter_mut().for_each(|check| check.verdict = check.verdict.min(Verdict::Warn));
    Ok(checks)
}

pub(super) async fn checks(
    named: Vec<String>,
    identity: Identity,
    deadline: Duration,
) -> Result<Vec<Check>, Failure> {
    let (mut checks, mut reached, mut unreachable) = (Vec::new(), Vec::new(), Vec::new());
    for node in named {
        match time_status(&identity, &node, deadline).await {
            Ok((status, round_trip)) => {
                checks.push(of_node(&node, &status, round_trip));
                reached.push(node.clone());
                if status.role == Role::Rw {
                    let identity = identity.clone();
                    let links =
                        tokio::task::spawn_blocking(move || rdma::transports(&node, identity, &status));
                    checks.extend(
                        links.await.map_err(|e| Failure::Failed(format!("a link check failed: {e}")))?,
                    );
                }
            }
            Err(error) => {
                checks.push(Check::fail(
                    &format!("node {node}"),
                    error.to_string(),
                    ProblemKind::Unreachable.remedy(),
                ));
                unreachable.push(Some(node));
            }
        }
    }
    if !reached.is_empty() {
        let client = Client::of(Options { nodes: reached, identity, deadline, ..Options::default() });
        let problems = cluster_problems(&client.status().await);
        checks.extend(
            problems.iter().filter(|problem| !unreachable.contains(&problem.address)).map(of_problem),
        );
    }
    Ok(checks)
}

/// A node's status, and the median round trip of the request.
async fn time_status(
    identity: &Identity,
    node: &str,
    deadline: Duration,
) -> Result<(NodeStatus, Duration), ClientError> {
    let connection = Connection::open_as(identity, node, deadline).await?;
    let mut status = connection.status(deadline).await?;
    let mut times = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let started = Instant::now();
        status = connection.status(deadline).await?;
        times.push(started.elapsed());
    }
    times.sort();
    Ok((status, times[times.len() / 2]))
}

fn of_node(node: &str, status: &NodeStatus, round_trip: Duration) -> Check {
    let check = format!("node {node}");
    let found = format!(
        "{} {} of cluster {}, version {}, round trip {}",
        role(status.role),
        Name(&status.name),
        Name(&status.cluster),
        status.version,
        units::time(round_trip)
    );
    if status.disk_full {
        return Check::fail(&check, format!("{found}; its disk is full"), ProblemKind::DiskFull.remedy());
    }
    let advice =
        concat!("this command is version ", env!("CARGO_PKG_VERSION"), "; use one version everywhere");
    Check::good_if(status.version == env!("CARGO_PKG_VERSION"), &check, found, advice)
}

/// Always a warning: scripts rely on exit code 1 meaning that a named node is unreachable or full, or this host is unusable.
fn of_problem(problem: &Problem) -> Check {
    let Problem { kind, address, detail, .. } = problem;
    let check = format!("{} on {}", kind.name(), address.as_deref().unwrap_or("the cluster"));
    Check::warn(&check, format!("{}: {detail}", kind.summary()), kind.remedy())
}
