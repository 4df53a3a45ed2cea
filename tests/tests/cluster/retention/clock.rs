//! T5: a single wrong clock cannot make entries expire.

use std::time::Instant;

use headwater_client::Promotion;
use headwater_protocol::clock::ClockRecord;
use headwater_protocol::status::ProblemKind::RetentionClock;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::flags::FREQUENT_RETENTION;
use headwater_tests::kit::{ClusterExt, NodeExt, append_to, flip_bit, shard as name};

use super::*;

const YEAR: i64 = 365 * 86_400;
const MONTH: Duration = Duration::from_secs(30 * 86_400);

/// Starts a cluster whose shard `a` has three entries and keeps them for a month. The RW's host comes first.
async fn start(ros: usize) -> (Cluster, Vec<FaultyHost>) {
    let mut cluster = Cluster::start_of_equals(&[FREQUENT_RETENTION], &vec!["tcp"; ros]).await;
    let mut hosts = Vec::new();
    for node in [&mut cluster.rw].into_iter().chain(&mut cluster.ros) {
        node.kill();
        hosts.push(FaultyHost::of(node, cluster.dir.path()));
        node.start().await;
    }
    write(&cluster, "a").await;
    set(&cluster.unrecorded_client().await, policy("").with_max_age(MONTH)).await;
    pass(&cluster.rw).await;
    cluster.all_persisted().await;
    (cluster, hosts)
}

async fn write(cluster: &Cluster, shard: &str) {
    let client = cluster.unrecorded_client().await;
    for _ in 0..3 {
        append_to(&client, &[shard]).await;
    }
}

/// After a whole pass: the lowest seqno of `shard`, and whether the status says that the clock is in doubt.
async fn state(rw: &Node, shard: &str) -> (u64, bool) {
    pass(rw).await;
    let waits = rw.status().await.problems().iter().any(|problem| problem.kind == RetentionClock);
    (lowest(&rw.unrecorded_client().await, shard).await, waits)
}

fn record(node: &Node) -> String {
    std::fs::read_to_string(node.data_dir().join("clock")).unwrap()
}

async fn resumes(rw: &Node) {
    until(rw, "the doubt ends", |status| status.clock_doubt.is_none()).await;
}

async fn promote(ro: &Node) {
    let forced = Promotion { force: true, ..Promotion::default() };
    ro.client(PATIENCE).await.promote(&forced).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn t5_a_lone_rw_keeps_its_doubt_across_restarts() {
    let (mut cluster, hosts) = start(0).await;
    cluster.rw.restart().await;
    assert_eq!(state(&cluster.rw, "a").await, (0, false));
    hosts[0].set_clock_off_by(YEAR);
    for is_corrupt in [false, false, true, false] {
        cluster.rw.kill();
        if is_corrupt {
            flip_bit(&cluster.rw.data_dir().join("clock"));
        }
        cluster.rw.start().await;
        assert_eq!(state(&cluster.rw, "a").await, (0, true));
    }
    set(&cluster.unrecorded_client().await, policy("").with_max_age(MONTH).with_max_entries(2)).await;
    assert_eq!(state(&cluster.rw, "a").await, (1, true));

    let (code, output) = cluster.rw.cli("retention confirm-clock").json().await;
    assert!(code == 0 && output["was_waiting"] == true, "{output}");
    assert_eq!(state(&cluster.rw, "a").await, (2, false));
    cluster.rw.restart().await;
    assert_eq!(state(&cluster.rw, "a").await, (2, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn t5_in_doubt_entries_age_by_running_time_across_restarts() {
    const AGE: Duration = Duration::from_secs(1);
    let (mut cluster, hosts) = start(0).await;
    let end_of_a = append_to(&cluster.unrecorded_client().await, &["a"]).await;
    cluster.rw.kill();
    hosts[0].set_clock_off_by(YEAR);
    cluster.rw.start().await;
    let began = Instant::now();
    for shard in ["brief", "deleted", "kept"] {
        write(&cluster, shard).await;
    }
    let writer = cluster.unrecorded_client().await;
    writer.delete(&name("deleted")).await.unwrap();
    set(&writer, policy("deleted").with_tombstone_age(AGE)).await;
    set(&writer, policy("brief").with_max_age(AGE)).await;
    until(&cluster.rw, "the new entries expire", |status| status.removed_entries == 2).await;
    assert!(began.elapsed() > AGE);
    let is_gone = async || writer.bounds(&[name("deleted")], Strong).await.unwrap().shards[0].is_none();
    eventually("the tombstone expires", async || is_gone().await.then_some(())).await;
    assert_eq!(state(&cluster.rw, "a").await, (0, true));

    let has_stored_age = || {
        let stored: ClockRecord = serde_json::from_str(record(&cluster.rw).lines().next()?).unwrap();
        stored
            .observed?
            .marks
            .into_iter()
            .find(|(lsn, age_ms)| *lsn >= end_of_a && *age_ms > AGE.as_millis() as u64)
    };
    eventually("the RW stores the ages", async || has_stored_age()).await;
    cluster.rw.kill();
    hosts[0].set_clock_off_by(-YEAR);
    cluster.rw.start().await;
    set(&cluster.unrecorded_client().await, policy("a").with_max_age(AGE)).await;
    assert_eq!(state(&cluster.rw, "a").await, (3, true));
    assert_eq!(state(&cluster.rw, "kept").await, (0, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn t5_the_doubt_lasts_until_a_majority_agrees() {
    let (mut cluster, hosts) = start(2).await;
    hosts[0].set_clock_off_by(YEAR);
    for _ in 0..2 {
        cluster.rw.restart().await;
        assert_eq!(state(&cluster.rw, "a").await, (0, true));
    }
    cluster.ros[1].kill();
    hosts[1].set_clock_off_by(YEAR);
    resumes(&cluster.rw).await;
    assert_eq!(state(&cluster.rw, "a").await, (2, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn t5_a_failover_to_a_wrong_clock_keeps_the_doubt() {
    for has_record in [true, false] {
        let (mut cluster, hosts) = start(1).await;
        let before = record(&cluster.ros[0]);
        hosts[0].set_clock_off_by(YEAR);
        write(&cluster, "b").await;
        eventually("the RW shares its doubt", async || (record(&cluster.ros[0]) != before).then_some(()))
            .await;
        cluster.all_persisted().await;
        cluster.rw.kill();
        hosts[1].set_clock_off_by(YEAR);
        let ro = &cluster.ros[0];
        if !has_record {
            std::fs::remove_file(ro.data_dir().join("clock")).unwrap();
        }
        promote(ro).await;
        assert_eq!(state(ro, "a").await, (0, true));
        hosts[1].set_clock_off_by(0);
        assert_eq!(state(ro, "a").await, (0, !has_record));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t5_entries_that_were_dated_too_early_expire_at_their_true_age() {
    let (mut cluster, hosts) = start(1).await;
    hosts[0].set_clock_off_by(-YEAR);
    write(&cluster, "b").await;
    hosts[0].set_clock_off_by(0);
    assert_eq!(state(&cluster.rw, "b").await, (0, false));

    let ro = &cluster.ros[0];
    eventually("the RO knows of the wrong times", async || record(ro).contains("by_ms").then_some(())).await;
    cluster.all_persisted().await;
    cluster.rw.kill();
    promote(ro).await;
    assert_eq!(state(ro, "b").await, (0, false));
    set(&ro.unrecorded_client().await, policy("").with_max_age(Duration::from_millis(1))).await;
    until(ro, "they expire", |status| status.removed_entries == 4).await;
}
