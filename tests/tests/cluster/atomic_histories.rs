//! Atomic commits, deletion, multi-shard reads, prefix watches, feeds, views and idempotent appends under faults.
//!
//! The tests run the atomic workload and check its history. Each also waits until the workload has exercised what the
//! test is about.

use std::time::Duration;

use headwater_client::Promotion;
use headwater_embedded::{Choice, Replica};
use headwater_harness::application::{Applications, until_local};
use headwater_harness::history::atomic::Counts;
use headwater_harness::load::atomic::audit;
use headwater_tests::cluster::{Cluster, PATIENCE, eventually, lease_reads};
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::flags::STATE_ONLY;
use headwater_tests::load::Load;
use headwater_tests::promotion::promote;
use headwater_tests::proxy::{Block, Mode, Proxy};

use crate::fixtures::embedded::over;
use crate::fixtures::read_leases::add_holder;

const PACE: Duration = Duration::from_millis(10);

async fn start_load(cluster: &Cluster, seed: u64) -> Load {
    let mut load = cluster.load(1);
    load.pace(PACE);
    load.atomic_clients(&cluster.nodes().collect::<Vec<_>>(), seed).await;
    load.view_reader(&cluster.nodes().collect::<Vec<_>>(), seed, |_| None).await;
    load
}

fn counts(cluster: &Cluster) -> Counts {
    cluster.history().atomic_counts()
}

async fn until(cluster: &Cluster, what: &str, condition: impl Fn(&Counts) -> bool) {
    eventually(what, async || {
        tokio::time::sleep(PACE).await;
        condition(&counts(cluster)).then_some(())
    })
    .await;
}

async fn commits(cluster: &Cluster, more: u64) {
    let wanted = counts(cluster).committed + more;
    until(cluster, "the writers commit", |counts| counts.committed >= wanted).await;
}

/// Lets the workload cover every operation, stops it, and checks the history with each node's final state.
async fn finish(cluster: &Cluster, load: Load) -> Counts {
    until(cluster, "the workload has covered every operation", |counts| {
        let writes = [
            counts.deletions,
            counts.recreations,
            counts.conflicts,
            counts.rejected,
            counts.idempotent_appends,
        ];
        let reads = [
            counts.multi_shard_reads,
            counts.single_shard_reads,
            counts.watched_entries,
            counts.entries_with_meta,
            counts.feed_changes,
            counts.view_reads,
        ];
        writes.iter().all(|count| *count >= 5)
            && reads.iter().all(|count| *count >= 50)
            && counts.watch_resumptions > 0
            && counts.feed_resumptions > 0
    })
    .await;
    load.stop().await;
    for node in cluster.nodes() {
        audit(node).await.unwrap();
        node.state().await;
    }
    cluster.history().assert_linearizable();
    let counts = counts(cluster);
    assert_eq!(counts.unsettled, 0, "{counts:?}");
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_stay_atomic_through_crashes_checkpoints_and_rebuilds() {
    let flags = [("checkpoint-bytes", "64KiB"), ("log-keep-bytes", "64KiB")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    let mut load = start_load(&cluster, 1).await;
    // This writer moves the log on quickly.
    load.writer(&cluster.rw, 4000).await;
    for round in 0..3 {
        commits(&cluster, 20).await;
        cluster.ros[round % 2].kill();
        // Commits in flight get an unknown outcome.
        cluster.rw.pause();
        tokio::time::sleep(4 * PACE).await;
        cluster.rw.restart().await;
        cluster.ros[round % 2].start().await;
        cluster.all_attached().await;
    }
    cluster.ros[1].kill();
    std::fs::remove_dir_all(cluster.ros[1].data_dir()).unwrap();
    let first_segment = cluster.rw.data_dir().join(format!("{:020}.wal", 0));
    eventually("the RW deletes its first segment", async || (!first_segment.exists()).then_some(())).await;
    cluster.ros[1].start().await;
    cluster.ros[1].logged("rebuilt from a checkpoint").await;
    cluster.all_attached().await;
    commits(&cluster, 20).await;
    let counts = finish(&cluster, load).await;
    assert!(counts.settled > 0, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_of_unknown_outcome_stay_atomic_through_a_failover() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "flushed 2")], &["shm", "tcp"]).await;
    let load = start_load(&cluster, 2).await;
    commits(&cluster, 30).await;
    // The next commits reach one RO, but are not acknowledged.
    cluster.ros[1].pause();
    cluster.rw.until("a commit waits", |status| status.positions.flushed > status.positions.visible).await;
    tokio::time::sleep(4 * PACE).await;
    cluster.rw.kill();
    cluster.ros[1].resume();
    let next = promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    cluster.rw.start().await;
    cluster.settled(next.epoch).await;
    commits(&cluster, 30).await;
    let counts = finish(&cluster, load).await;
    assert!(counts.settled > 0, "{counts:?}");
}

