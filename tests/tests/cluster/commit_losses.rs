//! What each commit mode can lose in each failure. The loss table in `docs/reference/failures.md` has a test for each
//! row, with a case for each mode.
//!
//! Each case forces the worst that its mode allows, so the last write has as few copies as possible. One of
//! two ROs is partitioned (both with `local`), and the other's disk hangs unless the mode needs it. That
//! write, and no other, must be lost exactly where the table says so.
//!
//! Killing a process leaves the page cache intact. For host crashes, `faulty_host` checks that nothing is
//! acknowledged or visible before the required flushes return, and the simulation cuts power.

use std::fs;
use std::time::Duration;

use headwater_client::{Cas, ClientError, Promotion, PromotionError};
use headwater_protocol::order::Order;
use headwater_protocol::request::Request;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, ErrorKind, Lsn, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{NodeExt, cli, exchange, shard};
use headwater_tests::promotion::{assert_not_promoted, promote};
use headwater_tests::proxy::{Mode, Proxy};

const LOCAL: &str = "local";
const RECEIVED: &str = "received 1";
const FLUSHED: &str = "flushed 1";
const APPLIED: &str = "applied 1";

/// The expected entries if both writes survive. The older one was on every disk.
const KEPT: &[&str] = &["older", "last"];
const LOST: &[&str] = &["older"];
const IS_LOST: &str = "this mode loses an acknowledged write in this failure";

/// Long enough that no link times out on a busy machine. An RO whose disk hangs could not attach again.
const LEASE: (&str, &str) = ("lease", "1s");
/// The deadline of a write that must time out with an unknown outcome.
const SHORT: Duration = Duration::from_millis(800);

/// Writes one of the entries in [`KEPT`]. Panics on a mismatch.
async fn write(node: &Node, data: &'static str, deadline: Duration) -> Result<Lsn, ClientError> {
    let before = (data == KEPT[1]).then_some(Seqno::ZERO);
    match node.connect().await.compare_and_set(&shard("s"), before, data.into(), deadline).await? {
        Cas::Committed(_, lsn) => Ok(lsn),
        mismatch => panic!("nobody else writes: {mismatch:?}"),
    }
}

/// The shard's entries, from a strong read that is retried until the node can serve it.
async fn left(node: &Node) -> Vec<String> {
    let scan = node.client(PATIENCE).await.scan(&shard("s"), Seqno::ZERO, 10, Consistency::Strong).await;
    scan.unwrap().entries.iter().map(|entry| String::from_utf8_lossy(&entry.data).into_owned()).collect()
}

/// An RW and two ROs that reach it through a proxy.
struct Scene {
    cluster: Cluster,
    network: Proxy,
    /// Controls the first RO's disk.
    disk: FaultyHost,
}

impl Scene {
    /// Starts the cluster, with one write that is on all three disks.
    async fn begin(mode: &str) -> Scene {
        let (mut cluster, network) = Cluster::start_behind_proxy(&[("commit", mode), LEASE]).await;
        let mut first = cluster.ro("ro0", network.address(), "tcp");
        let disk = FaultyHost::of(&mut first, cluster.dir.path());
        first.start().await;
        cluster.ros.push(first);
        cluster.add_ro_of(network.address(), "tcp").await;
        for ro in &cluster.ros {
            // A promotion must find both ROs in either one's member list.
            ro.until("it knows of the other", |status| status.members.nodes.len() == 3).await;
        }
        for ro in &cluster.ros {
            ro.until("it has caught up", |ro| !ro.failover.catching_up).await;
        }
        let lsn = write(&cluster.rw, "older", PATIENCE).await.unwrap();
        let is_everywhere = |status: &NodeStatus| {
            status.replicas.len() == 2 && status.replicas.iter().all(|ro| ro.persisted >= lsn)
        };
        cluster.rw.until("it is on all disks", is_everywhere).await;
        Scene { cluster, network, disk }
    }

