//! Rolled-back and copied data directories (F2, F3, F6, F8, F9).

use std::fs;

use headwater_client::{Promotion, PromotionError};
use headwater_harness::files::{copy_all, snapshot_all};
use headwater_protocol::status::Role;
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::NodeExt;
use headwater_tests::promotion::{assert_not_promoted, promote};

use super::{append, append_everywhere, assert_entries, start};

/// When the RW's disk is copied.
#[derive(Clone, Copy)]
enum Snapshot {
    /// While it runs. The restored RW starts an epoch that is later than the ROs'.
    Live,
    /// Between two runs. The restored RW repeats the ROs' epoch.
    Stopped,
}

/// A cluster with ten entries whose RW is down, with a disk that has five.
async fn rolled_back(commit: &str, when: Snapshot) -> Cluster {
    let mut cluster = start(&[("commit", commit)]).await;
    let snapshot = cluster.dir.path().join("snapshot");
    cluster.rw.pause();
    snapshot_all(&cluster.rw.data_dir(), &snapshot).unwrap();
    match when {
        Snapshot::Live => cluster.rw.resume(),
        Snapshot::Stopped => cluster.crash_rw().await,
    }
    append_everywhere(&cluster).await;
    cluster.rw.kill();
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    fs::rename(snapshot, cluster.rw.data_dir()).unwrap();
    cluster
}

async fn assert_promotion_keeps_everything(cluster: &Cluster) {
    let promoted = promote(&cluster.client().await, &Promotion::default()).await;
    assert!(promoted.result().fenced && !promoted.result().whole, "{promoted:?}");
    assert_ne!(cluster.settled(promoted.epoch).await, 0);
    assert_entries(cluster, 10).await;
    append(&cluster.rw).await;
}

fn lacks_quorum(error: &PromotionError) -> bool {
    matches!(error, PromotionError::TooFewPledges { .. })
}

#[tokio::test(flavor = "multi_thread")]
async fn f2_a_rolled_back_rw_starts_as_an_ro_and_does_not_vote() {
    let mut cluster = rolled_back("flushed 1", Snapshot::Live).await;
    cluster.ros[1].kill();
    cluster.rw.start().await;
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    assert_not_promoted(&cluster.client().await, &Promotion::default(), lacks_quorum).await;
    // The node stays an RO after a restart, even with the RO that exposed the rollback down.
    cluster.ros[0].kill();
    cluster.rw.restart().await;
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    assert_promotion_keeps_everything(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f9_a_rolled_back_rw_steps_down_when_its_ros_return() {
    for when in [Snapshot::Live, Snapshot::Stopped] {
        let mut cluster = rolled_back("flushed 1", when).await;
        cluster.ros.iter_mut().for_each(Node::kill);
        cluster.rw.start().await;
        assert_eq!(cluster.rw.status().await.role, Role::Rw);
        for ro in &mut cluster.ros {
            ro.start().await;
        }
        cluster.rw.until("it steps down", |status| status.role == Role::Ro).await;
        assert_promotion_keeps_everything(&cluster).await;
    }
}

/// The RW cannot reach the RO, so only the RO's own check protects its log.
#[tokio::test(flavor = "multi_thread")]
async fn f8_an_ro_keeps_what_the_rw_lost() {
    let mut cluster = rolled_back("local", Snapshot::Live).await;
    cluster.ros.iter_mut().for_each(Node::kill);
    cluster.rw.start().await;
    let unreachable = cluster.ros[1].address().to_owned();
    let ro = &mut cluster.ros[0];
    ro.listen_at(&format!("127.0.0.1:{}", headwater_tests::cluster::free_port()));
    ro.set("advertise", unreachable).start().await;
    let report = ro.until("it reports the rollback", |ro| ro.failover.rollback_detected).await;
    assert!(report.entries >= 9 && !ro.data_dir().join("diverged-1").exists(), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn f6_the_operator_chooses_between_forked_histories() {
    let mut cluster = rolled_back("local", Snapshot::Live).await;
    cluster.history().waive("both histories have acknowledged writes");
    cluster.ros.iter_mut().for_each(Node::kill);
    cluster.rw.start().await;
    append(&cluster.rw).await;
    append(&cluster.rw).await;
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    cluster.rw.until("it steps down", |status| status.role == Role::Ro).await;
    let client = cluster.client().await;
    for force in [false, true] {
        let names_the_cure = |error: &PromotionError| error.to_string().contains("--force --to NODE");
        assert_not_promoted(&client, &Promotion { force, ..Promotion::default() }, names_the_cure).await;
    }
    let chosen = Promotion { force: true, to: Some("rw".into()), ..Promotion::default() };
    cluster.settled(promote(&client, &chosen).await.epoch).await;
    assert_entries(&cluster, 15).await;
    assert!(cluster.ros.iter().all(|ro| ro.data_dir().join("diverged-1").is_dir()));
}

/// A stopped node with a copy of the directory of `original`.
fn copy_of(cluster: &Cluster, original: &Node, name: &str) -> Node {
    let copy = cluster.ro(name, cluster.rw.address(), "tcp");
    original.pause();
    copy_all(&original.data_dir(), &copy.data_dir()).unwrap();
    original.resume();
    copy
}

#[tokio::test(flavor = "multi_thread")]
async fn f3_a_copy_of_a_running_node_joins_with_a_new_id() {
    let mut cluster = start(&[("commit", "flushed 1"), ("lease", "2s")]).await;
    let before = cluster.rw.status().await;
    for (index, original) in before.members.nodes[..2].iter().enumerate() {
        let mut copy = copy_of(&cluster, cluster.nodes().nth(index).unwrap(), &format!("copy{index}"));
        // A cloned machine keeps the name too.
        copy.set("name", &original.name).start().await;
        copy.until("it has another id", |status| status.node != original.node).await;
        copy.logged("duplicate node id").await;
        let names_the_id =
            |line: &str| line.contains("duplicate node id") && line.contains(&original.node.to_string());
        assert!(copy.log().lines().any(names_the_id), "{}", copy.log());
        cluster.ros.push(copy);
    }
    assert_eq!(cluster.settled(before.epoch).await, 0);
    let members = cluster.rw.status().await.members.nodes;
    let addresses: Vec<_> = members.iter().map(|member| &*member.address).collect();
    assert!(
        members.len() == 5 && cluster.nodes().all(|node| addresses.contains(&node.address())),
        "{members:?}"
    );
    assert_entries(&cluster, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f3_a_copy_does_not_promise_for_its_original() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "flushed 1")], &["shm"]).await;
    append_everywhere(&cluster).await;
    let mut copy = copy_of(&cluster, &cluster.ros[0], "copy");
    append(&cluster.rw).await;
    cluster.rw.kill();
    cluster.ros[0].kill();
    copy.start().await;
    assert_not_promoted(&copy.client(PATIENCE).await, &Promotion::default(), lacks_quorum).await;
}