/// The RO's timestamps are current while its log is held back, so only they keep it from showing a part of a commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_ro_shows_no_part_of_a_commit() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[("lease", "30s"), ("page-entries", "4")]).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    // The first of the link's two connections carries the log.
    let log = proxy.accepted() - 2;
    let mut load = start_load(&cluster, 3).await;
    for seed in 0..4 {
        load.atomic_shard_reader(&[&cluster.ros[0]], seed);
    }
    eventually("reads are served at the shard and page levels", async || {
        proxy.set(Mode::HeldFromUpstream(log));
        commits(&cluster, 5).await;
        proxy.set(Mode::Open);
        commits(&cluster, 5).await;
        let counts = counts(&cluster);
        (counts.committed >= 100 && counts.shard_level_reads >= 10 && counts.page_level_reads >= 5)
            .then_some(())
    })
    .await;
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_lease_holders_show_no_part_of_a_commit() {
    // A busy machine would get holders of shorter leases suspended.
    let mut cluster = Cluster::start(&[("lease", "30s"), ("read-lease-duration", "2s")], &[]).await;
    for name in ["first", "second"] {
        let holder = cluster.ro(name, cluster.rw.address(), "tcp");
        add_holder(&mut cluster, holder).await;
    }
    let load = start_load(&cluster, 4).await;
    for holder in &cluster.ros {
        holder.until("it serves reads under its lease", |status| lease_reads(status) >= 50).await;
    }
    // Commits continue once the lease has expired. The holder must notice that when it resumes.
    cluster.ros[0].pause();
    commits(&cluster, 10).await;
    cluster.ros[0].resume();
    finish(&cluster, load).await;
}

/// M3, M4. The applications also read a plain shard, so both checkers see their reads.
#[tokio::test(flavor = "multi_thread")]
async fn embedded_replicas_are_never_stale_when_killed_frozen_or_failed_over() {
    // A busy machine would get holders of shorter leases suspended.
    let flags = [
        ("commit", "flushed 1"),
        ("lease", "2s"),
        ("read-lease-duration", "2s"),
        ("embedded-read-leases", "on"),
    ];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    let proxy = Proxy::start(cluster.rw.address()).await;
    let mut load = start_load(&cluster, 6).await;
    load.writer_of(&cluster.nodes().collect::<Vec<_>>(), 300).await;
    load.pace(2 * PACE);
    let addresses = [proxy.address(), cluster.ros[0].address()];
    let mut applications = Applications::start(&cluster.rw, &addresses, &mut load).await.unwrap();
    for round in 0..4 {
        let [_, fetcher, holder] = &applications.processes;
        let holds = async || until_local(holder, &load).await.unwrap().holds_lease.then_some(());
        eventually("the application holds a read lease", holds).await;
        // This replica falls behind while its epoch lease is valid.
        proxy.block(fetcher.pid(), Block::HeldFromUpstream);
        load.writes(20).await;
        proxy.set(Mode::Open);
        applications.recover(&load).await.unwrap();

        applications.disturb().await;
        if round == 3 {
            cluster.rw.kill();
            let next = promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
            cluster.rw.start().await;
            cluster.settled(next.epoch).await;
        }
        load.writes(20).await;
        applications.recover(&load).await.unwrap();
    }
    assert!(applications.local_reads.values().all(|reads| *reads >= 200), "{:?}", applications.local_reads);
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_the_memory_quota_refuses_writes_nothing() {
    let cluster =
        Cluster::start_of_equals(&[("memory-quota", "256KiB"), ("evict-above", "off")], &["shm"]).await;
    let mut load = start_load(&cluster, 5).await;
    load.quota_filler(&[&cluster.rw], 5).await;
    until(&cluster, "the quota refuses commits", |counts| counts.over_quota >= 10).await;
    commits(&cluster, 20).await;
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_stay_atomic_while_most_entries_are_evicted() {
    let flags = [("memory-quota", "128KiB"), ("checkpoint-bytes", "64KiB")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    cluster.history().expect_eviction();
    let mut load = start_load(&cluster, 6).await;
    load.writer(&cluster.rw, 4000).await;
    load.reader(&cluster.ros[1]).await;
    for _ in 0..2 {
        load.work(100, 30).await;
        cluster.crash_rw().await;
    }
    finish(&cluster, load).await;
    for node in cluster.nodes() {
        assert!(node.history_status().await.read_bytes > 0, "{}", node.name());
    }
}

/// V2 to V5. Without the WAL, each truncate hides changes from a view that is behind.
#[tokio::test(flavor = "multi_thread")]
async fn views_with_local_barriers_are_never_stale_through_a_restart_and_a_failover() {
    let flags = [
        ("commit", "flushed 1"),
        ("read-lease-duration", "2s"),
        ("lease", "2s"),
        ("embedded-read-leases", "on"),
        STATE_ONLY,
    ];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    let mut load = start_load(&cluster, 7).await;
    load.pace(PACE / 4);
    for (seed, transport) in [(1, Choice::Shm), (2, Choice::Tcp)] {
        let mut keep = over(transport);
        keep.read_lease = true;
        let replica = Replica::open(cluster.rw.options(), keep).await.unwrap();
        load.view_reader(&cluster.nodes().collect::<Vec<_>>(), seed, move |prefix| {
            replica.local_barrier(prefix)
        })
        .await;
    }
    commits(&cluster, 100).await;
    cluster.crash_rw().await;
    commits(&cluster, 100).await;
    cluster.rw.kill();
    let next = promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    cluster.rw.start().await;
    cluster.settled(next.epoch).await;
    commits(&cluster, 100).await;
    finish(&cluster, load).await;
}
