//! The start-up logic of the files in `deploy/`, run as local processes.

mod kubernetes;
mod rdma_access;
mod shipped;
mod systemd;

use headwater_protocol::{Consistency, Epoch};
use headwater_tests::cluster::{Cluster, PATIENCE, eventually};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{NodeExt, files_under, http_get, shard, until_new_rw};

use crate::fixtures::failover::append;

#[tokio::test(flavor = "multi_thread")]
async fn kubernetes_bootstraps_once_fails_over_and_renames_its_nodes() {
    let (mut cluster, mut etcd) = shipped::kubernetes();
    let mut reader = cluster.ros.pop().unwrap();
    reader.spawn();
    bootstraps_once_and_fails_over(&mut cluster, &mut etcd).await;
    reader.attached().await;
    reader.kill();
    kubernetes::roll_out_new_names(&mut cluster).await;
    warns_only_about_an_affected_etcd(&cluster, &etcd).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compose_bootstraps_once_and_fails_over() {
    let (mut cluster, mut etcd) = shipped::compose();
    bootstraps_once_and_fails_over(&mut cluster, &mut etcd).await;
    let archive = cluster.dir.path().join("archive");
    eventually("the RW archives", async || files_under(&archive).pop()).await;
    warns_only_about_an_affected_etcd(&cluster, &etcd).await;
}

async fn warns_only_about_an_affected_etcd(cluster: &Cluster, etcd: &[Etcd]) {
    const WARNING: &str = "this etcd version can expire leases early";
    let status = etcd[0].connect().await.status().await.unwrap();
    let mut affected = (0..=30).map(|n| format!("3.4.{n}")).chain((0..=12).map(|n| format!("3.5.{n}")));
    if etcd.len() > 1 && affected.any(|version| version == status.version()) {
        cluster.rw.logged(WARNING).await;
    } else {
        assert!(!cluster.rw.log().contains(WARNING));
    }
}

async fn bootstraps_once_and_fails_over(cluster: &mut Cluster, etcd: &mut [Etcd]) {
    // Containers start in any order.
    cluster.rw.spawn();
    cluster.ros.iter_mut().for_each(|ro| ro.spawn());
    Etcd::start_all(etcd).await;
    let (_, epoch) = until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::NONE).await;
    for node in cluster.nodes() {
        node.until("all three count", |status| status.members.nodes.iter().filter(|m| m.counts).count() == 3)
            .await;
    }
    let first = cluster.rw.status().await;
    assert_eq!(first.commit.map(|mode| mode.to_string()).as_deref(), Some("flushed 1"));
    let client = cluster.client().await;
    append(&client, "before").await;
    // The manifest's nodes require a user. Without the API, the response is 404.
    let (code, body) = http_get(&cluster.rw.http_address().await, "/v1/shards/s", "").await;
    assert!(matches!(code, 200 | 401), "{code} {body}");

    cluster.rw.kill();
    until_new_rw(&Vec::from_iter(&cluster.ros), epoch).await;

    std::fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    cluster.rw.start().await;
    until_new_rw(&Vec::from_iter(cluster.nodes()), epoch).await;
    for node in cluster.nodes() {
        assert_eq!(node.status().await.cluster_id, first.cluster_id);
        let head = node.connect().await.head(&shard("s"), Consistency::Strong, PATIENCE).await;
        assert_eq!(head.unwrap().entry.unwrap().data, "before");
        // A leftover member would enlarge the quorum of the next failover.
        node.until("the lost disk is no member", |status| {
            status.members.nodes.iter().all(|m| m.node != first.node)
        })
        .await;
    }
    append(&client, "after").await;
}
