//! Non-voters, the cluster's commit mode, outdated nodes and lost writes (F20 to F23).

mod commit_mode;
mod losses;
mod voters;

use headwater_protocol::Epoch;
use headwater_protocol::status::NodeStatus;
use headwater_tests::cluster::{Cluster, Node};

use crate::automatic_failover::settled;
use crate::commits::support::{cli, command};

const FIRST: Epoch = Epoch::new(1);

/// Waits until each of the cluster's nodes knows that exactly those count.
async fn until_all_count(cluster: &Cluster) {
    let all_count = |status: &NodeStatus| {
        status.members.nodes.len() == cluster.nodes().count()
            && status.members.nodes.iter().all(|it| it.counts)
    };
    for node in cluster.nodes() {
        node.until("all members count", all_count).await;
    }
}

async fn start(flags: &[(&'static str, &str)], ros: usize) -> Cluster {
    let cluster = Cluster::start_of_equals(flags, &vec!["tcp"; ros]).await;
    until_all_count(&cluster).await;
    cluster
}

async fn stop(node: &mut Node) {
    node.terminate();
    assert!(node.exited().await.success());
}

/// Waits until `nodes` follow one of them, in an epoch after the first.
async fn next_rw<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> &'a Node {
    let nodes = Vec::from_iter(nodes);
    let (name, _) = settled(&nodes, FIRST).await;
    nodes.into_iter().find(|node| node.name() == name).unwrap()
}

async fn succeed(node: &Node, args: &str) -> serde_json::Value {
    let (code, json) = cli(node.address(), args).await;
    assert_eq!(code, 0, "{args}: {json}");
    json
}

/// Runs a command only until `event`.
async fn during<T>(node: &Node, args: &str, event: impl Future<Output = T>) -> T {
    let mut child = command(node.address(), args).spawn().unwrap();
    let result = event.await;
    child.kill().unwrap();
    child.wait().unwrap();
    result
}

async fn fail(node: &Node, args: &str, cause: &str) {
    let (code, json) = cli(node.address(), args).await;
    assert!(code != 0 && json.to_string().contains(cause), "{args}: {code}, {json}");
}

/// The detail of a problem in `headwater status`.
async fn problem(node: &Node, name: &str) -> Option<String> {
    let status = succeed(node, "status").await;
    let problem = status["problems"].as_array().unwrap().iter().find(|it| it["problem"] == name)?;
    problem["detail"].as_str().map(String::from)
}
