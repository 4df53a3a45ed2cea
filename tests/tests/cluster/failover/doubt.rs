//! Nodes that restart with less than they had acknowledged or promised (F17).

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use headwater_client::Promotion;
use headwater_harness::files::copy_all;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::status::{ProblemKind, Role, cluster_problems};
use headwater_protocol::{Consistency, Epoch};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{NodeExt, shard, until_new_rw};
use headwater_tests::promotion::{assert_not_promoted, promote};
use tokio::time::sleep;

use super::damage::{Damage, assert_recovers, crash, is_quarantined, three, write};

const BYTES: usize = 200;
const FIRST: Epoch = Epoch::new(1);
/// After this pause, the next write updates `log.flushed`.
const MARK_INTERVAL: Duration = Duration::from_millis(10);
const WAITING: &str = "may have lost acknowledged writes that only";

/// Three nodes with ten entries.
async fn start(commit: &str, etcd: Option<&Etcd>) -> Cluster {
    start_with(&[("commit", commit)], etcd).await
}

async fn start_with(flags: &[(&'static str, &str)], etcd: Option<&Etcd>) -> Cluster {
    let mut flags = flags.to_vec();
    flags.extend(etcd.into_iter().flat_map(|etcd| [("etcd", etcd.endpoint()), ("etcd-ttl", "5s")]));
    let cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    write(&cluster.rw, 0..10, BYTES).await;
    cluster
}

/// Stops the three nodes. The last has 10 entries, and the others 60.
async fn stop_with_a_lagging_node(cluster: &mut Cluster) {
    let [rw, ro, lagging] = three(cluster);
    lagging.kill();
    rw.until("the RO has left", |rw| rw.replicas.len() == 1).await;
    sleep(MARK_INTERVAL).await;
    write(rw, 10..60, BYTES).await;
    crash([rw, ro]);
}

fn backup(node: &Node) -> PathBuf {
    node.data_dir().with_extension("backup")
}

/// Copies the directories of the RW and the first RO.
fn back_up(cluster: &Cluster) {
    for node in cluster.nodes().take(2) {
        node.pause();
        copy_all(&node.data_dir(), &backup(node)).unwrap();
        node.resume();
    }
}

fn restore_directory(node: &Node) {
    fs::remove_dir_all(node.data_dir()).unwrap();
    fs::rename(backup(node), node.data_dir()).unwrap();
}

/// The log then ends after a valid record, with no sign of the later ones.
fn restore_segment(node: &Node) {
    let segment = node.files("wal").remove(0);
    fs::copy(backup(node).join(segment.file_name().unwrap()), segment).unwrap();
}

async fn election_waits_for_the_intact_node(is_rw_damaged: bool, damage: impl FnOnce(&Node)) {
    let etcd = Etcd::start().await;
    let mut cluster = start("flushed 1", Some(&etcd)).await;
    back_up(&cluster);
    stop_with_a_lagging_node(&mut cluster).await;
    let [rw, ro, lagging] = three(&mut cluster);
    let (damaged, intact) = if is_rw_damaged { (rw, ro) } else { (ro, rw) };
    damage(damaged);
    damaged.start().await;
    lagging.start().await;
    lagging.logged(&format!("{WAITING} {} at {}", intact.name(), intact.address())).await;
    assert!(damaged.has_problem(ProblemKind::LogInDoubt).await);
    let reports =
        [("a".into(), Ok::<_, String>(damaged.status().await)), ("b".into(), Ok(lagging.status().await))];
    let problems = cluster_problems(&reports);
    let risk =
        problems.iter().find(|problem| problem.kind == ProblemKind::LogInDoubt && problem.address.is_none());
    for part in ["after LSN", intact.address(), "start the absent members", "`headwater promote --force`"] {
        assert!(risk.is_some_and(|risk| risk.detail.contains(part)), "{part}: {problems:?}");
    }
    intact.start().await;
    assert_recovers(&cluster, FIRST, 60, BYTES).await;
    assert!(!cluster.nodes().any(is_quarantined));
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_rw_with_a_zeroed_block() {
    election_waits_for_the_intact_node(true, |rw| Damage::ZeroBlock.at_entry(rw, 59)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_ro_with_a_flipped_bit() {
    election_waits_for_the_intact_node(false, |ro| Damage::FlipBit.at_entry(ro, 59)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_ro_without_its_log() {
    election_waits_for_the_intact_node(false, |ro| Damage::RemoveSegment.at_entry(ro, 59)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_rw_with_an_older_segment() {
    election_waits_for_the_intact_node(true, restore_segment).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_older_copy_of_a_directory() {
    tokio::join!(
        election_waits_for_the_intact_node(true, restore_directory),
        election_waits_for_the_intact_node(false, restore_directory),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_cold_backup_that_overwrites_the_files_in_place_is_noticed() {
    let mut cluster = start("flushed 1", None).await;
    back_up(&cluster);
    cluster.crash_rw().await;
    cluster.settled(FIRST.next()).await;
    stop_with_a_lagging_node(&mut cluster).await;
    let [rw, ro, lagging] = three(&mut cluster);
    ro.files("wal").into_iter().for_each(|segment| fs::remove_file(segment).unwrap());
    copy_all(&backup(ro), &ro.data_dir()).unwrap();
    ro.start().await;
    lagging.start().await;
    let client = lagging.client(PATIENCE).await;
    assert_not_promoted(&client, &Promotion::default(), |error| error.to_string().contains(WAITING)).await;
    rw.start().await;
    assert_recovers(&cluster, FIRST, 60, BYTES).await;
}

/// The copy knows neither the ROs nor, with `local`, that commits wait for one.
async fn a_copy_from_before_the_cluster_grew_waits(commit: &str, etcd: Option<&Etcd>) {
    let mut flags = vec![("commit", commit)];
    flags.extend(etcd.into_iter().flat_map(|etcd| [("etcd", etcd.endpoint()), ("etcd-ttl", "2s")]));
    let mut cluster = Cluster::start(&flags, &[]).await;
    cluster.rw.kill();
    copy_all(&cluster.rw.data_dir(), &backup(&cluster.rw)).unwrap();
    cluster.rw.set("commit", "flushed 1").start().await;
    for name in ["first", "second"] {
        let mut ro = cluster.ro(name, cluster.rw.address(), "tcp");
        ro.set_flags(&flags[1..]).set("commit", "flushed 1").start().await;
        ro.attached().await;
        cluster.ros.push(ro);
    }
    write(&cluster.rw, 0..10, BYTES).await;
    crash(three(&mut cluster));
    restore_directory(&cluster.rw);
    cluster.rw.start().await;
    cluster.rw.logged("is a copy from a cluster with too few members").await;
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    if etcd.is_none() {
        promote(&cluster.client().await, &Promotion::default()).await;
    }
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
    assert!(!cluster.ros.iter().any(is_quarantined));
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_copy_from_before_the_cluster_grew_is_not_promoted_alone() {
    let etcd = Etcd::start().await;
    tokio::join!(
        a_copy_from_before_the_cluster_grew_waits("flushed 1", None),
        a_copy_from_before_the_cluster_grew_waits("local", None),
        a_copy_from_before_the_cluster_grew_waits("local", Some(&etcd)),
    );
}

/// The lagging node has reached that epoch, which would end any other doubt.
#[tokio::test(flavor = "multi_thread")]
async fn f17_a_copy_may_lack_the_writes_of_a_later_epoch() {
    tokio::join!(
        promotion_waits_despite_a_later_epoch(|_| {}),
        promotion_waits_despite_a_later_epoch(|ro| Damage::FlipBit.at_entry(ro, 3)),
        promotion_waits_despite_a_later_epoch(|ro| Damage::RemoveSegment.at_entry(ro, 3)),
    );
}

async fn promotion_waits_despite_a_later_epoch(damage_copy: fn(&Node)) {
    let mut cluster = start("flushed 1", None).await;
    back_up(&cluster);
    cluster.crash_rw().await;
    cluster.settled(FIRST.next()).await;
    write(&cluster.rw, 0..0, BYTES).await;
    stop_with_a_lagging_node(&mut cluster).await;
    let [rw, ro, lagging] = three(&mut cluster);
    restore_directory(ro);
    damage_copy(ro);
    ro.start().await;
    lagging.start().await;
    let client = lagging.client(PATIENCE).await;
    assert_not_promoted(&client, &Promotion::default(), |error| error.to_string().contains(WAITING)).await;
    rw.start().await;
    assert_recovers(&cluster, FIRST, 60, BYTES).await;
}

/// The RW then restarts without its ROs, which it could not do in doubt.
#[tokio::test(flavor = "multi_thread")]
async fn f17_a_cluster_that_was_moved_by_copying_needs_no_operator() {
    let mut cluster = start("flushed 1", None).await;
    crash(three(&mut cluster));
    for node in three(&mut cluster) {
        copy_all(&node.data_dir(), &backup(node)).unwrap();
        restore_directory(node);
        node.start().await;
    }
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
    assert_eq!(cluster.rw.status().await.epoch, FIRST.next_term());
    crash(three(&mut cluster));
    cluster.rw.start().await;
    assert_eq!(cluster.rw.status().await.role, Role::Rw);
}

/// Writes entry 10 late enough for `log.flushed` to cover it.
async fn write_a_marked_entry(rw: &Node) {
    sleep(MARK_INTERVAL).await;
    write(rw, 10..11, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_with_local_an_rw_that_has_lost_a_flushed_record_leaves_it_to_the_ros() {
    let mut cluster = start("local", None).await;
    write_a_marked_entry(&cluster.rw).await;
    let [rw, first, second] = three(&mut cluster);
    crash([rw, first, second]);
    Damage::FlipBit.at_entry(rw, 10);
    for node in [first, second, rw] {
        node.start().await;
    }
    cluster.rw.logged("the log has lost its last records").await;
    promote(&cluster.client().await, &Promotion::default()).await;
    assert_recovers(&cluster, FIRST, 11, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_rw_drops_a_flushed_record_only_if_the_operator_accepts_that() {
    let mut cluster = Cluster::start(&[], &[]).await;
    cluster.history().waive("the last write is lost");
    write(&cluster.rw, 0..10, BYTES).await;
    write_a_marked_entry(&cluster.rw).await;
    cluster.rw.kill();
    Damage::FlipBit.at_entry(&cluster.rw, 10);
    let address = cluster.rw.address().to_owned();
    cluster.rw.join(&address);
    for program in ["ro-node", "rw-node"] {
        cluster.rw.run(program).spawn();
        assert!(cluster.rw.serves().await.is_err());
        assert!(cluster.rw.log().contains("delete that file"), "{}", cluster.rw.log());
        cluster.rw.kill();
    }
    fs::remove_file(cluster.rw.data_dir().join("log.flushed")).unwrap();
    cluster.rw.start().await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
}

/// `cp` can read a running node's segment before a write, and `log.flushed` after it.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_rw_starts_from_a_copy_that_was_taken_while_it_ran() {
    let mut cluster = Cluster::start(&[], &[]).await;
    cluster.history().waive("the copy lacks the last write");
    write(&cluster.rw, 0..10, BYTES).await;
    back_up(&cluster);
    write_a_marked_entry(&cluster.rw).await;
    cluster.rw.kill();
    fs::copy(cluster.rw.data_dir().join("log.flushed"), backup(&cluster.rw).join("log.flushed")).unwrap();
    restore_directory(&cluster.rw);
    cluster.rw.start().await;
    cluster.rw.logged("a copy that lacks the last writes").await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_forced_promotion_starts_a_cluster_from_one_copy() {
    let mut cluster = start("flushed 1", None).await;
    back_up(&cluster);
    crash(three(&mut cluster));
    cluster.nodes().skip(1).for_each(|ro| fs::remove_dir_all(ro.data_dir()).unwrap());
    restore_directory(&cluster.rw);
    cluster.rw.start().await;
    let client = cluster.rw.client(PATIENCE).await;
    assert_not_promoted(&client, &Promotion::default(), |error| error.to_string().contains("quorum")).await;
    promote(&client, &Promotion { force: true, ..Promotion::default() }).await;
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_record_its_flushed_lsn_logs_that_once_and_serves() {
    let mut cluster = Cluster::start(&[], &[]).await;
    write(&cluster.rw, 0..10, BYTES).await;
    let mark = cluster.rw.data_dir().join("log.flushed");
    cluster.rw.pause();
    fs::remove_file(&mark).and_then(|()| fs::create_dir(&mark)).unwrap();
    cluster.rw.resume();
    for seqno in 10..13 {
        sleep(MARK_INTERVAL).await;
        write(&cluster.rw, seqno..seqno + 1, BYTES).await;
    }
    cluster.rw.logged("cannot record the flushed LSN").await;
    assert_eq!(cluster.rw.log().matches("cannot record the flushed LSN").count(), 1);
    cluster.crash_rw().await;
    assert_recovers(&cluster, FIRST, 13, BYTES).await;
}

/// The promise keeps the RO from its RW, so only a promotion can bring it back.
#[tokio::test(flavor = "multi_thread")]
async fn f3_a_node_with_a_corrupt_log_keeps_its_id_and_its_promise() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "flushed 1")], &["tcp"]).await;
    write(&cluster.rw, 0..10, BYTES).await;
    let (ro, pledge) = (&mut cluster.ros[0], Pledge { epoch: FIRST.next_term(), by: Default::default() });
    let id = ro.status().await.node;
    ro.connect().await.order(&Order::Pledge(pledge), PATIENCE).await.unwrap();
    crash([&mut cluster.rw, ro]);
    Damage::FlipBit.at_entry(ro, 3);
    ro.start().await;
    assert!(
        is_quarantined(ro) && ro.has_problem(ProblemKind::LogInDoubt).await && ro.status().await.node == id
    );
    cluster.rw.start().await;
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    promote(&cluster.client().await, &Promotion::default()).await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
}

async fn log_end(cluster: &Cluster) -> u64 {
    cluster.rw.status().await.positions.appended.unwrap().get()
}

/// Writes the entries 10 and 11, so that the log ends at a block boundary.
async fn write_up_to_a_block_boundary(cluster: &Cluster) {
    let before = log_end(cluster).await;
    write(&cluster.rw, 10..11, BYTES).await;
    let after = log_end(cluster).await;
    let overhead = (after - before) as usize - BYTES;
    write(&cluster.rw, 11..12, 8192 - after as usize % 4096 - overhead).await;
    assert_eq!(log_end(cluster).await % 4096, 0);
}

/// Leaves what a large torn write at the LSN `end` does: some of its bytes, and then only zeros.
fn tear(node: &Node, end: u64) {
    let segment = fs::File::options().write(true).open(node.files("wal").remove(0)).unwrap();
    let mut tail = vec![0; (segment.metadata().unwrap().len() - 4096 - end) as usize];
    tail[..512].fill(0x5a);
    segment.write_all_at(&tail, 4096 + end).unwrap();
}

/// Restarts only the RW and the first RO, which must then serve `count` entries.
async fn assert_two_nodes_serve(cluster: &mut Cluster, count: u64) {
    cluster.ros.truncate(1);
    cluster.rw.start().await;
    cluster.ros[0].start().await;
    until_new_rw(&cluster.nodes().collect::<Vec<_>>(), FIRST).await;
    for node in cluster.nodes() {
        let head = node.client(PATIENCE).await.head(&shard("s"), Consistency::Strong).await.unwrap();
        assert_eq!(head.entry.unwrap().seqno.get() + 1, count);
        assert_eq!(node.status().await.write_losses, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_two_of_three_nodes_serve_from_intact_logs_that_end_at_a_block_boundary() {
    let mut cluster = start("flushed 1", None).await;
    write_up_to_a_block_boundary(&cluster).await;
    crash(three(&mut cluster));
    assert_two_nodes_serve(&mut cluster, 12).await;
    assert!(cluster.nodes().all(|node| !node.log().contains("may have lost acknowledged records")));
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_two_of_three_nodes_serve_if_one_has_the_whole_doubtful_tail_of_the_other() {
    let mut cluster = start("flushed 1", None).await;
    crash(three(&mut cluster));
    Damage::FlipBit.at_entry(&cluster.rw, 9);
    assert_two_nodes_serve(&mut cluster, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_two_nodes_with_torn_logs_do_not_wait_for_a_member_that_was_away() {
    let mut cluster = start("flushed 1", None).await;
    cluster.ros[1].kill();
    cluster.rw.logged("absent=1").await;
    write(&cluster.rw, 10..20, BYTES).await;
    let end = log_end(&cluster).await;
    let [rw, ro, _] = three(&mut cluster);
    crash([rw, ro]);
    tear(rw, end);
    tear(ro, end);
    assert_two_nodes_serve(&mut cluster, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_member_that_has_returned_confirms_writes_and_is_waited_for_again() {
    let mut cluster = start("flushed 1", None).await;
    let end = log_end(&cluster).await;
    let [rw, lagging, returned] = three(&mut cluster);
    returned.kill();
    rw.logged("absent=1").await;
    lagging.kill();
    returned.start().await;
    write(rw, 10..11, BYTES).await;
    crash([rw, returned]);
    tear(rw, end);
    lagging.start().await;
    rw.start().await;
    rw.logged(&format!("{WAITING} {} at {}", returned.name(), returned.address())).await;
    returned.start().await;
    rw.until("it is the RW again", |status| status.role == Role::Rw).await;
    assert_recovers(&cluster, FIRST, 11, BYTES).await;
}

/// The zeroed block leaves no torn record behind.
#[tokio::test(flavor = "multi_thread")]
async fn f17_a_log_that_ends_before_a_zeroed_block_is_in_doubt() {
    let mut cluster = start("flushed 2", None).await;
    write_up_to_a_block_boundary(&cluster).await;
    write(&cluster.rw, 12..13, BYTES).await;
    crash(three(&mut cluster));
    Damage::ZeroBlock.at_entry(&cluster.rw, 12);
    // A power loss can take this evidence too.
    fs::remove_file(cluster.rw.data_dir().join("log.flushed")).unwrap();
    cluster.rw.start().await;
    assert!(cluster.rw.has_problem(ProblemKind::LogInDoubt).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_the_rw_takes_a_corrupt_last_record_from_its_ros() {
    let mut cluster = start("flushed 2", None).await;
    let [rw, first, second] = three(&mut cluster);
    crash([rw, first, second]);
    Damage::FlipBit.at_entry(rw, 9);
    for node in [first, second, rw] {
        node.start().await;
    }
    cluster.rw.until("it is the RW again", |status| status.role == Role::Rw).await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_power_loss_that_tears_every_log_needs_all_nodes_but_no_operator() {
    let mut cluster = start("flushed 1", None).await;
    let end = cluster.rw.status().await.positions.appended.unwrap().get();
    let [rw, first, second] = three(&mut cluster);
    crash([rw, first, second]);
    for node in [&*rw, first, second] {
        tear(node, end);
    }
    rw.start().await;
    first.start().await;
    rw.logged(&format!("{WAITING} {} at {}", second.name(), second.address())).await;
    second.start().await;
    rw.until("it is the RW again", |status| status.role == Role::Rw).await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
    assert_eq!(cluster.rw.status().await.epoch, FIRST.next_term());
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_doubt_outlasts_its_evidence_and_ends_when_the_node_has_caught_up() {
    let mut cluster = start("flushed 1", None).await;
    let [rw, ro, _] = three(&mut cluster);
    ro.kill();
    rw.pause();
    let segment = ro.files("wal").remove(0);
    let intact = fs::read(&segment).unwrap();
    Damage::FlipBit.at_entry(ro, 9);
    ro.start().await;
    ro.kill();
    fs::write(segment, intact).unwrap();
    ro.start().await;
    assert!(ro.has_problem(ProblemKind::LogInDoubt).await);
    rw.resume();
    ro.until("it has caught up", |ro| ro.failover.doubt.is_none()).await;
    crash([rw, ro]);
    ro.start().await;
    promote(&cluster.client().await, &Promotion::default()).await;
    cluster.rw.start().await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_node_without_its_member_list_is_no_quorum() {
    let mut cluster = start_with(&[("commit", "flushed 1")], None).await;
    stop_with_a_lagging_node(&mut cluster).await;
    let [rw, ro, lagging] = three(&mut cluster);
    // Only the separate files of an earlier format can be lost one by one.
    lagging.kill();
    let state = fs::read_to_string(lagging.data_dir().join("state-a")).unwrap();
    let texts: serde_json::Value =
        serde_json::from_str(state.lines().next().unwrap().split_once(' ').unwrap().1).unwrap();
    for name in ["state-a", "state-b"] {
        fs::remove_file(lagging.data_dir().join(name)).unwrap();
    }
    fs::write(lagging.data_dir().join("commit"), texts["commit"].as_str().unwrap()).unwrap();
    lagging.start().await;
    let client = lagging.client(PATIENCE).await;
    assert_not_promoted(&client, &Promotion::default(), |error| error.to_string().contains("member list"))
        .await;
    rw.start().await;
    ro.start().await;
    assert_recovers(&cluster, FIRST, 60, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rw_node_replaces_a_corrupt_log_from_another_member() {
    let etcd = Etcd::start().await;
    let mut cluster = start("flushed 1", Some(&etcd)).await;
    cluster.rw.kill();
    Damage::TruncateSegment.at_entry(&cluster.rw, 3);
    cluster.rw.start().await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
    assert_eq!(cluster.nodes().map(is_quarantined).collect::<Vec<_>>(), [true, false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_rw_without_its_log_does_not_bootstrap_again() {
    let mut cluster = Cluster::start(&[], &[]).await;
    write(&cluster.rw, 0..1, BYTES).await;
    cluster.rw.kill();
    cluster.rw.files("wal").into_iter().for_each(|segment| fs::remove_file(segment).unwrap());
    cluster.rw.spawn();
    assert!(cluster.rw.serves().await.is_err());
    assert!(cluster.rw.log().contains("is missing, and no other member has a copy"), "{}", cluster.rw.log());
}
