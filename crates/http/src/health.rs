//! Readiness: an RW accepts writes, and an RO serves strong reads. Other problems do not affect it.
//!
//! The check is a real strong read. The conditions for serving are thus implemented once, and the read's
//! error is the reported reason.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use headwater_node::{Operation, Read, Reply};
use headwater_protocol::Consistency;
use headwater_protocol::status::{NodeStatus, ProblemKind, Role};
use headwater_protocol::text::Message;
use tokio::time::timeout;

use crate::node::Node;

/// An RO that is further behind than it can make up for in this time is not ready.
const READ_MAX: Duration = Duration::from_secs(1);
/// How much longer the probe waits for the read's own error.
const SESSIONS_MAX: Duration = Duration::from_millis(500);

/// Responds with 200, or with 503 and the reason.
pub(crate) async fn ready(State(node): State<Node>) -> (StatusCode, String) {
    match lacks(&node).await {
        None => (StatusCode::OK, "ready\n".into()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {}\n", Message(why))),
    }
}

async fn lacks(node: &Node) -> Option<String> {
    let Some(status) = node.status().await else {
        return Some("the node is recovering, changing role or shutting down".into());
    };
    // A listing covers the whole log, so it needs a link, a valid lease and a small lag.
    let read = Read::Names { prefix: "".into(), after: String::new(), limit: 1 };
    let read = node.current.call_internal(Operation::Read(read, Consistency::Strong), READ_MAX);
    // On an RO, a session thread fetches the read's timestamp and enforces its deadline.
    match timeout(READ_MAX + SESSIONS_MAX, read).await {
        Ok(Reply::Error(error)) => Some(error.to_string()),
        Ok(_) => refuses_writes(&status),
        Err(_) => Some("a strong read timed out: the session threads do not respond".into()),
    }
}

/// Why an RW rejects writes or cannot commit them. At its memory quota or its disk headroom it stays ready, so that
/// truncates reach it.
fn refuses_writes(report: &NodeStatus) -> Option<String> {
    let has_headroom = report.health.is_at_headroom();
    let blocks_writes =
        |kind| kind == ProblemKind::TooFewReplicas || (kind == ProblemKind::DiskFull && !has_headroom);
    let problem = report.problems().into_iter().find(|problem| blocks_writes(problem.kind))?;
    (report.role == Role::Rw).then(|| format!("{}: {}", problem.kind.summary(), problem.detail))
}

#[cfg(test)]
mod tests {
    use headwater_protocol::CommitMode;

    use super::*;
    use crate::metrics::tests::status;

    #[test]
    fn an_rw_without_disk_space_or_ros_is_not_ready() {
        let mut rw = status(Role::Rw);
        rw.fsync_off = true;
        assert_eq!(refuses_writes(&rw), None);
        rw.commit = Some(CommitMode::Flushed(2));
        assert!(refuses_writes(&rw).unwrap().contains("2 required, 1 attached"));
        rw.disk_full = true;
        assert!(refuses_writes(&rw).unwrap().contains("disk"));
        rw.health = serde_json::from_str(r#"{"disk":{"exhausted":true}}"#).unwrap();
        assert!(!refuses_writes(&rw).unwrap().contains("disk"));
        rw.role = Role::Ro;
        assert_eq!(refuses_writes(&rw), None);
    }
}
