//! Reads what the nodes hold after the load has stopped.

use headwater_protocol::Consistency;

use crate::cluster::Node;
use crate::load::atomic::audit;
use crate::snapshot::{Snapshot, snapshot};
use crate::wait::PATIENCE;

/// All shards of a node, by strong reads.
pub async fn contents(node: &Node) -> Result<Snapshot, String> {
    let read = async { snapshot(&node.open(PATIENCE).await?, Consistency::Strong, PATIENCE).await };
    read.await.map_err(|error| format!("cannot read the contents of {}: {error}", node.name()))
}

/// The [`contents`] of each node. Also records each node's final state for the checker of the atomic workload.
pub async fn audited_contents(nodes: &[Node]) -> Result<Vec<Snapshot>, String> {
    let mut all = Vec::new();
    for node in nodes {
        audit(node).await.map_err(|error| format!("cannot audit {}: {error}", node.name()))?;
        all.push(contents(node).await?);
    }
    Ok(all)
}
