//! Waits for a problem in a node's status to appear and to end.

use headwater_protocol::status::ProblemKind;
use serde_json::Value;

use super::{EventStream, NodeExt, cli, http_get};
use crate::cluster::{Node, eventually};

/// Waits until the node no longer reports the problem.
pub async fn until_cleared(node: &Node, kind: ProblemKind) {
    let what = format!("{} has ended", kind.name());
    node.until(&what, |report| report.problems().iter().all(|problem| problem.kind != kind)).await;
}

/// Waits until the metrics, the status page, `status` and `doctor` all show the problem on `node`.
pub async fn until_shown(node: &Node, kind: ProblemKind) {
    node.until_problem(kind).await;
    let name = kind.name();
    let http = node.http_address().await;
    let lists_it = |json: String| {
        let json: Value = serde_json::from_str(&json).unwrap();
        let mut problems = json["problems"].as_array().unwrap().iter();
        problems.any(|found| found["problem"] == name && found["address"] == node.address()).then_some(())
    };
    let page_event = async || EventStream::open(&http, "").await.next().await.unwrap();
    let printed = async |args: &str| cli(args).nodes(node.address()).dir(node.data_dir()).run().await.stdout;
    let sample = format!("headwater_problem{{problem=\"{name}\"}} 1");
    let check = format!("{name} on {}", node.address());
    eventually("metrics show it", async || http_get(&http, "/metrics", "").await.1.find(&sample)).await;
    eventually("the page shows it", async || lists_it(page_event().await)).await;
    eventually("status shows it", async || lists_it(printed("status --json").await)).await;
    eventually("doctor shows it", async || printed("doctor --json").await.find(&check)).await;
}
