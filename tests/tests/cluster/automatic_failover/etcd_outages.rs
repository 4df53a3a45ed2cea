//! An RW without its etcd leader lease.

use std::time::Duration;

use headwater_protocol::status::Role;
use headwater_protocol::{Consistency, Epoch, ShardName};
use headwater_tests::cluster::{Cluster, PATIENCE};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{ClusterExt, until_new_rw};
use headwater_tests::proxy::{Mode, Proxy};

use super::SHORT_TTL;
use crate::fixtures::failover::append;

const LEASE: Duration = Duration::from_secs(2);
const WITHOUT_LEASE: &str = "serving while every member confirms";

/// Only the first RW reaches etcd through `proxy`.
async fn cluster(etcd: &Etcd, proxy: &Proxy) -> Cluster {
    cluster_with_lease(etcd, proxy, "2s").await
}

async fn cluster_with_lease(etcd: &Etcd, proxy: &Proxy, lease: &str) -> Cluster {
    let flags = [("etcd-ttl", SHORT_TTL), ("commit", "flushed 1"), ("lease", lease)];
    let mut cluster = Cluster::start(&[&flags[..], &[("etcd", proxy.address())]].concat(), &[]).await;
    for transport in ["shm", "tcp"] {
        cluster.add_ro_with(transport, &[&flags[..], &[("etcd", etcd.endpoint())]].concat()).await;
    }
    append(&cluster.client().await, "one").await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_serves_through_an_etcd_outage_and_takes_the_key_again() {
    let mut etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let cluster = cluster_with_lease(&etcd, &proxy, "4s").await;
    let (client, shard) = (cluster.client().await, ShardName::new("s").unwrap());
    etcd.kill();
    cluster.rw.logged(WITHOUT_LEASE).await;
    // Every epoch lease from before has expired by then.
    tokio::time::sleep(Duration::from_secs(4)).await;
    append(&client, "two").await;
    for node in cluster.nodes() {
        let head = node.connect().await.head(&shard, Consistency::Strong, PATIENCE).await.unwrap();
        assert_eq!(head.entry.unwrap().data, "two");
    }
    etcd.restart().await;
    cluster.rw.logged("etcd leader lease restored").await;
    append(&client, "three").await;
    assert_eq!(
        until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::NONE).await,
        ("rw".into(), Epoch::new(1))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmation_counts_although_its_ro_has_detached_before_the_leader_lease_ends() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let mut cluster = cluster_with_lease(&etcd, &proxy, "30s").await;
    // The RW samples the confirmations eight times per TTL.
    tokio::time::sleep(LEASE).await;
    cluster.ros[1].kill();
    proxy.set(Mode::Cut);
    cluster.rw.logged(WITHOUT_LEASE).await;
    append(&cluster.rw.client(PATIENCE).await, "two").await;
}

/// The silent member could be promoted with `--force`, which leaves the RW its commit quorum.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_leader_lease_a_commit_quorum_is_not_enough() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let mut cluster = cluster(&etcd, &proxy).await;
    let (rw, shard) = (cluster.rw.connect().await, ShardName::new("unconfirmed").unwrap());
    proxy.set(Mode::Cut);
    cluster.rw.logged(WITHOUT_LEASE).await;
    cluster.ros[1].kill();
    tokio::time::sleep(LEASE).await;
    rw.head(&shard, Consistency::Strong, PATIENCE).await.expect_err("a strong read is rejected");
    rw.compare_and_set(&shard, None, "x".into(), PATIENCE).await.expect_err("a write is rejected");

    cluster.rw.logged("etcd leader lease lost; stepping down").await;
    cluster.ros[0].until("it is elected", |status| status.role == Role::Rw).await;
    let client = cluster.ros[0].client(PATIENCE).await;
    append(&client, "two").await;
    assert!(client.head(&shard, Consistency::Strong).await.unwrap().entry.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_steps_down_if_etcd_has_recorded_a_later_epoch() {
    let etcd = Etcd::start().await;
    let proxy = Proxy::start(etcd.endpoint()).await;
    let cluster = cluster(&etcd, &proxy).await;
    proxy.set(Mode::Cut);
    cluster.rw.logged(WITHOUT_LEASE).await;
    let (mut keys, key) = (etcd.connect().await, "/headwater/headwater/reign");
    let mut last: serde_json::Value =
        serde_json::from_slice(keys.get(key, None).await.unwrap().kvs()[0].value()).unwrap();
    let later = Epoch::NONE.next_term();
    last["epoch"] = later.get().into();
    keys.put(key, last.to_string(), None).await.unwrap();
    proxy.set(Mode::Open);
    cluster.rw.logged("epoch superseded in etcd").await;
    until_new_rw(&Vec::from_iter(cluster.nodes()), later).await;
    append(&cluster.client().await, "two").await;
}
