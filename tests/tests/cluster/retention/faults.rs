//! Retention through failovers and restores, and with full, slow or wrongly set nodes.

use headwater_client::Promotion;
use headwater_protocol::status::ProblemKind::RetentionClock;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::flags::FREQUENT_RETENTION;
use headwater_tests::kit::{ClusterExt, NodeExt, cli, committed, shard as name};

use super::*;
use crate::fixtures::history::{HungFile, SHARDS, TINY, assert_serves, corrupt_first_file, data, fill};

#[tokio::test(flavor = "multi_thread")]
async fn t1_policies_survive_a_failover_and_a_restore_which_can_pause_them() {
    let archive = tempfile::tempdir().unwrap();
    let place = archive.path().to_str().unwrap();
    let flags = [
        TINY[0],
        FREQUENT_RETENTION,
        ("archive", place),
        ("archive-every", "10ms"),
        ("checkpoint-bytes", "200KiB"),
    ];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let first = cluster.unrecorded_client().await;
    set(&first, policy("").with_max_entries(150)).await;
    fill(&cluster, 0..150).await;
    cluster.all_persisted().await;
    assert_serves(&cluster.ros[0], 0..150).await;
    cluster.rw.kill();
    first.promote(&Promotion::default()).await.unwrap();
    let commit =
        SHARDS.iter().fold(Commit::new(), |commit, shard| commit.append(&name(shard), data(shard, 150)));
    let lsn = committed(&cluster.unrecorded_client().await, commit).await;
    let rw = &cluster.ros[0];
    pass(rw).await;
    assert_serves(rw, 1..151).await;
    rw.until_archived(lsn).await;

    let mut restored = Node::rw(cluster.dir.path(), "restored");
    let to = restored.data_dir();
    let (code, output) =
        cli(&["restore", place, "--to", to.to_str().unwrap(), "--lsn", &lsn.to_string()]).json().await;
    assert_eq!(code, 0, "{output}");
    restored.set("retention-every", "off").start().await;
    until(&restored, "it has the policy", |status| status.policies == 1 && status.paused).await;
    // Longer than a first pass would wait.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_serves(&restored, 0..151).await;
    restored.kill();
    restored.set(FREQUENT_RETENTION.0, FREQUENT_RETENTION.1).start().await;
    pass(&restored).await;
    assert_serves(&restored, 1..151).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_ends_a_full_memory_quota() {
    let flags = [TINY[0], FREQUENT_RETENTION, ("evict-above", "off"), ("commit", "applied:1")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("s");
    for bytes in [16_000, 1000, 0] {
        let error = loop {
            if let Err(error) = client.append(&shard, vec![0; bytes].into()).await {
                break error;
            }
        };
        assert!(error.is_memory_quota(), "{error}");
    }
    set(&client, policy("s").with_max_bytes(50_000)).await;
    pass(&cluster.rw).await;
    fill(&cluster, 0..20).await;
    assert_serves(&cluster.ros[0], 0..20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn truncates_that_cannot_commit_are_reported_and_resume() {
    let flags = [FREQUENT_RETENTION, ("commit", "flushed:1"), ("commit-when-short", "refuse")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    fill(&cluster, 0..10).await;
    let local = cluster.unrecorded_client().await.with_commit(headwater_client::CommitMode::Local);
    cluster.ros[0].kill();
    set(&local, policy("").with_max_entries(3)).await;
    let status = until(&cluster.rw, "it reports an error", |status| status.error.is_some()).await;
    assert!(status.running_ms > 0 && status.error.unwrap().contains("cannot commit"));
    cluster.ros[0].start().await;
    let status = pass(&cluster.rw).await;
    assert_eq!((status.removed_entries, status.error), (28, None));
    assert_serves(&cluster.ros[0], 7..10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_that_conflicts_with_a_repeated_policy_runs_again() {
    let flags = [("retention-every", "1h"), ("commit", "flushed:2"), ("commit-when-short", "refuse")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp", "tcp"]).await;
    fill(&cluster, 0..10).await;
    let client = cluster.unrecorded_client().await.with_commit(headwater_client::CommitMode::Flushed(1));
    cluster.ros[1].kill();
    cluster.rw.until("the RO is detached", |status| status.replicas.len() == 1).await;
    set(&client, policy("").with_max_entries(3)).await;
    until(&cluster.rw, "the truncates wait for an RO", |status| status.error.is_some()).await;
    assert_eq!(client.set_retention(&policy("").with_max_entries(3)).await, Ok(false));
    cluster.ros[1].start().await;
    until(&cluster.rw, "it removes the entries", |status| status.removed_entries == 28).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t5_a_clock_that_is_set_ahead_expires_nothing_early() {
    const DAY: i64 = 86_400;
    let mut cluster = Cluster::start(&[FREQUENT_RETENTION], &[]).await;
    fill(&cluster, 0..10).await;
    set(&cluster.unrecorded_client().await, policy("").with_max_age(Duration::from_secs(3600))).await;
    cluster.rw.kill();
    let host = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    host.set_clock_off_by(2 * DAY);
    cluster.rw.start().await;
    let is_suspect =
        async || cluster.rw.status().await.problems().iter().any(|found| found.kind == RetentionClock);
    for days in [2, 0, 400, 0] {
        host.set_clock_off_by(days * DAY);
        let status = pass(&cluster.rw).await;
        assert_eq!((status.removed_entries, (status.clock_lag_ms as i64 / 1000 + DAY / 2) / DAY), (0, days));
        assert_eq!(is_suspect().await, days > 0);
    }
    set(&cluster.unrecorded_client().await, policy("a").with_max_age(Duration::from_millis(1))).await;
    until(&cluster.rw, "entries expire", |status| status.removed_entries == 9).await;

    for prefix in ["", "a"] {
        set(&cluster.unrecorded_client().await, policy(prefix).with_max_entries(99)).await;
    }
    host.set_clock_off_by(2 * DAY);
    pass(&cluster.rw).await;
    assert!(!is_suspect().await, "no policy depends on the time");
}

#[tokio::test(flavor = "multi_thread")]
async fn t5_a_waiting_pass_is_abandoned_when_the_clock_is_set_back() {
    let mut cluster = Cluster::start_of_equals(&[FREQUENT_RETENTION], &["tcp"]).await;
    fill(&cluster, 0..10).await;
    cluster.rw.kill();
    let host = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    // This passes for downtime, so the entries expire by the wall clock, but not by running time.
    host.set_clock_off_by(600);
    cluster.rw.set("commit", "flushed:1").set("commit-when-short", "refuse").start().await;
    cluster.all_persisted().await;
    cluster.ros[0].kill();
    cluster.rw.until("the RO is detached", |status| status.replicas.is_empty()).await;
    let local = cluster.unrecorded_client().await.with_commit(headwater_client::CommitMode::Local);
    set(&local, policy("").with_max_age(Duration::from_secs(500))).await;
    until(&cluster.rw, "the truncates wait for an RO", |status| status.error.is_some()).await;
    host.set_clock_off_by(-86_400);
    let status = pass(&cluster.rw).await;
    assert_eq!((status.removed_entries, status.error), (0, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn t3_a_pass_that_hangs_on_a_file_delays_no_write_and_obeys_a_new_policy() {
    let mut cluster = Cluster::start(&[FREQUENT_RETENTION, ("evict-above", "1MiB")], &[]).await;
    fill(&cluster, 0..300).await;
    cluster.rw.until("it evicts", |report| report.history.as_ref().unwrap().entries > 0).await;
    let hung = HungFile::restart_with(&mut cluster).await;

    let client = cluster.unrecorded_client().await;
    set(&client, policy("").with_max_entries(290).with_max_age(Duration::from_secs(3600))).await;
    until(&cluster.rw, "the pass hangs", |status| status.running_ms > 100).await;
    fill(&cluster, 300..302).await;
    set(&client, policy("").with_max_entries(300)).await;
    let _writer = hung.release();
    pass(&cluster.rw).await;
    assert_serves(&cluster.rw, 2..302).await;

    corrupt_first_file(&cluster.rw);
    set(&client, policy("a").with_max_age(Duration::from_millis(1))).await;
    set(&client, policy("b").with_max_entries(280)).await;
    assert!(pass(&cluster.rw).await.error.unwrap().contains("checksum"));
    assert_eq!([lowest(&client, "a").await, lowest(&client, "b").await], [2, 22]);
    // This flips the bit back.
    corrupt_first_file(&cluster.rw);
    assert_eq!((pass(&cluster.rw).await.error, lowest(&client, "a").await), (None, 301));
}