    /// Adds a last write, which is on the RW's disk. With `local`, it has no other copy. With `flushed`, it
    /// is also on the first RO's disk, and in the other modes only in that RO's memory.
    async fn with_a_last_write(mode: &str) -> Scene {
        let scene = Scene::begin(mode).await;
        let [first, second] = &scene.cluster.ros[..] else { panic!("two ROs") };
        scene.network.set(if mode == LOCAL { Mode::Held } else { Mode::HeldOf(second.pid()) });
        scene.disk.set_disk_hangs(mode != FLUSHED);
        let lsn = write(&scene.cluster.rw, "last", PATIENCE).await.unwrap();
        assert_eq!(first.status().await.positions.received >= Some(lsn), mode != LOCAL, "{mode}");
        assert!(second.status().await.positions.received < Some(lsn), "{mode}");
        scene
    }

    /// Kills the RW and deletes its data directory. `expected` says whether that loses the last write.
    fn lose_rw(mut self, expected: &[&str]) -> Cluster {
        if expected == LOST {
            self.cluster.history().waive(IS_LOST);
        }
        self.cluster.rw.kill();
        fs::remove_dir_all(self.cluster.rw.data_dir()).unwrap();
        self.disk.set_disk_hangs(false);
        self.cluster
    }
}

async fn left_after_a_promotion(cluster: &Cluster) -> Vec<String> {
    let promoted = promote(&cluster.client().await, &Promotion::default()).await;
    left(cluster.ros.iter().find(|ro| ro.name() == promoted.name).unwrap()).await
}

/// The same with only one running RO. The previous RW then returns, because the commit mode needs a second node.
async fn left_after_a_lone_promotion(cluster: &mut Cluster) -> Vec<String> {
    let promoted = promote(&cluster.client().await, &Promotion::default()).await;
    cluster.rw.start().await;
    left(cluster.ros.iter().find(|ro| ro.name() == promoted.name).unwrap()).await
}

/// Runs `headwater promote`, which must report a possible loss exactly if `expected` has one.
async fn assert_promotion_leaves(cluster: &Cluster, expected: &[&str], mode: &str) {
    let (_, report) = cli("promote").nodes(cluster.ros[0].address()).json().await;
    assert_eq!(report["may_have_lost_writes"], expected == LOST, "{mode}: {report}");
    let rw = cluster.ros.iter().find(|ro| report["name"] == ro.name()).unwrap();
    assert_eq!(left(rw).await, expected, "{mode}");
}

