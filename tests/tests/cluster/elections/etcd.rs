//! `election_timeout` beside etcd, and the moves between the two kinds of election.

use headwater_protocol::Epoch;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::flags::Flag;
use headwater_tests::kit::{ClusterExt, NodeExt};
use headwater_tests::load::Load;

use super::{
    FLUSHED, TIMEOUT, finish, named, replace_killed_rw, replace_paused_rw, start, start_load,
    until_all_follow, until_served,
};

/// Longer than a test waits, so that no step can depend on the expiry of a leader lease.
const ENDLESS_TTL: Flag = ("etcd-ttl", "2m");

/// Restarts the nodes one at a time with changed flags, the RW last.
async fn restart_each(cluster: &mut Cluster, load: &Load, change: impl Fn(&mut Node)) {
    let (rw, _) = until_all_follow(cluster, Epoch::NONE).await;
    let mut names = Vec::from_iter(cluster.nodes().map(|node| node.name().to_owned()));
    names.sort_by_key(|name| *name == rw);
    for name in names {
        let node = named(cluster, &name);
        node.shut_down().await;
        change(node);
        node.start().await;
        until_all_follow(cluster, Epoch::NONE).await;
        until_served(load).await;
    }
    cluster.until_all_count().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_rw_is_replaced_before_its_leader_lease_expires() {
    let etcd = Etcd::start().await;
    let cluster = start(&[FLUSHED, TIMEOUT, ("etcd", etcd.endpoint()), ENDLESS_TTL]).await;
    let load = start_load(&cluster).await;
    for _ in 0..2 {
        replace_paused_rw(&cluster, &load).await;
    }
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_moves_from_etcd() {
    let mut etcd = Etcd::start().await;
    let mut cluster = start(&[FLUSHED, ("etcd", etcd.endpoint()), ENDLESS_TTL]).await;
    let load = start_load(&cluster).await;
    restart_each(&mut cluster, &load, |node| _ = node.set_flags(&[TIMEOUT])).await;
    restart_each(&mut cluster, &load, |node| _ = node.unset("etcd").unset("etcd-ttl")).await;
    etcd.kill();
    replace_paused_rw(&cluster, &load).await;
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_moves_to_etcd() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[FLUSHED, TIMEOUT]).await;
    let load = start_load(&cluster).await;
    // A holder waits one TTL if etcd has no record of the cluster.
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", "5s")];
    restart_each(&mut cluster, &load, |node| _ = node.set_flags(&flags)).await;
    replace_killed_rw(&mut cluster, &load).await;

    let (rw, _) = until_all_follow(&cluster, Epoch::NONE).await;
    let key = etcd.connect().await.get("/headwater/headwater/rw", None).await.unwrap();
    let holder: serde_json::Value = serde_json::from_slice(key.kvs()[0].value()).unwrap();
    assert_eq!(holder["name"], rw);
    finish(&cluster, load).await;
}
