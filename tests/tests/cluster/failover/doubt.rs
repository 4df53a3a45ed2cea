//! Nodes that restart with less than they had acknowledged or promised (F17).

use std::fs;

use headwater_client::Promotion;
use headwater_protocol::Epoch;
use headwater_protocol::status::{ProblemKind, Role};
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::etcd::Etcd;
use headwater_tests::promotion::{assert_not_promoted, promote};

use super::damage::{Damage, assert_recovers, crash, files, is_quarantined, three, write};

const BYTES: usize = 200;
const FIRST: Epoch = Epoch::new(1);
const WAITING: &str = "may have lost acknowledged writes that only";

/// Three nodes with ten entries.
async fn start(commit: &str, etcd: Option<&Etcd>) -> Cluster {
    let mut flags = vec![("commit", commit)];
    flags.extend(etcd.into_iter().flat_map(|etcd| [("etcd", etcd.endpoint()), ("etcd-ttl", "5s")]));
    let cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    write(&cluster.rw, 0..10, BYTES).await;
    cluster
}

/// Three stopped nodes. The last has 10 entries, and the others 60.
async fn stopped_with_a_lagging_node(etcd: Option<&Etcd>) -> Cluster {
    let mut cluster = start("flushed 1", etcd).await;
    let [rw, ro, lagging] = three(&mut cluster);
    lagging.kill();
    rw.until("the RO has left", |rw| rw.replicas.len() == 1).await;
    write(rw, 10..60, BYTES).await;
    crash([rw, ro]);
    cluster
}

async fn is_in_doubt(node: &Node) -> bool {
    node.report().await.problems().iter().any(|problem| problem.kind == ProblemKind::LogInDoubt)
}

async fn election_waits_for_the_intact_node(is_rw_damaged: bool, damage: Damage) {
    let etcd = Etcd::start().await;
    let mut cluster = stopped_with_a_lagging_node(Some(&etcd)).await;
    let [rw, ro, lagging] = three(&mut cluster);
    let (damaged, intact) = if is_rw_damaged { (rw, ro) } else { (ro, rw) };
    damage.at_entry(damaged, 59);
    damaged.start().await;
    lagging.start().await;
    lagging.logged(&format!("{WAITING} {} at {}", intact.name(), intact.address())).await;
    assert!(is_in_doubt(damaged).await);
    intact.start().await;
    assert_recovers(&cluster, FIRST, 60, BYTES).await;
    assert!(!cluster.nodes().any(is_quarantined));
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_rw_with_a_zeroed_block() {
    election_waits_for_the_intact_node(true, Damage::ZeroBlock).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_ro_with_a_flipped_bit() {
    election_waits_for_the_intact_node(false, Damage::FlipBit).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_an_election_does_not_rely_on_an_ro_without_its_log() {
    election_waits_for_the_intact_node(false, Damage::RemoveSegment).await;
}

/// The zeroed block leaves no torn record behind.
#[tokio::test(flavor = "multi_thread")]
async fn f17_a_log_that_ends_at_a_block_boundary_is_in_doubt() {
    let mut cluster = start("flushed 2", None).await;
    let end = async |cluster: &Cluster| cluster.rw.status().await.positions.appended.unwrap().get();
    let before = end(&cluster).await;
    write(&cluster.rw, 10..11, BYTES).await;
    let after = end(&cluster).await;
    let overhead = (after - before) as usize - BYTES;
    write(&cluster.rw, 11..12, 8192 - after as usize % 4096 - overhead).await;
    assert_eq!(end(&cluster).await % 4096, 0);
    write(&cluster.rw, 12..13, BYTES).await;
    crash(three(&mut cluster));
    Damage::ZeroBlock.at_entry(&cluster.rw, 12);
    cluster.rw.start().await;
    assert!(is_in_doubt(&cluster.rw).await);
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
        Damage::FlipBit.at(files(node, "wal").remove(0), 4096 + end + 512);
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
    let segment = files(ro, "wal").remove(0);
    let intact = fs::read(&segment).unwrap();
    Damage::FlipBit.at_entry(ro, 9);
    ro.start().await;
    ro.kill();
    fs::write(segment, intact).unwrap();
    ro.start().await;
    assert!(is_in_doubt(ro).await);
    rw.resume();
    ro.until_report("it has caught up", |ro| ro.failover.as_ref().unwrap().doubt.is_none()).await;
    crash([rw, ro]);
    ro.start().await;
    promote(&cluster.client().await, &Promotion::default()).await;
    cluster.rw.start().await;
    assert_recovers(&cluster, FIRST, 10, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_node_without_its_member_list_is_no_quorum() {
    let mut cluster = stopped_with_a_lagging_node(None).await;
    let [rw, ro, lagging] = three(&mut cluster);
    for (lost, refusal) in
        [(&["members"][..], "no promotion quorum"), (&["members", "state.creating"], "member list")]
    {
        lagging.kill();
        lost.iter().for_each(|name| fs::remove_file(lagging.data_dir().join(name)).unwrap());
        lagging.start().await;
        let client = lagging.client(headwater_tests::cluster::PATIENCE).await;
        assert_not_promoted(&client, &Promotion::default(), |error| error.to_string().contains(refusal))
            .await;
    }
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
    files(&cluster.rw, "wal").into_iter().for_each(|segment| fs::remove_file(segment).unwrap());
    cluster.rw.spawn();
    assert!(cluster.rw.serves().await.is_err());
    assert!(cluster.rw.log().contains("is missing, and no other member has a copy"), "{}", cluster.rw.log());
}