#[tokio::test(flavor = "multi_thread")]
async fn durability_by_mode_when_the_rw_restarts_after_a_crash() {
    let case = async |mode| {
        let Scene { mut cluster, network, disk } = Scene::with_a_last_write(mode).await;
        cluster.rw.kill();
        network.set(Mode::Open);
        disk.set_disk_hangs(false);
        cluster.rw.start().await;
        cluster.all_attached().await;
        assert_eq!(left(&cluster.rw).await, KEPT, "{mode}");
    };
    case(LOCAL).await;
    case(RECEIVED).await;
    case(FLUSHED).await;
    case(APPLIED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn durability_by_mode_when_an_ro_replaces_a_lost_rw() {
    let case = async |mode, expected: &[&str]| {
        let cluster = Scene::with_a_last_write(mode).await.lose_rw(expected);
        assert_promotion_leaves(&cluster, expected, mode).await;
    };
    case(LOCAL, LOST).await;
    case(RECEIVED, KEPT).await;
    case(FLUSHED, KEPT).await;
    case(APPLIED, KEPT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn durability_by_mode_when_all_nodes_crash() {
    let case = async |mode| {
        let Scene { mut cluster, network, disk } = Scene::with_a_last_write(mode).await;
        cluster.rw.kill();
        cluster.ros.iter_mut().for_each(Node::kill);
        network.set(Mode::Open);
        disk.set_disk_hangs(false);
        cluster.rw.start().await;
        for ro in &mut cluster.ros {
            ro.start().await;
        }
        cluster.all_attached().await;
        assert_eq!(left(&cluster.rw).await, KEPT, "{mode}");
    };
    case(LOCAL).await;
    case(RECEIVED).await;
    case(FLUSHED).await;
    case(APPLIED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f11_all_crash_and_a_promotion_starts_before_the_rw_is_back() {
    let Scene { mut cluster, network, disk } = Scene::with_a_last_write(RECEIVED).await;
    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(Node::kill);
    network.set(Mode::Open);
    disk.set_disk_hangs(false);
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    // It opens its port only after 1.25 leases.
    cluster.rw.spawn();
    assert_eq!(left_after_a_promotion(&cluster).await, KEPT);
}

#[tokio::test(flavor = "multi_thread")]
async fn durability_by_mode_when_the_rw_loses_its_disk_and_the_ros_crash() {
    let case = async |mode, expected: &[&str]| {
        let mut scene = Scene::with_a_last_write(mode).await;
        scene.cluster.ros.iter_mut().for_each(Node::kill);
        let mut cluster = scene.lose_rw(expected);
        for ro in &mut cluster.ros {
            ro.start().await;
        }
        assert_promotion_leaves(&cluster, expected, mode).await;
    };
    case(LOCAL, LOST).await;
    case(RECEIVED, LOST).await;
    case(FLUSHED, KEPT).await;
    case(APPLIED, LOST).await;
}

/// Supersedes a running RW by a forced promotion, while `stay` ROs remain with it. Any write that it
/// acknowledges afterwards is lost.
async fn supersede_rw(mode: &'static str, stay: usize, acknowledges: bool) {
    let Scene { cluster, network, .. } = Scene::begin(mode).await;
    if acknowledges {
        cluster.history().waive(IS_LOST);
    }
    let (with_it, without_it) = cluster.ros.split_at(stay);
    // Keep the RW from learning of its successor.
    network.set(Mode::Held);
    cluster.rw.pause();
    with_it.iter().for_each(Node::pause);
    let forced = Promotion { force: true, ..Promotion::default() };
    let promoted = promote(&without_it[0].client(PATIENCE).await, &forced).await;
    let is_fenced = promoted.result().fenced != acknowledges;
    assert!(is_fenced, "{mode}, {stay} with it: {promoted:?}");

    without_it.iter().for_each(Node::pause);
    cluster.rw.resume();
    if let [ro] = with_it {
        ro.resume();
        network.set(Mode::HeldOf(without_it[0].pid()));
        ro.attached().await;
    }
    let last = write(&cluster.rw, "last", if acknowledges { PATIENCE } else { SHORT }).await;
    match last {
        Ok(_) => assert!(acknowledges, "{mode}, {stay} with it"),
        Err(error) => assert!(!acknowledges && error.kind() == ErrorKind::Indeterminate, "{mode}: {error}"),
    }

    without_it.iter().for_each(Node::resume);
    network.set(Mode::Open);
    cluster.settled(promoted.epoch).await;
    for node in cluster.nodes() {
        assert_eq!(left(node).await, LOST, "{mode}, {stay} with it: {}", node.name());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn durability_by_mode_when_a_running_rw_is_superseded() {
    supersede_rw(LOCAL, 0, true).await;
    supersede_rw(RECEIVED, 0, false).await;
    supersede_rw(FLUSHED, 0, false).await;
    supersede_rw(APPLIED, 0, false).await;
    supersede_rw(RECEIVED, 1, true).await;
    supersede_rw(FLUSHED, 1, true).await;
    supersede_rw(APPLIED, 1, true).await;
}

/// An RW, an RO that has one write and is down, and a second RO that has joined since.
async fn with_an_ro_that_joined_while_the_other_was_away() -> Cluster {
    let mut cluster = Cluster::start(&[("commit", RECEIVED)], &["shm"]).await;
    let lsn = write(&cluster.rw, "older", PATIENCE).await.unwrap();
    cluster.rw.on_an_ros_disk(lsn).await;
    cluster.ros[0].kill();
    let mut ro = Node::ro(cluster.dir.path(), "ro1", cluster.rw.address(), "shm");
    ro.start().await;
    let away = format!(
        "1 of these members must first receive the new member list: ro0 at {}",
        cluster.ros[0].address()
    );
    let waits = |status: &NodeStatus| status.replicas.iter().any(|ro| ro.uncounted.contains(&away));
    cluster.rw.until("it waits for the one that is away", waits).await;
    cluster.ros.push(ro);
    cluster
}

async fn both_count(cluster: &Cluster) {
    let count = |status: &NodeStatus| {
        status.replicas.len() == 2 && status.replicas.iter().all(|ro| ro.uncounted.is_empty())
    };
    cluster.rw.until("commits may rest on both", count).await;
}

/// The first RO can be promoted without the new member, which it does not know. So the RW must not
/// acknowledge a write that only the new member has received.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_that_missed_a_join_is_promoted_without_loss() {
    let mut cluster = with_an_ro_that_joined_while_the_other_was_away().await;
    let unknown = write(&cluster.rw, "last", SHORT).await.unwrap_err();
    assert_eq!(unknown.kind(), ErrorKind::Indeterminate, "{unknown}");
    cluster.rw.kill();
    cluster.ros[1].kill();
    cluster.ros[0].start().await;
    assert_eq!(left_after_a_lone_promotion(&mut cluster).await, LOST, "it was not acknowledged");
}

/// Once the returning RO has the new member list, its promotion quorum includes the new member.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_that_knows_a_new_member_is_not_promoted_without_it() {
    let mut cluster = with_an_ro_that_joined_while_the_other_was_away().await;
    cluster.ros[0].start().await;
    both_count(&cluster).await;
    cluster.ros[0].kill();
    let last = write(&cluster.rw, "last", PATIENCE).await.unwrap();
    cluster.rw.on_an_ros_disk(last).await;
    cluster.rw.kill();
    cluster.ros[1].kill();
    cluster.ros[0].start().await;
    let client = cluster.ros[0].client(PATIENCE).await;
    let missed = format!("ro1 at {}", cluster.ros[1].address());
    let misses_it = |refused: &PromotionError| refused.to_string().contains(&missed);
    assert_not_promoted(&client, &Promotion::default(), misses_it).await;
    cluster.ros[1].start().await;
    assert_eq!(left_after_a_promotion(&cluster).await, KEPT);
}

fn forget(cluster: &Cluster, node: &str) -> (bool, String) {
    let output = cluster.rw.cli(&["forget", node]).run_blocking();
    (output.code == 0, output.stderr)
}

/// Removing a lost member unblocks commits. The RW allows it only if no write can be lost with that member.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_member_is_removed_only_once_another_ro_has_the_log() {
    let mut cluster = with_an_ro_that_joined_while_the_other_was_away().await;
    let (done, why) = forget(&cluster, "ro1");
    assert!(!done && why.contains("ro1 is attached"), "{why}");
    cluster.ros[1].kill();
    cluster.rw.until("nobody is attached", |status| status.replicas.is_empty()).await;
    // The RW refuses at the request's deadline, which would race with a client's own timeout.
    let request = Request::Order(
        serde_json::to_vec(&Order::Forget { node: "ro0".into(), force: false }).unwrap().into(),
    );
    let why = exchange(&cluster.rw, 1000, request).await.error().unwrap().to_string();
    assert!(why.contains("may have writes that no other RO has"), "{why}");

    cluster.ros[1].start().await;
    let (done, why) = forget(&cluster, "ro0");
    assert!(done, "{why}");
    write(&cluster.rw, "last", PATIENCE).await.unwrap();
    cluster.rw.restart().await;
    cluster.ros[1].attached().await;
    assert_eq!(left(&cluster.rw).await, KEPT, "and it is not remembered after a restart");
    cluster.rw.kill();
    assert_eq!(left_after_a_lone_promotion(&mut cluster).await, KEPT, "nobody is missed");
}
