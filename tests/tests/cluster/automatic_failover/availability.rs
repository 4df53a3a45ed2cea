//! Writes resume without an operator if a promotion quorum can reach each other and etcd (F13 to F16).

use std::time::Duration;
use std::{fs, io};

use headwater_client::{Cas, Options, Promotion};
use headwater_failover::NodeView;
use headwater_protocol::status::Role;
use headwater_protocol::{Consistency, Epoch, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, connect, eventually};
use headwater_tests::etcd::Etcd;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{ClusterExt, NodeExt, mount_small_disk, shard, until_new_rw};
use headwater_tests::proxy::{Block, Mode, Proxy};
use tempfile::TempDir;

use super::{SHORT_TTL, cluster};
use crate::fixtures::failover::append;

const FIRST: Epoch = Epoch::new(1);
/// Longer than a test waits, so only a preemption can free the key.
const ENDLESS_TTL: &str = "300s";

fn flags<'a>(etcd: &'a str, ttl: &'a str) -> [(&'static str, &'a str); 3] {
    [("etcd", etcd), ("etcd-ttl", ttl), ("commit", "flushed 1")]
}

/// Waits until every node knows that all three count, and writes the entry "before".
async fn prepare(cluster: &Cluster) {
    cluster.until_all_count().await;
    append(&cluster.client().await, "before").await;
}

/// A cluster whose ROs reach the RW through the proxy, and etcd directly. The RW reaches etcd at `rw_etcd`.
async fn behind_proxy(etcd: &Etcd, rw_etcd: &str, ttl: &str) -> (Cluster, Proxy) {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&flags(rw_etcd, ttl)).await;
    for name in ["ro0", "ro1"] {
        let mut ro = cluster.ro(name, proxy.address(), "tcp");
        ro.set_flags(&flags(etcd.endpoint(), ttl)).start().await;
        cluster.ros.push(ro);
    }
    prepare(&cluster).await;
    (cluster, proxy)
}

/// Starts `rw`, which reaches etcd at `rw_etcd`, and two ROs that advertise the returned proxies.
async fn around(mut rw: Node, dir: TempDir, etcd: &Etcd, rw_etcd: &str) -> (Cluster, Vec<Proxy>) {
    rw.set_flags(&flags(rw_etcd, SHORT_TTL)).start().await;
    let mut cluster = Cluster { rw, ros: Vec::new(), dir };
    let mut proxies = Vec::new();
    for transport in ["shm", "tcp"] {
        let mut ro = cluster.ro(&format!("ro{}", proxies.len()), cluster.rw.address(), transport);
        let proxy = Proxy::start(ro.address()).await;
        ro.set_flags(&flags(etcd.endpoint(), SHORT_TTL)).set("advertise", proxy.address()).start().await;
        ro.attached().await;
        cluster.ros.push(ro);
        proxies.push(proxy);
    }
    prepare(&cluster).await;
    (cluster, proxies)
}

/// Waits until one of the ROs is the RW, has the entry "before", and acknowledges another.
async fn an_ro_takes_over(cluster: &Cluster) {
    one_takes_over(&Vec::from_iter(&cluster.ros)).await;
}

/// The same for one of `nodes`, in a new epoch.
async fn one_takes_over(nodes: &[&Node]) {
    let (name, _) = until_new_rw(nodes, FIRST).await;
    let client = nodes.iter().find(|ro| ro.name() == name).unwrap().client(PATIENCE).await;
    let head = client.head(&shard("s"), Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "before");
    append(&client, "after").await;
}

/// Starts a write that does not commit.
async fn start_uncommitted_write(rw: &Node) {
    let client = rw.client(Duration::from_millis(500)).await;
    client.append(&shard("other"), "unacknowledged".into()).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn f13_a_killed_rw_is_replaced_before_its_lease_expires() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, ENDLESS_TTL, "flushed 1").await;
    prepare(&cluster).await;
    cluster.rw.kill();
    an_ro_takes_over(&cluster).await;
}

