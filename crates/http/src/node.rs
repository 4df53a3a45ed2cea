//! The node that the metrics, the probes and the status page describe.

use std::time::Duration;

use headwater_node::{Current, Stop};
use headwater_protocol::status::NodeStatus;
use headwater_security::Identity;

/// How long the node may take to report its status.
const STATUS_MAX: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) current: Current,
    /// Where native clients reach it.
    pub(crate) address: String,
    /// Authenticates it to the other nodes.
    pub(crate) identity: Identity,
    pub(crate) stop: Stop,
}

impl Node {
    /// `None` while it has no role.
    pub(crate) async fn status(&self) -> Option<NodeStatus> {
        self.current.status(STATUS_MAX).await
    }
}
