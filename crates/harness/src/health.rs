//! Decides whether a cluster has recovered far enough to tolerate the next fault.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use headwater_client::ClientError;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Consistency, Lsn};
use thiserror::Error;

use crate::cluster::Node;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Why a cluster has not recovered.
#[derive(Debug, Error)]
pub enum Unhealthy {
    /// Every node responds, but none is an RW that the others may follow.
    #[error("{0}")]
    NoRw(String),
    /// Any other reason.
    #[error("{0}")]
    Degraded(String),
}

/// The full status of a node. It does not retry.
pub async fn status(node: &Node) -> Result<NodeStatus, ClientError> {
    node.open(TIMEOUT).await?.status(TIMEOUT).await
}

/// Returns the index of the RW if exactly the voters among these nodes are members, and all ROs are attached and caught up.
pub async fn check(nodes: &[Node]) -> Result<usize, Unhealthy> {
    let statuses = try_join_all(nodes.iter().map(async |node| {
        status(node)
            .await
            .map_err(|error| Unhealthy::Degraded(format!("{} has no status: {error}", node.name())))
    }))
    .await?;
    let rw = only_rw(&statuses)?;
    check_members(&statuses, &statuses[rw]).map_err(Unhealthy::Degraded)?;
    let committed = statuses[rw].positions.visible.unwrap_or_default();
    try_join_all(nodes.iter().map(|node| until_applied(node, committed))).await?;
    Ok(rw)
}

/// The delay before the next [`check`], after waiting for `waited`. It grows, so that long waits stay cheap.
pub fn poll_interval(waited: Duration) -> Duration {
    (waited / 10).clamp(Duration::from_millis(10), Duration::from_millis(200))
}

fn only_rw(statuses: &[NodeStatus]) -> Result<usize, Unhealthy> {
    let rws: Vec<_> = (0..statuses.len()).filter(|node| statuses[*node].role == Role::Rw).collect();
    match rws[..] {
        [] => Err(Unhealthy::NoRw("there is no RW".into())),
        [rw] if statuses.iter().all(|status| status.pledged <= statuses[rw].epoch) => Ok(rw),
        [rw] => Err(Unhealthy::NoRw(format!("a node promised an epoch after that of {}", statuses[rw].name))),
        _ => Err(Unhealthy::Degraded("there is more than one RW".into())),
    }
}

fn check_members(statuses: &[NodeStatus], rw: &NodeStatus) -> Result<(), String> {
    let ids: BTreeSet<_> = statuses.iter().map(|status| status.node).collect();
    if ids.len() < statuses.len() {
        return Err("two nodes have the same id".into());
    }
    for ro in statuses.iter().filter(|status| status.role == Role::Ro) {
        let upstream = ro.upstream.as_ref();
        if ro.epoch != rw.epoch || !upstream.is_some_and(|link| link.connected && link.lease_ms > 0) {
            let why = upstream.map(|link| link.why.as_str()).filter(|why| !why.is_empty());
            let why = why.unwrap_or("it is not attached with a valid lease in that epoch");
            return Err(format!("{} does not follow {}: {why}", ro.name, rw.name));
        }
    }
    let voters = statuses.iter().filter(|status| status.keeps_log);
    let ids: BTreeSet<_> = voters.clone().map(|status| status.node).collect();
    for NodeStatus { name, members, .. } in voters {
        let counted = members.nodes.iter().filter(|member| member.counts && ids.contains(&member.node));
        let (counted, listed, nodes) = (counted.count(), members.nodes.len(), ids.len());
        if counted != nodes || listed != nodes {
            return Err(format!("{name} lists {listed} members, and counts {counted} of the {nodes} nodes"));
        }
    }
    Ok(())
}

async fn until_applied(node: &Node, lsn: Lsn) -> Result<(), Unhealthy> {
    let behind = |error| Unhealthy::Degraded(format!("{} is behind: {error}", node.name()));
    let connection = node.open(TIMEOUT).await.map_err(behind)?;
    connection.shards("", "", 1, Consistency::AtLeast(lsn), TIMEOUT).await.map(drop).map_err(behind)
}
