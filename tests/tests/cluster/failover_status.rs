//! What the status says about the failures that a cluster can still survive.

use headwater_protocol::status::ProblemKind;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{ClusterExt, NodeExt, until_cleared};

async fn until_tolerates(rw: &Node, writes: usize, failover: usize) -> String {
    let what = format!("it tolerates {writes} and {failover} failures");
    rw.until(&what, |report| {
        report.tolerance.as_ref().is_some_and(|it| (it.writes, it.failover) == (writes, failover))
    })
    .await;
    rw.cli("status").run().await.stdout
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_etcd_member_is_reported_until_it_returns() {
    let mut members = Etcd::members(3);
    Etcd::start_all(&mut members).await;
    // The last member is killed. If it were etcd's leader, the others would count as down until they had elected the next.
    if members[2].is_leader().await {
        members.swap(0, 2);
    }
    let endpoints = Vec::from_iter(members.iter().map(Etcd::endpoint)).join(",");
    let flags = [("commit", "flushed:1"), ("etcd", &*endpoints), ("etcd-ttl", "10s")];
    let cluster = Cluster::start(&flags, &["tcp", "tcp"]).await;
    cluster.until_all_count().await;

    // No request has needed the last endpoint so far.
    members[2].kill();
    cluster.rw.until_problem(ProblemKind::EtcdUnavailable).await;
    let status = until_tolerates(&cluster.rw, 0, 0).await;
    assert!(status.contains("0 for a failover; etcd members up: 2 of 3"), "{status}");
    assert!(status.contains(members[2].endpoint()), "{status}");
    cluster.rw.cli("append orders entry").expect_json(0).await;

    members[2].restart().await;
    until_cleared(&cluster.rw, ProblemKind::EtcdUnavailable).await;
    let status = until_tolerates(&cluster.rw, 1, 1).await;
    assert!(status.contains("1 for a failover; etcd members up: 3 of 3"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn local_does_not_look_safer_than_a_mode_that_waits_for_an_ro() {
    let mut cluster = Cluster::start(&[("commit", "local")], &["tcp", "tcp"]).await;
    cluster.until_all_count().await;
    let status = until_tolerates(&cluster.rw, 2, 0).await;
    assert!(status.contains("losing the RW can lose writes"), "{status}");

    // The other RO can still be promoted.
    cluster.ros[1].kill();
    until_tolerates(&cluster.rw, 1, 0).await;
    assert!(!cluster.rw.has_problem(ProblemKind::FailoverImpossible).await);
    cluster.ros[0].kill();
    cluster.rw.until_problem(ProblemKind::FailoverImpossible).await;
}
