//! What a cluster costs etcd, how it authenticates, and what etcd's own elections do to it.

use std::time::Duration;

use headwater_protocol::Epoch;
use headwater_protocol::status::Role;
use headwater_tests::cluster::{Cluster, Node, eventually};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::until_new_rw;

use super::{SHORT_TTL, cluster};
use crate::fixtures::failover::append;

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_cluster_makes_no_revisions() {
    let etcd = Etcd::start().await;
    let cluster = cluster(&etcd, SHORT_TTL, "local").await;
    let (client, mut keys) = (cluster.client().await, etcd.connect().await);
    for ro in &cluster.ros {
        let key = format!("/headwater/headwater/nodes/{}", ro.status().await.node);
        eventually("the RO is announced", async || keys.get(&*key, None).await.unwrap().take_kvs().pop())
            .await;
    }
    let floor = async || keys.get("/headwater/headwater/floor", None).await.unwrap().take_kvs().pop();
    eventually("the epoch's first floor is recorded", floor).await;
    let revision = etcd.revision().await;
    append(&client, "advances every position").await;
    // Two keep-alives of each RO.
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(etcd.revision().await, revision);
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_used_and_never_shown() {
    let etcd = Etcd::start().await;
    etcd.enable_auth("ann", "sesame").await.unwrap();
    let url = format!("http://ann:sesame@{}", etcd.endpoint());
    let mut cluster = Cluster::start(&[("etcd", &url), ("log", "debug")], &[]).await;
    let file = cluster.dir.path().join("password");
    std::fs::write(&file, "not sesame").unwrap();
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set("etcd", etcd.endpoint()).set("etcd-user", "ann").set("etcd-password-file", file.display());
    ro.start().await;
    ro.attached().await;
    ro.logged("authentication failed").await;
    std::fs::write(&file, "sesame").unwrap();
    cluster.rw.terminate();
    cluster.rw.exited().await;
    ro.until("it is elected", |status| status.role == Role::Rw).await;

    drop(etcd);
    cluster.rw.start().await;
    cluster.rw.logged("etcd endpoint unavailable").await;
    let shown = format!("{} {} {:?}", ro.log(), cluster.rw.log(), cluster.rw.status().await);
    assert!(!shown.contains("sesame"), "{shown}");
}

#[tokio::test]
async fn security_settings_without_etcd_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for flag in ["etcd-user", "etcd-password-file", "etcd-tls-ca", "etcd-tls-cert", "etcd-tls-key"] {
        let mut node = Node::rw(dir.path(), flag);
        node.set(flag, "7").spawn();
        assert!(!node.exited().await.success());
        assert!(node.log().contains("need `etcd`"), "{}", node.log());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement of several minutes: see docs/operations/etcd.md"]
async fn thirty_etcd_leader_kills_cause_no_failover() {
    let mut members = Etcd::members(3);
    Etcd::start_all(&mut members).await;
    let endpoints = Vec::from_iter(members.iter().map(Etcd::endpoint)).join(",");
    let cluster = Cluster::start_of_equals(&[("etcd", &endpoints)], &["tcp", "tcp"]).await;
    let (client, nodes) = (cluster.client().await, Vec::from_iter(cluster.nodes()));
    let mut deposed = 0;
    for kill in 1..=30 {
        let before = until_new_rw(&nodes, Epoch::NONE).await;
        let killed = leader(&members, None).await;
        members[killed].kill();
        let at = tokio::time::Instant::now();
        leader(&members, Some(killed)).await;
        let election = at.elapsed();
        // A lease that was last renewed before the kill has expired by then.
        tokio::time::sleep_until(at + Duration::from_secs(6)).await;
        members[killed].restart().await;
        deposed += usize::from(until_new_rw(&nodes, Epoch::NONE).await != before);
        append(&client, "entry").await;
        println!(
            "kill {kill}: etcd had no leader for {} ms; {deposed} RWs deposed so far",
            election.as_millis()
        );
    }
    assert_eq!(deposed, 0);
}

async fn leader(members: &[Etcd], killed: Option<usize>) -> usize {
    eventually("etcd has a leader", async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        for (i, member) in members.iter().enumerate() {
            if Some(i) != killed && member.is_leader().await {
                return Some(i);
            }
        }
        None
    })
    .await
}