/// The partition is one-way: the previous RW reaches the ROs, and has the longest log.
#[tokio::test(flavor = "multi_thread")]
async fn f14_an_rw_that_the_ros_cannot_reach_loses_the_key() {
    let etcd = Etcd::start().await;
    let (cluster, proxy) = behind_proxy(&etcd, etcd.endpoint(), SHORT_TTL).await;
    proxy.set(Mode::Held);
    start_uncommitted_write(&cluster.rw).await;
    an_ro_takes_over(&cluster).await;
    until_new_rw(&Vec::from_iter(cluster.nodes()), FIRST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f14_a_promotion_during_a_partition_takes_the_key() {
    let etcd = Etcd::start().await;
    let (cluster, proxy) = behind_proxy(&etcd, etcd.endpoint(), ENDLESS_TTL).await;
    proxy.set(Mode::Cut);
    let nodes = cluster.ros.iter().map(|ro| ro.address().to_owned()).collect();
    let operator = connect(Options { nodes, deadline: PATIENCE, ..Options::default() }).await;
    operator.promote(&Promotion::default()).await.unwrap();
    an_ro_takes_over(&cluster).await;
}

async fn replace_hung_rw(to_etcd: Mode) {
    let etcd = Etcd::start().await;
    let (dir, proxy) = (tempfile::tempdir().unwrap(), Proxy::start(etcd.endpoint()).await);
    let mut rw = Node::rw(dir.path(), "rw");
    let host = FaultyHost::of(&mut rw, dir.path());
    let (cluster, _to_ros) = around(rw, dir, &etcd, proxy.address()).await;
    proxy.set(to_etcd);
    host.set_disk_hangs(true);
    start_uncommitted_write(&cluster.rw).await;
    an_ro_takes_over(&cluster).await;
    host.set_disk_hangs(false);
    proxy.set(Mode::Open);
    until_new_rw(&Vec::from_iter(cluster.nodes()), FIRST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f14_an_rw_whose_disk_hangs_loses_the_key() {
    replace_hung_rw(Mode::Open).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f14_an_rw_whose_disk_hangs_does_not_serve_on_without_the_key() {
    replace_hung_rw(Mode::Cut).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f14_an_rw_that_responds_but_cannot_be_attached_to_loses_the_key() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, SHORT_TTL, "flushed 1").await;
    prepare(&cluster).await;
    fs::remove_file(cluster.rw.data_dir().join("rw.sock")).unwrap();
    for ro in &mut cluster.ros {
        ro.kill();
        ro.set("transport", "shm").spawn();
    }
    start_uncommitted_write(&cluster.rw).await;
    // The preempted RW may win a second election, and then has a new socket.
    one_takes_over(&Vec::from_iter(cluster.nodes())).await;
}

/// Without a lease, this RO looks like one that is cut off. A survey must learn that the RW serves without it.
#[tokio::test(flavor = "multi_thread")]
async fn f14_an_ro_without_a_lease_reports_whether_it_finds_the_rw_serving() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, ENDLESS_TTL, "flushed 1").await;
    prepare(&cluster).await;
    fs::remove_file(cluster.rw.data_dir().join("rw.sock")).unwrap();
    cluster.ros[0].kill();
    cluster.ros[0].spawn();
    let reports = async |ro: &Node, epoch: Option<Epoch>| {
        let report = ro.open(PATIENCE).await.ok()?.status(PATIENCE).await.ok()?;
        (NodeView::of(ro.address(), &report).reached_epoch == epoch).then_some(())
    };
    eventually("the RO finds the RW serving", async || reports(&cluster.ros[0], Some(FIRST)).await).await;
    cluster.ros[1].kill();
    eventually("the RO finds that the RW cannot commit", async || reports(&cluster.ros[0], None).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f16_a_slow_rw_is_replaced_only_by_faster_ros() {
    let etcd = Etcd::start().await;
    let mut cluster = Cluster::stopped(&["tcp", "tcp"]);
    let dir = cluster.dir.path().to_owned();
    let hosts = Vec::from_iter(cluster.nodes_mut().map(|node| FaultyHost::of(node, &dir)));
    cluster.set_all(&flags(etcd.endpoint(), SHORT_TTL)).start_all().await;
    prepare(&cluster).await;
    hosts.iter().for_each(|host| host.set_flush_delay_s(3));
    let mut load = cluster.load(1);
    load.writer_of(&Vec::from_iter(cluster.nodes()), 60).await;
    cluster.rw.logged("cannot hand the RW role over").await;
    load.writes(2).await;
    assert_eq!(cluster.settled(FIRST).await, 0);

    hosts[1..].iter().for_each(|host| host.set_flush_delay_s(0));
    an_ro_takes_over(&cluster).await;
    hosts[0].set_flush_delay_s(0);
    until_new_rw(&Vec::from_iter(cluster.nodes()), FIRST).await;
    load.stop().await.assert_linearizable();
}

/// What else is wrong with an RW whose disk is full.
enum Also {
    Nothing,
    CutFromEtcd,
    CannotConnectToRos,
    DiskHangs,
}

/// The RW must log `why`, and an RO must take over.
async fn replace_full_rw(also: Also, why: &str) {
    let etcd = Etcd::start().await;
    let (dir, etcd_proxy) = (tempfile::tempdir().unwrap(), Proxy::start(etcd.endpoint()).await);
    let mounts = tempfile::tempdir().unwrap();
    let Some(disk) = mount_small_disk(&mounts.path().join("disk"), 2 << 20) else { return };
    let mut rw = Node::rw(dir.path(), "rw");
    rw.set("data-dir", disk.path().join("rw").display());
    let host = FaultyHost::of(&mut rw, dir.path());
    let (cluster, proxies) = around(rw, dir, &etcd, etcd_proxy.address()).await;
    // The network fails first: the handover's timer already runs while the writes below use up the last segments.
    match also {
        Also::Nothing | Also::DiskHangs => {}
        Also::CutFromEtcd => etcd_proxy.set(Mode::Cut),
        Also::CannotConnectToRos => {
            proxies.iter().for_each(|proxy| proxy.block(cluster.rw.pid(), Block::Cut))
        }
    }
    let ballast = disk.path().join("ballast");
    io::copy(&mut io::repeat(0), &mut fs::File::create(&ballast).unwrap()).unwrap_err();
    // A client would follow the handover, and keep writing.
    let (writer, shard, mut head) = (cluster.rw.connect().await, ShardName::new("filler").unwrap(), None);
    while let Ok(Cas::Committed(seqno, _)) =
        writer.compare_and_set(&shard, head, vec![0; 4000].into(), PATIENCE).await
    {
        head = Some(seqno);
    }
    host.set_disk_hangs(matches!(also, Also::DiskHangs));
    cluster.rw.logged(why).await;
    an_ro_takes_over(&cluster).await;
    fs::remove_file(ballast).unwrap();
    host.set_disk_hangs(false);
    proxies.iter().chain([&etcd_proxy]).for_each(|proxy| proxy.set(Mode::Open));
    until_new_rw(&Vec::from_iter(cluster.nodes()), FIRST).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f16_an_rw_with_a_full_disk_hands_over() {
    replace_full_rw(Also::Nothing, "disk full").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f16_a_full_rw_that_cannot_connect_to_its_ros_resigns() {
    replace_full_rw(Also::CannotConnectToRos, "releasing the leader key").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f16_a_full_rw_whose_disk_hangs_is_replaced() {
    replace_full_rw(Also::DiskHangs, "disk full").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f14_a_full_rw_without_the_key_steps_down() {
    replace_full_rw(Also::CutFromEtcd, "the disk stalls commits").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f14_an_rw_keeps_the_key_while_no_quorum_could_replace_it() {
    let etcd = Etcd::start().await;
    let (mut cluster, proxy) = behind_proxy(&etcd, etcd.endpoint(), SHORT_TTL).await;
    cluster.ros[1].kill();
    proxy.set(Mode::Cut);
    cluster.ros[0].logged("no promotion quorum can safely replace it").await;
    proxy.set(Mode::Open);
    cluster.ros[0].attached().await;
    cluster.ros[1].start().await;
    append(&cluster.client().await, "after").await;
    assert_eq!(cluster.settled(FIRST).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn f15_an_election_skips_a_better_node_that_cannot_reach_etcd() {
    let etcd = Etcd::start().await;
    let to_etcd = Proxy::start(etcd.endpoint()).await;
    let (cluster, proxy) = behind_proxy(&etcd, to_etcd.address(), SHORT_TTL).await;
    proxy.set(Mode::Cut);
    to_etcd.set(Mode::Cut);
    start_uncommitted_write(&cluster.rw).await;
    // The election must find the previous RW, with its longer log.
    cluster.ros.iter().for_each(Node::pause);
    let is_ro = async || {
        let status = cluster.rw.open(PATIENCE).await.ok()?.status(PATIENCE).await.ok()?;
        (status.role == Role::Ro).then_some(())
    };
    eventually("the RW steps down", is_ro).await;
    proxy.set(Mode::Open);
    cluster.ros.iter().for_each(Node::resume);
    an_ro_takes_over(&cluster).await;
}
