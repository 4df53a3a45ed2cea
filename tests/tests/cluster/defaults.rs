//! Clusters without any setting for commits or elections (F28).
//!
//! A busy machine can cause a needless election, so no test of three or more voters assumes which node is the RW.

mod choices;
mod copies;
mod readers;
mod shrinking;

use std::time::Duration;

use headwater_protocol::CommitMode::{self, Flushed, Local};
use headwater_protocol::Epoch;
use headwater_protocol::status::{NodeStatus, ProblemKind, Role};
use headwater_tests::cluster::{Cluster, Node, eventually};
use headwater_tests::kit::{ClusterExt, NodeExt, assert_head, cli, shard};

use crate::fixtures::failover::append;

/// An RW and `ros` ROs, none of them started.
fn stopped(ros: usize) -> Cluster {
    let mut cluster = Cluster::stopped(&vec!["tcp"; ros]);
    cluster.nodes_mut().for_each(|node| _ = node.with_default_failover());
    cluster
}

async fn start(ros: usize, mode: CommitMode) -> Cluster {
    let mut cluster = stopped(ros);
    for node in cluster.nodes_mut() {
        node.start().await;
    }
    until_mode(cluster.nodes(), mode).await;
    cluster
}

/// Waits until `nodes` have the `mode`, know that all members count, and follow one of them. Returns that node.
async fn until_mode<'a>(nodes: impl IntoIterator<Item = &'a Node>, mode: CommitMode) -> &'a Node {
    let nodes = Vec::from_iter(nodes);
    eventually(&format!("the nodes serve with `{mode}`"), async || {
        let mut statuses = Vec::new();
        for node in &nodes {
            statuses.push(node.status().await);
        }
        let rw = statuses.iter().position(|status| status.role == Role::Rw)?;
        let follows = |status: &NodeStatus| {
            let has_lease = status.upstream.as_ref().is_none_or(|rw| rw.connected && rw.lease_ms > 0);
            let all_count = status.members.nodes.iter().all(|member| member.counts);
            status.commit == Some(mode) && status.members == statuses[rw].members && has_lease && all_count
        };
        statuses.iter().all(follows).then_some(nodes[rw])
    })
    .await
}

/// The RW's name, once `nodes` serve with the `mode`.
async fn rw_name(cluster: &Cluster, mode: CommitMode) -> String {
    until_mode(cluster.nodes(), mode).await.name().to_owned()
}

fn named<'a>(cluster: &'a mut Cluster, name: &str) -> &'a mut Node {
    cluster.nodes_mut().find(|node| node.name() == name).unwrap()
}

fn without<'a>(cluster: &'a Cluster, names: &[&str]) -> Vec<&'a Node> {
    cluster.nodes().filter(|node| !names.contains(&node.name())).collect()
}

async fn fail(node: &Node, args: &str, cause: &str) {
    let (code, json) = node.cli(args).json().await;
    assert!(code != 0 && json.to_string().contains(cause), "{args}: {code}, {json}");
}

