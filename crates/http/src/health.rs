//! Whether a node does what it is there for: an RW that writes are accepted, an RO that strong reads are served.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{CommitMode, Consistency};

use crate::Node;

/// An RO that is further behind than it can make up for in this time is not ready.
const READ_MAX: Duration = Duration::from_secs(1);

/// A line says why it is not.
pub(crate) async fn ready(State(node): State<Node>) -> (StatusCode, String) {
    match lacks(&node).await {
        None => (StatusCode::OK, "ready\n".into()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")),
    }
}

async fn lacks(node: &Node) -> Option<String> {
    let Some(status) = node.status().await else {
        return Some("the node reads its log, changes its role or stops".into());
    };
    // A read of all names is as fresh as all of the log: it says whether the node is attached, may read strongly and is not far behind.
    let read = Request::Shards {
        prefix: String::new(),
        after: String::new(),
        limit: 1,
        consistency: Consistency::Strong,
    };
    if let Response::Error(error) = node.current.ask_now(read, READ_MAX).await {
        return Some(error.to_string());
    }
    refuses_writes(&status)
}

/// Why an RW accepts no writes, or leaves them waiting.
fn refuses_writes(status: &NodeStatus) -> Option<String> {
    if status.role != Role::Rw {
        return None;
    }
    if status.disk_full {
        return Some("the disk is full: writes are refused until there is room".into());
    }
    let needed = status.commit.map_or(0, CommitMode::replicas).into();
    let there = status.replicas.iter().filter(|ro| ro.uncounted.is_empty()).count();
    (there < needed).then(|| format!("a write waits for {needed} ROs, and {there} that count are attached"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::tests::status;

    #[test]
    fn an_rw_without_room_or_ros_is_not_ready() {
        let mut rw = status(Role::Rw);
        assert_eq!(refuses_writes(&rw), None);
        rw.commit = Some(CommitMode::Flushed(2));
        assert!(refuses_writes(&rw).unwrap().contains("waits for 2 ROs, and 1"));
        rw.disk_full = true;
        assert!(refuses_writes(&rw).unwrap().contains("disk"));
        assert_eq!(refuses_writes(&NodeStatus { role: Role::Ro, ..rw }), None);
    }
}
