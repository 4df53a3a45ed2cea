//! With `transport = auto`, a faulty RDMA network or host never stops the cluster, and the cause is shown.

use std::process::Command;
use std::time::Duration;

use headwater_harness::application::{PROGRAM, until_local};
use headwater_protocol::Epoch;
use headwater_protocol::status::NodeStatus;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::flags::{Flag, HTTP};
use headwater_tests::kit::{ClusterExt, Output, until_new_rw};
use headwater_tests::load::Load;

use super::causes::{ADDRESS, Diagnosis, LOCKED_MEMORY, MTU, UNREACHABLE, until_on_verbs};
use super::host::Host;
use super::network::{self, RO_ADDRESS, RW_ADDRESS};
use super::{is_by, links};

/// Every commit depends on an RO's link. An emulated processor needs a long lease.
const SETTINGS: [Flag; 2] = [("commit", "flushed:1"), ("lease", "2s")];
/// Several packets at any MTU.
const ENTRY_BYTES: usize = 10_000;
/// Leaves most of the emulated processors' time to the nodes.
const PACE: Duration = Duration::from_millis(50);

async fn start_rw(flags: &[Flag<'_>]) -> Cluster {
    Cluster::start(&[&SETTINGS, flags].concat(), &[]).await
}

/// Adds the cluster's only RO on `host`, and starts to write large entries and to read them there.
async fn add_ro_under_load(cluster: &mut Cluster, host: &Host) -> Load {
    let mut ro = host.ro(cluster, "ro", "auto");
    ro.start().await;
    ro.attached().await;
    let mut load = cluster.load(2);
    load.pace(PACE);
    load.writer(&cluster.rw, ENTRY_BYTES).await;
    load.reader(&ro).await;
    cluster.ros.push(ro);
    load
}

/// Asserts that writes and strong reads succeed, and that `ro` has had exactly these links.
async fn assert_serves(load: &Load, ro: &Node, expected: &[&str]) {
    load.work(10, 10).await;
    assert_eq!(links(ro), expected);
}

async fn finish(cluster: Cluster, load: Load) {
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn while_the_network_drops_large_packets_an_ro_uses_tcp() {
    let _route = network::route_through_the_switch();
    let fault = network::drop_large_packets();
    let mut cluster = start_rw(&[]).await;
    let host = Host::new(&cluster);
    let load = add_ro_under_load(&mut cluster, &host).await;
    let diagnosis = Diagnosis::start(&cluster, &host);
    let ro = &cluster.ros[0];
    MTU.until_shown(&cluster.rw, ro).await;
    assert_serves(&load, ro, &["tcp"]).await;
    diagnosis.assert_names(MTU).await;

    drop(fault);
    until_on_verbs(ro).await;
    assert_serves(&load, ro, &["tcp", "verbs"]).await;

    // This time, the fault hits a proven link.
    let _fault = network::drop_large_packets();
    ro.until("it is on tcp again", is_by("tcp")).await;
    assert_serves(&load, ro, &["tcp", "verbs", "tcp"]).await;
    finish(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn while_the_network_drops_roce_an_ro_and_an_embedded_replica_use_tcp() {
    let _route = network::route_through_the_switch();
    let fault = network::drop_roce();
    let mut cluster = start_rw(&[]).await;
    let host = Host::new(&cluster);
    let mut application = cluster.rw.companion(PROGRAM, "application");
    host.runs(&mut application, PROGRAM);
    application.set("nodes", cluster.rw.address()).set("transport", "auto");
    application.set("read-lease", false).set("direct-reads", RO_ADDRESS).spawn();
    let mut load = add_ro_under_load(&mut cluster, &host).await;
    let diagnosis = Diagnosis::start(&cluster, &host);
    application.ready().await;
    load.application_readers(&application, 1);
    let rw = &cluster.rw;
    let ro = &cluster.ros[0];
    let embedded_is_by = |transport: &'static str| {
        move |report: &NodeStatus| {
            report.embedded.iter().flat_map(|all| &all.replicas).map(|it| &it.transport).eq([transport])
        }
    };

    UNREACHABLE.until_shown(rw, ro).await;
    // The attach did not wait for verbs to fail.
    let log = ro.log();
    let attach = log.lines().find(|line| line.contains("attached to the RW rw=")).unwrap();
    assert!(!attach.contains("UDP 4791") && log.find(attach) < log.find("cannot use RDMA"), "{log}");
    assert_serves(&load, ro, &["tcp"]).await;
    until_local(&application, &load).await.unwrap();
    rw.until("the embedded replica is on tcp", embedded_is_by("tcp")).await;
    diagnosis.assert_names(UNREACHABLE).await;

    drop(fault);
    until_on_verbs(ro).await;
    rw.until("the embedded replica is on verbs", embedded_is_by("verbs")).await;
    assert_serves(&load, ro, &["tcp", "verbs"]).await;
    until_local(&application, &load).await.unwrap();
    finish(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn ends_with_different_mtus_use_the_lower_one() {
    let _fault = network::jumbo_frames_except_on_the_rw();
    let mut cluster = start_rw(&[]).await;
    let host = Host::new(&cluster);
    let load = add_ro_under_load(&mut cluster, &host).await;
    until_on_verbs(&cluster.ros[0]).await;
    assert_serves(&load, &cluster.ros[0], &["tcp", "verbs"]).await;
    finish(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn an_ro_that_may_not_lock_its_ring_buffer_keeps_its_tcp_link() {
    let mut cluster = start_rw(&[("ring-bytes", "16MiB")]).await;
    let host = Host::new(&cluster).with_memlock(8, 8);
    let load = add_ro_under_load(&mut cluster, &host).await;
    // Too little even for the smaller buffers of `check-rdma`.
    let diagnosis = Diagnosis::start(&cluster, &Host::new(&cluster).with_memlock(1, 1));
    let ro = &cluster.ros[0];
    LOCKED_MEMORY.until_shown(&cluster.rw, ro).await;
    diagnosis.assert_names(LOCKED_MEMORY).await;
    assert_serves(&load, ro, &["tcp"]).await;
    assert_eq!(ro.log().matches("cannot use RDMA").count(), 1, "further attempts have the same cause");

    // A node raises its soft limit by itself.
    let mut raised = Host::new(&cluster).with_memlock(8, 64).ro(&cluster, "raised", "auto");
    Output::of(Command::new("prlimit").args(["--memlock=unlimited", "--pid", &ro.pid().to_string()]))
        .expect_code(0);
    raised.start().await;
    for ro in [ro, &raised] {
        until_on_verbs(ro).await;
        assert_serves(&load, ro, &["tcp", "verbs"]).await;
    }
    finish(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn an_rw_offers_the_current_address_of_its_device() {
    let mut cluster = start_rw(&[("rdma", "rxe0")]).await;
    let _removed = network::remove_rw_address();
    let host = Host::new(&cluster);
    let load = add_ro_under_load(&mut cluster, &host).await;
    let ro = &cluster.ros[0];
    ADDRESS.until_shown(&cluster.rw, ro).await;

    let _added = network::add_rw_address("10.9.0.21");
    until_on_verbs(ro).await;
    assert_serves(&load, ro, &["tcp", "verbs"]).await;
    finish(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn an_ro_tries_the_second_address_if_the_first_drops_roce() {
    // The RW offers both devices' addresses. Only the first lies beyond the switch.
    let _fault = network::drop_roce();
    let mut cluster = start_rw(&[("rdma", "auto")]).await;
    let host = Host::new(&cluster);
    let load = add_ro_under_load(&mut cluster, &host).await;
    let ro = &cluster.ros[0];
    until_on_verbs(ro).await;
    assert_serves(&load, ro, &["tcp", "verbs"]).await;
    assert!(network::dropped_packets() > 0, "the RO has not tried the first address");
    assert!(!ro.log().contains("cannot use RDMA"), "one attempt covers all addresses");
    finish(cluster, load).await;
}

/// E3, E4 on a lossy network: no acknowledged write is lost, and no strong read is stale.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn a_killed_rw_is_replaced_automatically_while_the_network_loses_packets() {
    let etcd = Etcd::start().await;
    let mut cluster = Cluster::stopped(&["auto"; 2]);
    cluster.set_all(&SETTINGS).set_all(&[HTTP, ("etcd", etcd.endpoint()), ("etcd-ttl", "10s")]);
    // Whichever RO is promoted, its link with the other one crosses the switch.
    for (index, address) in [RW_ADDRESS, RO_ADDRESS].into_iter().enumerate() {
        Host::new(&cluster).runs(cluster.ros[index].set("rdma", address), "ro-node");
    }
    cluster.start_all().await;
    cluster.until_all_count().await;
    let mut load = cluster.load(2);
    load.pace(PACE);
    load.writer_of(&Vec::from_iter(cluster.nodes()), ENTRY_BYTES).await;
    for ro in &cluster.ros {
        load.reader(ro).await;
        until_on_verbs(ro).await;
    }

    let _fault = network::lose_packets(2);
    let work_despite_losses = async || {
        let dropped = network::dropped_packets();
        load.work(40, 40).await;
        assert!(network::dropped_packets() > dropped, "no packet was lost");
    };
    work_despite_losses().await;
    cluster.rw.kill();
    let (promoted, _) = until_new_rw(&Vec::from_iter(&cluster.ros), Epoch::new(1)).await;
    load.work(10, 10).await;
    until_on_verbs(cluster.ros.iter().find(|ro| ro.name() != promoted).unwrap()).await;
    work_despite_losses().await;
    load.stop().await.assert_linearizable();
    // The killed RW is no longer part of the comparison.
    cluster.rw = cluster.ros.remove(0);
    cluster.assert_equal().await;
}
