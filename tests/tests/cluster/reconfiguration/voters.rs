//! Non-voters (F20), and the failures that a cluster tolerates.

use std::time::Duration;

use headwater_protocol::status::{ReadLeaseState, Role};
use headwater_protocol::{Consistency, ErrorKind};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{ClusterExt, NodeExt, shard};

use super::{fail, next_rw, problem, start};
use crate::fixtures::failover::append;

async fn non_voter(cluster: &Cluster, name: &str, flags: &[(&'static str, &str)]) -> Node {
    let mut node = cluster.ro(name, cluster.rw.address(), "tcp");
    node.set_flags(flags).set("voter", "off").start().await;
    node.attached().await;
    node
}

async fn until_tolerates(rw: &Node, writes: usize, failover: usize) {
    rw.until("it reports that tolerance", |report| {
        report.tolerance.as_ref().is_some_and(|it| (it.writes, it.failover) == (writes, failover))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f20_dead_and_frozen_non_voters_do_not_block_an_election() {
    let etcd = Etcd::start().await;
    let flags = [("etcd", etcd.endpoint()), ("commit", "flushed 1")];
    let mut cluster = start(&flags, 2).await;
    let mut dead = non_voter(&cluster, "dead", &flags).await;
    let frozen = non_voter(&cluster, "frozen", &flags).await;
    let leased = non_voter(&cluster, "leased", &[flags[0], ("read-lease", "on")]).await;
    assert_eq!(cluster.ros[0].cli("status").expect_json(0).await["nodes"].as_array().unwrap().len(), 6);
    append(&cluster.client().await, "before").await;
    dead.kill();
    assert_eq!(problem(&cluster.rw, "member-missing").await, None);
    until_tolerates(&cluster.rw, 1, 1).await;

    frozen.pause();
    cluster.rw.shut_down().await;
    let rw = next_rw(cluster.ros.iter().chain([&leased])).await;
    append(&rw.client(PATIENCE).await, "after").await;
    leased.until_read_lease(ReadLeaseState::Held).await;
    frozen.resume();
    dead.start().await;
    cluster.rw.start().await;
    cluster.ros.extend([dead, frozen, leased]);
    assert_eq!(next_rw(cluster.nodes()).await.status().await.members.nodes.len(), 3);
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f20_a_non_voter_keeps_its_log_but_neither_commits_nor_is_promoted() {
    let mut cluster = start(&[("commit", "flushed 1")], 1).await;
    append(&cluster.client().await, "before").await;
    append(&cluster.client().await, "persists the first commit").await;
    // It stays on the list, because no other RO has the log.
    cluster.ros[0].shut_down().await;
    cluster.ros[0].set("voter", "off").start().await;
    cluster
        .rw
        .until("the RO is attached", |rw| rw.replicas.iter().any(|ro| ro.uncounted.contains("voter")))
        .await;
    let client = cluster.rw.client(Duration::from_secs(2)).await;
    let written = client.compare_and_set(&shard("other"), None, "x".into()).await;
    assert_eq!(written.unwrap_err().kind(), ErrorKind::Indeterminate);

    cluster.rw.kill();
    let ro = &mut cluster.ros[0];
    ro.shut_down().await;
    ro.start().await;
    let head = ro.connect().await.head(&shard("s"), Consistency::Eventual, PATIENCE).await;
    assert!(head.unwrap().entry.is_some());
    fail(ro, "promote --force --to ro0", "only a voter").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f20_a_member_becomes_a_non_voter_and_back_by_restarting() {
    let mut cluster = start(&[("commit", "flushed 1")], 2).await;
    let mut ro = cluster.ros.pop().unwrap();
    ro.shut_down().await;
    ro.set("voter", "off").start().await;
    cluster.until_all_count().await;
    ro.attached().await;
    ro.shut_down().await;
    ro.unset("voter").start().await;
    cluster.ros.push(ro);
    cluster.until_all_count().await;

    cluster.rw.shut_down().await;
    cluster.rw.set("voter", "off").spawn();
    assert_eq!(cluster.rw.exited().await.code(), Some(1));
    assert!(cluster.rw.log().contains("start ro-node instead"));
}

/// Stops five voters, of which only the RW and the first RO have the last write, and restarts `demoted` as non-voters.
async fn restart_with_non_voters(etcd: Option<&Etcd>, demoted: [&str; 2]) {
    let mut flags = vec![("commit", "flushed 1")];
    flags.extend(etcd.map(|etcd| ("etcd", etcd.endpoint())));
    let mut cluster = start(&flags, 4).await;
    append(&cluster.client().await, "everywhere").await;
    for ro in &mut cluster.ros[1..] {
        ro.shut_down().await;
    }
    append(&cluster.rw.client(PATIENCE).await, "on two nodes").await;
    cluster.rw.shut_down().await;
    cluster.ros[0].shut_down().await;
    let rw_address = cluster.rw.address().to_owned();
    for node in cluster.nodes_mut() {
        if demoted.contains(&node.name()) {
            node.run("ro-node").set("voter", "off").set("rw", &rw_address);
        }
        node.spawn();
    }
    eventually("a voter is the RW of three members", async || {
        for node in cluster.nodes().filter(|node| !demoted.contains(&node.name())) {
            let status = node.open(PATIENCE).await.ok()?.status(PATIENCE).await.ok()?;
            if status.role == Role::Rw && status.members.nodes.len() == 3 && status.replicas.len() == 4 {
                return Some(());
            }
        }
        None
    })
    .await;
    let rw = next_rw(cluster.nodes()).await;
    let head = rw.client(PATIENCE).await.head(&shard("s"), Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "on two nodes");
    append(&rw.client(PATIENCE).await, "after").await;
    assert_eq!(problem(rw, "writes-lost").await, None);
    until_tolerates(rw, 1, 1).await;
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f20_voters_that_restart_as_non_voters_complete_the_quorum() {
    restart_with_non_voters(Some(&Etcd::start().await), ["ro2", "ro3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f20_a_new_non_voter_with_the_only_complete_log_passes_it_to_a_voter() {
    let etcd = Etcd::start().await;
    tokio::join!(
        restart_with_non_voters(Some(&etcd), ["rw", "ro0"]),
        restart_with_non_voters(None, ["rw", "ro0"]),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_warns_of_a_lost_quorum_and_its_commands_restore_one() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint()), ("commit", "flushed 1")], 4).await;
    until_tolerates(&cluster.rw, 3, 1).await;
    assert_eq!(problem(&cluster.rw, "failover-impossible").await, None);
    let mut gone = cluster.ros.split_off(2);
    gone.iter_mut().for_each(Node::kill);
    until_tolerates(&cluster.rw, 1, 0).await;
    let warning = problem(&cluster.rw, "failover-impossible").await.unwrap();
    assert!(
        gone.iter().all(|ro| warning.contains(&format!("`headwater forget {}`", ro.address()))),
        "{warning}"
    );
    append(&cluster.client().await, "before").await;

    cluster.rw.shut_down().await;
    cluster.rw.start().await;
    let advice = problem(&cluster.rw, "failover-impossible").await.unwrap();
    for command in advice.split('`').filter_map(|text| text.strip_prefix("headwater ")) {
        cluster.rw.cli(command).expect_json(0).await;
    }
    let rw = next_rw(cluster.nodes()).await;
    until_tolerates(rw, 1, 1).await;
    assert_eq!(rw.cli("append s after").expect_json(0).await["seqno"], 1);
}
