//! A cluster over RDMA, on one host with two devices: the RW on the first, the ROs on the second.
//!
//! `scripts/test-in-soft-roce -p headwater-tests --test cluster rdma:: -- --ignored`

mod causes;
mod embedded;
mod fabric;
mod fallback;
mod host;
mod network;

use std::process::{Child, Command};
use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_client::Cas;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::{ClusterExt, NodeExt, append_numbered, assert_head};
use headwater_tests::load::Load;

use crate::fixtures::read_leases::{add_holder, assert_reads_without_fetch, grants, until_lease_read};

fn is_by(transport: &str) -> impl Fn(&NodeStatus) -> bool {
    move |status| status.upstream.as_ref().is_some_and(|rw| rw.connected && rw.transport == transport)
}

/// The transport of each link that an RO has had, in order.
fn links(ro: &Node) -> Vec<String> {
    let log = ro.log();
    let fields = log.lines().filter_map(|line| line.split_once("attached to the RW rw="));
    let transports =
        fields.filter_map(|(_, fields)| fields.split(' ').find_map(|it| it.strip_prefix("transport=")));
    transports.map(Into::into).collect()
}

/// S1, W3, R1, E2, E3 by RDMA: strong reads on every node are checked against what was acknowledged, while the RW is killed
/// as it writes into the rings.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn strong_reads_over_rdma_are_linearizable_also_when_the_rw_is_killed() {
    let mut cluster = Cluster::start(&[("lease", "1s")], &["verbs", "verbs"]).await;
    let mut load = cluster.load(3);
    for _ in 0..3 {
        load.writer(&cluster.rw, 3000).await;
    }
    for node in cluster.nodes() {
        load.reader(node).await;
    }
    for _ in 0..3 {
        load.work(30, 30).await;
        cluster.crash_rw().await;
        for ro in &cluster.ros {
            ro.until("it is back on verbs", is_by("verbs")).await;
        }
    }
    load.work(30, 30).await;
    let counts = load.stop().await.assert_linearizable();
    assert!(counts.committed > 100 && counts.strong_reads > 100, "{counts:?}");
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn with_busy_poll_a_link_makes_no_system_calls_until_it_is_idle() {
    crate::fixtures::polling::assert_an_ro_polls("verbs").await;
}

/// The fetch of a timestamp is one-sided, so it needs no CPU on the RW.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn an_ro_fetches_timestamps_while_its_rw_is_paused() {
    // The RO's epoch lease must outlast the pause.
    let cluster = Cluster::start(&[("lease", "30s")], &["verbs"]).await;
    let (rw, shard) = (cluster.rw.connect().await, ShardName::new("s").unwrap());
    let Cas::Committed(head, _) = rw.compare_and_set(&shard, None, Bytes::new(), PATIENCE).await.unwrap()
    else {
        panic!("nobody else writes");
    };
    let ro = cluster.ros[0].connect().await;
    cluster.ros[0].until("it has the write", |status| status.entries == 1).await;
    cluster.rw.pause();
    let fetched = cluster.ros[0].status().await.fetches;
    for _ in 0..20 {
        let read = ro.head(&shard, Consistency::Strong, PATIENCE).await.unwrap();
        assert_eq!(read.entry.map(|entry| entry.seqno), Some(head));
    }
    assert!(cluster.ros[0].status().await.fetches >= fetched + 20, "each read one after the other fetches");
    cluster.rw.resume();
}

/// A frozen holder's device still accepts the log, but only its process can report a record as received (L8).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn a_read_lease_over_rdma_avoids_fetches_and_expires_when_its_holder_freezes() {
    let mut cluster = Cluster::start(&[("lease", "30s"), ("read-lease-duration", "4s")], &[]).await;
    let holder = cluster.ro("holder", cluster.rw.address(), "verbs");
    add_holder(&mut cluster, holder).await;
    let (rw, holder) = (&cluster.rw, &cluster.ros[0]);
    let lsn = append_numbered(rw, "s", 0).await;
    assert_reads_without_fetch(holder, "s", lsn).await;

    holder.pause();
    append_numbered(rw, "s", 1).await;
    assert_eq!(grants(rw).await.expirations, 1);
    holder.resume();
    assert_head(holder, "s", 1).await;
    until_lease_read(holder).await;
}

/// A cluster under load, whose RO has chosen verbs automatically.
async fn cluster_under_load() -> (Cluster, Load) {
    let mut cluster = Cluster::start(&[("lease", "1s")], &[]).await;
    // Otherwise the RO would choose shm.
    std::fs::remove_file(cluster.rw.data_dir().join("rw.sock")).unwrap();
    cluster.add_ro("auto").await;
    let ro = &cluster.ros[0];
    ro.until("it is on verbs", is_by("verbs")).await;
    let mut load = cluster.load(2);
    load.writer(&cluster.rw, 1000).await;
    load.reader(ro).await;
    load.work(20, 20).await;
    (cluster, load)
}

