//! Failover with `election_timeout`. The modules that use etcd need it in PATH: `scripts/install-deps --etcd`.

mod etcd;
mod partitions;
mod promises;
mod security;
mod settings;

use std::time::{Duration, Instant};

use headwater_protocol::Epoch;
use headwater_protocol::status::Role;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::flags::Flag;
use headwater_tests::kit::{ClusterExt, until_new_rw};
use headwater_tests::load::Load;

use crate::fixtures::failover::append;

const FIRST: Epoch = Epoch::new(1);
const FLUSHED: Flag = ("commit", "flushed 1");
/// For tests that wait it out. A busy machine does not silence a node for this long.
const TIMEOUT: Flag = ("election-timeout", "3s");
/// Longer than a test waits, so that silence starts no election.
const ENDLESS_TIMEOUT: Flag = ("election-timeout", "2m");

/// Three voters that all count.
async fn start(flags: &[Flag<'_>]) -> Cluster {
    let cluster = Cluster::start_of_equals(flags, &["shm", "tcp"]).await;
    cluster.until_all_count().await;
    cluster
}

/// Starts two writers that follow the RW, and a reader on each node. Returns once they have made progress.
async fn start_load(cluster: &Cluster) -> Load {
    let mut load = cluster.load(2);
    load.pace(Duration::from_millis(25));
    let all = Vec::from_iter(cluster.nodes());
    for _ in 0..2 {
        load.writer_of(&all, 100).await;
    }
    for node in all {
        load.reader(node).await;
    }
    until_served(&load).await;
    load
}

async fn until_served(load: &Load) {
    load.work(10, 10).await;
}

/// Checks that all nodes serve one log, which has every acknowledged write.
async fn finish(cluster: &Cluster, load: Load) {
    until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::NONE).await;
    until_served(&load).await;
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
}

/// Waits until all nodes follow one of them in an epoch after `epoch`. Returns that node's name and epoch.
async fn until_all_follow(cluster: &Cluster, epoch: Epoch) -> (String, Epoch) {
    until_new_rw(&Vec::from_iter(cluster.nodes()), epoch).await
}

fn others<'a>(cluster: &'a Cluster, name: &str) -> Vec<&'a Node> {
    cluster.nodes().filter(|node| node.name() != name).collect()
}

fn named<'a>(cluster: &'a mut Cluster, name: &str) -> &'a mut Node {
    cluster.nodes_mut().find(|node| node.name() == name).unwrap()
}

/// Pauses the RW until another node serves, and then waits until it follows that node.
async fn replace_paused_rw(cluster: &Cluster, load: &Load) {
    let (name, epoch) = until_all_follow(cluster, Epoch::NONE).await;
    let rw = cluster.nodes().find(|node| node.name() == name).unwrap();
    rw.pause();
    until_new_rw(&others(cluster, &name), epoch).await;
    until_served(load).await;
    rw.resume();
    until_all_follow(cluster, epoch).await;
}

/// Kills the RW, and restarts it once another node serves.
async fn replace_killed_rw(cluster: &mut Cluster, load: &Load) {
    let (name, epoch) = until_all_follow(cluster, Epoch::NONE).await;
    named(cluster, &name).kill();
    until_new_rw(&others(cluster, &name), epoch).await;
    until_served(load).await;
    named(cluster, &name).start().await;
    until_all_follow(cluster, epoch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_rw_is_replaced_before_the_timeout() {
    let mut cluster = start(&[FLUSHED, ENDLESS_TIMEOUT]).await;
    let load = start_load(&cluster).await;
    replace_killed_rw(&mut cluster, &load).await;
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    finish(&cluster, load).await;
}

/// The election starts at once, but the leases that the RW has granted still run.
#[tokio::test(flavor = "multi_thread")]
async fn e3_the_successor_of_a_killed_rw_waits_for_its_leases() {
    let mut cluster = start(&[FLUSHED, ENDLESS_TIMEOUT, ("lease", "3s")]).await;
    // An RO that counted its silence from its start would now report more than the lease wait.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let before_last_contact = Instant::now();
    // Longer than the interval between heartbeats.
    tokio::time::sleep(Duration::from_secs(1)).await;
    append(&cluster.client().await, "one").await;
    cluster.rw.kill();
    until_new_rw(&Vec::from_iter(&cluster.ros), FIRST).await;
    assert!(before_last_contact.elapsed() > Duration::from_secs(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn e3_an_rw_that_is_elected_after_a_long_silence_does_not_wait_again() {
    let cluster = start(&[FLUSHED, TIMEOUT]).await;
    cluster.rw.pause();
    let (name, _) = until_new_rw(&Vec::from_iter(&cluster.ros), FIRST).await;
    let log = cluster.ros.iter().find(|ro| ro.name() == name).unwrap().log();
    let accepted = log.lines().find(|line| line.contains("promotion accepted")).unwrap();
    assert!(accepted.contains("wait=0ns"), "{accepted}");
}

/// The second election shows that an elected RW permits elections too.
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_rw_is_replaced_and_then_follows() {
    let cluster = start(&[FLUSHED, TIMEOUT]).await;
    let load = start_load(&cluster).await;
    for _ in 0..2 {
        replace_paused_rw(&cluster, &load).await;
    }
    finish(&cluster, load).await;
}

/// The ROs have the permit only from their disks.
#[tokio::test(flavor = "multi_thread")]
async fn restarted_ros_replace_an_rw_that_stays_down() {
    let mut cluster = start(&[FLUSHED, TIMEOUT]).await;
    let load = start_load(&cluster).await;
    cluster.nodes().for_each(Node::pause);
    cluster.nodes_mut().for_each(Node::kill);
    cluster.ros.iter_mut().for_each(Node::spawn);
    until_new_rw(&Vec::from_iter(&cluster.ros), FIRST).await;
    until_served(&load).await;
    cluster.rw.start().await;
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f16_an_rw_whose_disk_hangs_is_replaced() {
    let mut cluster = Cluster::stopped(&["shm", "tcp"]);
    let host = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    cluster.set_all(&[FLUSHED, TIMEOUT]).start_all().await;
    cluster.until_all_count().await;
    let load = start_load(&cluster).await;
    host.set_disk_hangs(true);
    until_new_rw(&Vec::from_iter(&cluster.ros), FIRST).await;
    until_served(&load).await;
    host.set_disk_hangs(false);
    finish(&cluster, load).await;
}
