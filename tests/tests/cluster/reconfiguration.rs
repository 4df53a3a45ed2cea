//! Non-voters, the cluster's commit mode, outdated nodes and lost writes (F20 to F23).

mod commit_mode;
mod losses;
mod voters;

use headwater_protocol::Epoch;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::kit::{ClusterExt, NodeExt, until_new_rw};

const FIRST: Epoch = Epoch::new(1);

async fn start(flags: &[(&'static str, &str)], ros: usize) -> Cluster {
    let cluster = Cluster::start_of_equals(flags, &vec!["tcp"; ros]).await;
    cluster.until_all_count().await;
    cluster
}

/// Waits until `nodes` follow one of them, in an epoch after the first.
async fn next_rw<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> &'a Node {
    let nodes = Vec::from_iter(nodes);
    let (name, _) = until_new_rw(&nodes, FIRST).await;
    nodes.into_iter().find(|node| node.name() == name).unwrap()
}

/// Runs a command only until `event`.
async fn during<T>(node: &Node, args: &str, event: impl Future<Output = T>) -> T {
    let mut command = node.cli(args).with_json().spawn();
    let result = event.await;
    command.kill();
    result
}

async fn fail(node: &Node, args: &str, cause: &str) {
    let (code, json) = node.cli(args).json().await;
    assert!(code != 0 && json.to_string().contains(cause), "{args}: {code}, {json}");
}

/// The detail of a problem in `headwater status`.
async fn problem(node: &Node, name: &str) -> Option<String> {
    let status = node.cli("status").expect_json(0).await;
    let problem = status["problems"].as_array().unwrap().iter().find(|it| it["problem"] == name)?;
    problem["detail"].as_str().map(String::from)
}