/// Asserts that an RO that has lost RDMA falls back to tcp, and reports why.
async fn assert_tcp_takes_over(ro: &Node, load: &Load) {
    let lost = Instant::now();
    ro.until("it notices", |status| !is_by("verbs")(status)).await;
    println!("noticed after {:?}", lost.elapsed());
    ro.until("it is on tcp", is_by("tcp")).await;
    load.work(20, 20).await;
    let why = ro.status().await.upstream.unwrap().why;
    assert!(why.contains("no verbs: "), "{why}");
}

/// Takes down the ROs' end of the virtual link that `scripts/soft-roce` creates. No write is lost, and no
/// read is stale.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn when_the_link_goes_down_tcp_takes_over_until_it_is_up_again() {
    let (cluster, load) = cluster_under_load().await;
    let ro = &cluster.ros[0];
    assert!(command(&["ip", "link", "set", "plug1", "down"]).wait().unwrap().success());
    assert_tcp_takes_over(ro, &load).await;
    ro.logged("RDMA port down device=rxe1 port=1").await;
    assert!(command(&["ip", "link", "set", "plug1", "up"]).wait().unwrap().success());
    ro.logged("RDMA port up device=rxe1 port=1").await;
    ro.until("it is on verbs again", is_by("verbs")).await;
    load.work(20, 20).await;
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
}

/// Removes the ROs' device. The removal blocks until every process that has the Soft-RoCE device open has
/// exited, and librdmacm keeps it open. So the device cannot return while the nodes run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn when_the_device_is_removed_tcp_takes_over() {
    let mut files = std::fs::read_dir("/proc/self/fd").unwrap().flat_map(|fd| fd?.path().read_link());
    assert!(
        !files.any(|file| file.to_string_lossy().contains("/uverbs")),
        "this process has an RDMA device open, which would block the removal: pass --skip rdma::embedded::"
    );
    let (cluster, load) = cluster_under_load().await;
    let mut removal = command(&["rdma", "link", "delete", "rxe1"]);
    assert_tcp_takes_over(&cluster.ros[0], &load).await;
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
    drop(cluster);
    assert!(removal.wait().unwrap().success());
    // Restore the device for later tests.
    assert!(
        command(&["rdma", "link", "add", "rxe1", "type", "rxe", "netdev", "port1"]).wait().unwrap().success()
    );
}

fn command(words: &[&str]) -> Child {
    Command::new(words[0]).args(&words[1..]).spawn().expect("the tool is there")
}

/// One RW and two ROs, each on a host of its own; each host runs this test, and `HOST` says which it is.
///
/// `scripts/test-in-soft-roce --hosts 3 -p headwater-tests --test cluster -- --ignored three_hosts`
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs three hosts with RDMA devices: scripts/test-in-soft-roce --hosts 3"]
async fn three_hosts() {
    let host: usize = std::env::var("HOST").expect("HOST is set").parse().unwrap();
    let ips: Vec<String> = std::env::var("RDMA_ADDRESSES").unwrap().split(',').map(Into::into).collect();
    let dir = tempfile::tempdir().unwrap();
    let rw_address = format!("{}:7600", ips[0]);
    let ro_address = |host: usize| format!("{}:7601", ips[host]);
    if host > 0 {
        let mut ro = Node::ro(dir.path(), "ro", &rw_address, "verbs");
        ro.set("rdma", &ips[host]).listen_at(&ro_address(host));
        ro.start().await;
        // The RW's host bounds each step of its workload, and the VM's timeout bounds this wait.
        while !ro.log().contains("link to the RW closed") {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        ro.logged("the RW shut down gracefully").await;
        return;
    }
    let mut rw = Node::rw(dir.path(), "rw");
    rw.set("lease", "2s").listen_at(&rw_address);
    rw.start().await;
    let by_verbs =
        |status: &NodeStatus| status.replicas.iter().filter(|ro| ro.transport == "verbs").count() == 2;
    rw.until("both ROs are attached by verbs", by_verbs).await;
    let mut ros = [1, 2].map(|host| Node::elsewhere(&ro_address(host)));
    for ro in &mut ros {
        ro.record_in(rw.history());
    }
    let mut load = Load::new(rw.history().clone(), 2);
    load.writer(&rw, 1000).await;
    load.writer(&rw, 1000).await;
    for node in [&rw, &ros[0], &ros[1]] {
        load.reader(node).await;
    }
    load.work(40, 60).await;
    let counts = load.stop().await.assert_linearizable();
    println!("{counts:?}");
    let ours = rw.state().await;
    for ro in &ros {
        let theirs = ro.state().await;
        assert!(ours == theirs, "{} differs from the RW", ro.address());
    }
    rw.shut_down().await;
}