async fn assert_no_problem(node: &Node) {
    assert_eq!(node.cli("status").expect_json(0).await["problems"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_three_nodes_fail_over_by_themselves_and_lose_nothing() {
    let mut cluster = start(2, Flushed(1)).await;
    append(&cluster.client().await, "acknowledged").await;
    let rw = rw_name(&cluster, Flushed(1)).await;
    cluster.nodes_mut().filter(|node| node.name() != rw).for_each(Node::kill);
    let alone = named(&mut cluster, &rw).connect().await;
    let unknown = alone.compare_and_set(&shard("alone"), None, "x".into(), Duration::from_millis(300)).await;
    assert!(unknown.is_err(), "{unknown:?}");

    named(&mut cluster, &rw).kill();
    cluster.nodes_mut().filter(|node| node.name() != rw).for_each(Node::spawn);
    let next = until_mode(without(&cluster, &[&rw]), Flushed(1)).await;
    assert_head(next, "s", 0).await;
    assert!(next.status().await.write_losses.is_empty());
    named(&mut cluster, &rw).start().await;
    until_mode(cluster.nodes(), Flushed(1)).await;
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_a_node_grows_to_five_voters_under_load_which_survive_two_failures() {
    let mut cluster = stopped(4);
    cluster.rw.start().await;
    assert_eq!(cluster.rw.status().await.commit, Some(Local));
    assert_no_problem(&cluster.rw).await;
    let mut load = cluster.load(2);
    load.pace(Duration::from_millis(25));
    load.writer_of(&Vec::from_iter(cluster.nodes()), 100).await;
    for (ro, mode) in [Flushed(1), Flushed(1), Flushed(1), Flushed(2)].into_iter().enumerate() {
        load.writes(5).await;
        cluster.ros[ro].start().await;
        until_mode(cluster.nodes().take(ro + 2), mode).await;
    }

    let rw = rw_name(&cluster, Flushed(2)).await;
    let ro = without(&cluster, &[&rw])[0].name().to_owned();
    for name in [&rw, &ro] {
        named(&mut cluster, name).kill();
    }
    until_mode(without(&cluster, &[&rw, &ro]), Flushed(2)).await;
    load.writes(5).await;
    for name in [&rw, &ro] {
        named(&mut cluster, name).start().await;
    }
    load.stop().await.assert_linearizable();
    until_mode(cluster.nodes(), Flushed(2)).await;
    cluster.assert_equal().await;
}

/// The long lease lengthens the change, so that the command starts during it.
#[tokio::test(flavor = "multi_thread")]
async fn f28_a_new_client_of_the_rw_waits_for_a_change_of_the_mode() {
    let mut cluster = stopped(1);
    cluster.rw.set("lease", "2s").start().await;
    cluster.ros[0].start().await;
    cluster.rw.logged("changing the commit mode").await;
    cluster.rw.cli("append s during").expect_json(0).await;
    assert_eq!(cluster.rw.status().await.commit, Some(Flushed(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_peers_that_vote_get_the_first_write() {
    for (voter, mode) in [("on", Flushed(1)), ("off", Local)] {
        let mut cluster = stopped(1);
        let peers = cluster.addresses();
        cluster.ros[0].set("voter", voter).start().await;
        cluster.rw.set("peers", peers).start().await;
        let status = cluster.rw.status().await;
        assert_eq!((status.epoch, status.commit), (Epoch::new(1), Some(mode)));
        append(&cluster.client().await, "first").await;
    }
}

/// A restored node starts without waiting for its peers, so it learns only later that none of them votes.
#[tokio::test(flavor = "multi_thread")]
async fn f28_a_restored_node_waits_for_its_peers_until_they_turn_out_to_be_non_voters() {
    let mut cluster = stopped(1);
    cluster.rw.start().await;
    cluster.rw.shut_down().await;
    let restored = cluster.dir.path().join("restored");
    cli("restore").arg(cluster.rw.data_dir()).arg("--to").arg(&restored).run().await.expect_code(0);
    let peers = cluster.addresses();
    cluster.rw.set("data-dir", restored.display()).set("peers", peers).start().await;
    assert_eq!(cluster.rw.status().await.commit, Some(Flushed(1)));
    cluster.ros[0].set("voter", "off").start().await;
    cluster.rw.until("it commits alone", |rw| rw.commit == Some(Local)).await;
    append(&cluster.client().await, "first").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_an_ro_without_a_fixed_port_does_not_hold_up_a_lone_rw() {
    let mut cluster = stopped(1);
    cluster.rw.start().await;
    cluster.ros[0].unset("listen").start().await;
    let status = cluster
        .rw
        .until("the RO has caught up", |rw| rw.replicas.iter().any(|ro| ro.applied.get() > 0))
        .await;
    assert_eq!(status.members.nodes.len(), 1);
    cluster.ros[0].kill();
    append(&cluster.rw.client(headwater_tests::cluster::PATIENCE).await, "alone").await;
    assert_eq!(cluster.rw.status().await.epoch, Epoch::new(1));

    cluster.ros[0].set("voter", "on").start().await;
    cluster.rw.until("the RO votes", |rw| rw.commit == Some(Flushed(1))).await;
    assert!(!cluster.rw.has_problem(ProblemKind::FailoverImpossible).await);
}
