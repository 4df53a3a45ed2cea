//! A cluster that could not hold a safe election refuses the setting, or reports that.

use std::time::Duration;

use headwater_protocol::order::Order;
use headwater_protocol::status::{NodeStatus, ProblemKind, Role};
use headwater_protocol::{CommitChoice, CommitMode};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::kit::{ClusterExt, NodeExt, until_cleared};

use super::{ENDLESS_TIMEOUT, FIRST, FLUSHED, finish, start, start_load, until_all_follow, until_served};
use crate::fixtures::failover::append;

/// Waits until `headwater status` says that `node` finds `election_timeout` without effect.
async fn until_reported(node: &Node) {
    node.until_problem(ProblemKind::FailoverImpossible).await;
    eventually("the status names the setting", async || {
        let (_, status) = node.cli("status").json().await;
        let mut problems = status["problems"].as_array()?.iter();
        let is_it = |problem: &serde_json::Value| {
            problem["problem"] == "failover-impossible"
                && problem["address"] == node.address()
                && problem["detail"].as_str().unwrap().contains("election_timeout")
        };
        problems.any(is_it).then_some(())
    })
    .await;
}

/// Kills the RW, which the ROs would replace at once if they could, and then promotes one of them by command.
async fn assert_only_a_command_promotes(cluster: &mut Cluster) {
    let lsn = append(&cluster.client().await, "before").await;
    cluster.rw.on_an_ros_disk(lsn).await;
    cluster.rw.kill();
    tokio::time::sleep(Duration::from_secs(4)).await;
    for ro in &cluster.ros {
        let status = ro.status().await;
        assert!(status.role == Role::Ro && status.pledged < FIRST.next_term(), "{status:#?}");
    }
    cluster.ros[0].cli("promote").expect_json(0).await;
    cluster.rw.start().await;
    until_all_follow(cluster, FIRST).await;
    append(&cluster.client().await, "after").await;
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f25_local_is_refused_while_the_absent_voters_could_elect() {
    let mut cluster = Cluster::stopped(&["shm", "tcp"]);
    cluster.rw.set_flags(&[("commit", "local"), ENDLESS_TIMEOUT]).spawn();
    assert!(!cluster.rw.exited().await.success());
    assert!(cluster.rw.log().contains("--election-timeout): needs `etcd`"), "{}", cluster.rw.log());

    cluster.set_all(&[FLUSHED, ENDLESS_TIMEOUT]).start_all().await;
    cluster.until_all_count().await;
    cluster.ros.iter_mut().for_each(Node::kill);
    cluster.rw.until("no RO is attached", |rw| rw.replicas.is_empty()).await;
    let (code, refusal) = cluster.rw.cli("commit-mode local").json().await;
    assert!(code != 0 && refusal.to_string().contains("could elect"), "{code}: {refusal}");
    assert_eq!(cluster.rw.cli("commit-mode").expect_json(0).await["commit"], "flushed 1");

    cluster.ros[0].start().await;
    cluster.ros[0].attached().await;
    cluster.rw.cli("commit-mode local").expect_json(0).await;
    cluster.ros[1].start().await;
    let load = start_load(&cluster).await;

    // The stored mode overrides the `commit` setting.
    cluster.rw.shut_down().await;
    cluster.rw.start().await;
    until_reported(&cluster.rw).await;
    finish(&cluster, load).await;
}

/// The RW still takes the paused ROs for attached, so only the wait for their acknowledgements refuses the commands.
#[tokio::test(flavor = "multi_thread")]
async fn f25_a_repeated_command_does_not_depend_on_an_unfinished_withdrawal() {
    let cluster = start(&[FLUSHED, ENDLESS_TIMEOUT, ("lease", "10s")]).await;
    cluster.ros.iter().for_each(Node::pause);
    let direct = cluster.rw.direct().await;
    let other = cluster.rw.direct().await;
    let order = Order::SetCommitMode { mode: CommitChoice::Fixed(CommitMode::Local), force: false };
    let repeat = async {
        let is_withdrawn =
            |rw: &NodeStatus| rw.failover.annotations.election_permit.is_some_and(|it| it.epoch < FIRST);
        cluster.rw.until("it has withdrawn its permit", is_withdrawn).await;
        other.order(&order, PATIENCE).await
    };
    let results = tokio::join!(direct.order(&order, PATIENCE), repeat);
    assert!(results.0.is_err() && results.1.is_err(), "{results:?}");
    let status = cluster.rw.status().await;
    assert_eq!(status.failover.annotations.election_permit.map(|permit| permit.epoch), Some(status.epoch));
}

/// The RW's next epoch never reaches the ROs, so only the withdrawal keeps them from electing.
#[tokio::test(flavor = "multi_thread")]
async fn f25_voters_that_miss_the_change_to_local_elect_no_rw() {
    let mut cluster = start(&[FLUSHED, ENDLESS_TIMEOUT, ("lease", "3s")]).await;
    let mut command = cluster.rw.cli("commit-mode local").spawn();
    cluster.rw.logged("changing the commit mode").await;
    cluster.rw.kill();
    command.kill();
    tokio::time::sleep(Duration::from_secs(3)).await;
    for ro in &cluster.ros {
        let status = ro.status().await;
        assert!(status.role == Role::Ro && status.pledged <= FIRST, "{status:#?}");
    }
    cluster.rw.start().await;
    until_all_follow(&cluster, FIRST).await;
}

/// Each change silences the RW for 1.25 leases, which is longer than the timeout.
#[tokio::test(flavor = "multi_thread")]
async fn f21_a_change_of_the_commit_mode_starts_no_election() {
    let cluster = start(&[FLUSHED, ("election-timeout", "5s"), ("lease", "6s")]).await;
    let load = start_load(&cluster).await;
    let mut epoch = FIRST;
    for mode in ["flushed:2", "received:1"] {
        cluster.rw.cli(&format!("commit-mode {mode}")).expect_json(0).await;
        epoch = epoch.next();
        assert_eq!(until_all_follow(&cluster, FIRST).await, ("rw".into(), epoch));
        cluster.until_all_count().await;
        until_served(&load).await;
    }
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chosen_local_is_reported_and_allows_no_election() {
    let mut cluster = start(&[FLUSHED, ("election-timeout", "3s")]).await;
    cluster.rw.cli("commit-mode local").expect_json(0).await;
    until_reported(&cluster.rw).await;
    assert_only_a_command_promotes(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_rw_with_the_setting_off_is_reported_and_allows_no_election() {
    let mut cluster = Cluster::start(&[FLUSHED], &[]).await;
    for transport in ["shm", "tcp"] {
        cluster.add_ro_with(transport, &[FLUSHED, ("election-timeout", "500ms")]).await;
    }
    cluster.until_all_count().await;
    for ro in &cluster.ros {
        until_reported(ro).await;
    }
    assert_only_a_command_promotes(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_voters_are_reported_until_a_third_joins() {
    let flags = [FLUSHED, ENDLESS_TIMEOUT];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    cluster.until_all_count().await;
    until_reported(&cluster.rw).await;
    cluster.add_ro_with("tcp", &flags).await;
    for node in cluster.nodes() {
        until_cleared(node, ProblemKind::FailoverImpossible).await;
    }
    append(&cluster.client().await, "one").await;
}
