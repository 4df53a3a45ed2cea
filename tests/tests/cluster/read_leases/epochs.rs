//! L11: holders across a restart of the RW, a switchover and a promotion.

use std::time::Duration;

use headwater_client::Promotion;
use headwater_protocol::Epoch;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::kit::{NodeExt, append_numbered, assert_head};
use headwater_tests::load::Load;
use headwater_tests::promotion::{hand_over, promote};
use headwater_tests::proxy::Mode;

use super::failures::assert_no_stale_read;
use crate::fixtures::read_leases::{add_holder, until_lease_read};

/// The restarted RW knows of no holder, and the grant is still valid. Only the epoch lease prevents a stale read.
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_holder_serves_no_stale_read_after_the_rw_restarts() {
    let (mut cluster, proxy) =
        Cluster::start_behind_proxy(&[("lease", "1s"), ("read-lease-duration", "10s")]).await;
    append_numbered(&cluster.rw, "s", 0).await;
    let holder = cluster.ro("holder", proxy.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    assert_head(&cluster.ros[0], "s", 0).await;

    proxy.set(Mode::Held);
    cluster.rw.restart().await;
    append_numbered(&cluster.rw, "s", 1).await;
    assert_no_stale_read(&cluster.ros[0]).await;

    proxy.set(Mode::Open);
    assert_head(&cluster.ros[0], "s", 1).await;
    until_lease_read(&cluster.ros[0]).await;
}

/// Waits until every RO serves lease reads in `epoch`, and the clients make progress.
async fn until_leases_resume(cluster: &Cluster, epoch: Epoch, load: &Load) {
    let rw = cluster.settled(epoch).await;
    for (_, ro) in cluster.nodes().enumerate().filter(|(node, _)| *node != rw) {
        until_lease_read(ro).await;
    }
    load.work(20, 40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_stay_linearizable_across_restart_switchover_and_promotion() {
    let flags =
        [("read-lease", "on"), ("read-lease-duration", "2s"), ("transport", "tcp"), ("commit", "received 1")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp", "tcp"]).await;
    let (client, mut load) = (cluster.client().await, cluster.load(2));
    load.pace(Duration::from_millis(5));
    let nodes: Vec<&Node> = cluster.nodes().collect();
    for _ in 0..2 {
        load.writer_of(&nodes, 100).await;
    }
    for node in nodes {
        load.reader(node).await;
    }
    until_leases_resume(&cluster, cluster.rw.status().await.epoch, &load).await;

    cluster.crash_rw().await;
    until_leases_resume(&cluster, cluster.rw.status().await.epoch, &load).await;

    let next = hand_over(&client, "ro0").await;
    until_leases_resume(&cluster, next.epoch, &load).await;

    cluster.ros[0].kill();
    let next = promote(&client, &Promotion::default()).await;
    cluster.ros[0].start().await;
    until_leases_resume(&cluster, next.epoch, &load).await;
    load.stop().await.assert_linearizable();
}
