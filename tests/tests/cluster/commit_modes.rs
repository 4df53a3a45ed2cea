//! A write commits once the RW has flushed it and enough ROs have confirmed it for its commit mode. Until
//! then it is invisible (W8).

use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_client::{Cas, ClientError};
use headwater_protocol::status::{NodeStatus, Positions};
use headwater_protocol::{CommitMode, Consistency, Error, ErrorKind, Lsn};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::history::Client;
use headwater_tests::kit::{NodeExt, head_seqno, seqno, shard};

/// The deadline of a write that must time out with an unknown outcome.
const SHORT: Duration = Duration::from_millis(400);
/// After a missed doorbell, progress resumes only at the next heartbeat, a quarter of this lease later.
const LONG_LEASE: (&str, &str) = ("lease", "60s");
/// Shorter than that heartbeat interval, so that a missed doorbell fails the test, but ample for a write.
const PROMPT: Duration = Duration::from_secs(12);

async fn write(client: &Client, name: &str, n: u64) -> Result<Lsn, ClientError> {
    let data = Bytes::from(format!("{name}/{n}"));
    match client.compare_and_set(&shard(name), n.checked_sub(1).map(seqno), data).await? {
        Cas::Committed(at, lsn) => {
            assert_eq!(at, seqno(n));
            Ok(lsn)
        }
        mismatch => panic!("nobody else writes {name}: {mismatch:?}"),
    }
}

/// Asserts that the write's outcome is unknown, and that the error contains `what`. On a busy machine, the
/// client may time out before that error arrives.
async fn unknown(client: &Client, name: &str, n: u64, what: &str) {
    let error = write(client, name, n).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
    match &error {
        ClientError::Refused(Error::Unknown(why)) => assert!(why.contains(what), "{why}"),
        other => assert!(matches!(other, ClientError::Timeout { .. }), "{other}"),
    }
}

async fn until_head(node: &Node, name: &str, n: u64) {
    let what = format!("{} shows {name} {n}", node.address());
    let look = || async { (head_seqno(node, name, Consistency::Eventual).await == Some(n)).then_some(()) };
    eventually(&what, look).await;
}

async fn a_write_is_answered_when_an_ro_has_it(transport: &str) {
    let cluster = Cluster::start(&[LONG_LEASE, ("commit", "received 1")], &[transport]).await;
    let client = cluster.rw.client(PROMPT).await;
    assert_eq!(cluster.rw.status().await.commit, Some(CommitMode::Received(1)));
    for n in 0..30 {
        let lsn = write(&client, "a", n).await.unwrap();
        let received = cluster.ros[0].status().await.positions.received;
        assert!(received >= Some(lsn), "answered at {lsn}, the RO has {received:?}");
        assert_eq!(head_seqno(&cluster.rw, "a", Consistency::Strong).await, Some(n));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn received_1_over_shm() {
    a_write_is_answered_when_an_ro_has_it("shm").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn received_1_over_tcp() {
    a_write_is_answered_when_an_ro_has_it("tcp").await;
}

async fn an_ro_shows_a_write_as_soon_as_it_is_answered(transport: &str) {
    let cluster = Cluster::start(&[LONG_LEASE], &[transport]).await;
    let client = cluster.rw.client(PROMPT).await.with_commit(CommitMode::Applied(1));
    let ro = cluster.ros[0].connect().await;
    let shard = shard("a");
    for n in 0..100 {
        write(&client, "a", n).await.unwrap();
        let seen = ro.head(&shard, Consistency::Eventual, PATIENCE).await.unwrap();
        assert_eq!(seen.entry.map(|entry| entry.seqno), Some(seqno(n)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn applied_1_over_shm() {
    an_ro_shows_a_write_as_soon_as_it_is_answered("shm").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn applied_1_over_tcp() {
    an_ro_shows_a_write_as_soon_as_it_is_answered("tcp").await;
}

/// While one of two required ROs is paused, no node serves the write. Once it resumes, all do.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_a_paused_ro_is_invisible() {
    let cluster = Cluster::start(&[LONG_LEASE, ("commit", "received 2")], &["shm", "shm"]).await;
    let client = cluster.rw.client(SHORT).await;
    let long = cluster.rw.client(PATIENCE).await;
    write(&long, "a", 0).await.unwrap();
    until_head(&cluster.ros[1], "a", 0).await;
    cluster.ros[0].pause();
    unknown(&client, "a", 1, "2 ROs").await;
    // A write with a weaker commit mode queues behind it, and so does a mismatch that depends on either (W4).
    unknown(&client.with_commit(CommitMode::Local), "a", 2, "flushed").await;
    let rw = cluster.rw.connect().await;
    let resting = rw.compare_and_set(&shard("a"), Some(seqno(0)), Bytes::new(), SHORT).await.unwrap_err();
    let is_no_answer = |error: &ClientError| {
        matches!(error, ClientError::Refused(Error::Overloaded(_)) | ClientError::Timeout { .. })
    };
    assert!(is_no_answer(&resting), "{resting}");
    let waits_for_ros_alone = |status: &NodeStatus| {
        let Positions { appended, flushed, visible, .. } = status.positions;
        flushed == appended && visible < flushed
    };
    let positions =
        cluster.rw.until("all is flushed, and not all visible", waits_for_ros_alone).await.positions;
    for node in [&cluster.rw, &cluster.ros[1]] {
        for consistency in [Consistency::Strong, Consistency::Eventual] {
            assert_eq!(head_seqno(node, "a", consistency).await, Some(0), "{}", node.address());
        }
    }
    let has_all = |status: &NodeStatus| status.positions.received == positions.appended;
    let theirs = cluster.ros[1].until("it has received all", has_all).await.positions;
    assert_eq!(theirs.applied, positions.visible);

    cluster.ros[0].resume();
    for node in cluster.nodes() {
        until_head(node, "a", 2).await;
    }
    write(&long, "a", 3).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_writes_commit_when_an_ro_returns() {
    let mut cluster = Cluster::start(&[("commit", "received 1")], &["tcp"]).await;
    let client = cluster.rw.client(SHORT).await;
    let long = cluster.rw.client(PATIENCE).await;
    write(&long, "a", 0).await.unwrap();
    for round in 0..3 {
        cluster.ros[0].kill();
        cluster.rw.until("the RO is gone", |status| status.replicas.is_empty()).await;
        unknown(&client, "a", 2 * round + 1, "one RO").await;
        assert_eq!(head_seqno(&cluster.rw, "a", Consistency::Eventual).await, Some(2 * round));
        // This write is still waiting when the RO returns.
        let waiting = tokio::spawn({
            let long = long.clone();
            async move { write(&long, "a", 2 * round + 2).await }
        });
        cluster
            .rw
            .until("it is in the log", |status| status.positions.appended > status.positions.visible)
            .await;
        cluster.ros[0].start().await;
        waiting.await.unwrap().unwrap();
        assert_eq!(head_seqno(&cluster.rw, "a", Consistency::Eventual).await, Some(2 * round + 2));
        until_head(&cluster.ros[0], "a", 2 * round + 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_can_be_configured_to_reject_writes_with_too_few_ros() {
    let flags = [("commit", "received 1"), ("commit-when-short", "refuse")];
    let mut cluster = Cluster::start(&flags, &[]).await;
    let client = cluster.rw.client(PATIENCE).await;
    let before = cluster.rw.status().await.positions.appended;
    let refused = ClientError::Refused(Error::TooFewReplicas { attached: 0, needed: 1 });
    let began = Instant::now();
    assert_eq!(write(&client, "a", 0).await.unwrap_err(), refused);
    assert!(began.elapsed() < PATIENCE / 2, "at once");
    assert_eq!(client.truncate(&shard("a"), seqno(0)).await.unwrap_err(), refused);
    assert_eq!(cluster.rw.status().await.positions.appended, before, "nothing is in the log");
    write(&client.with_commit(CommitMode::Local), "a", 0).await.unwrap();
    cluster.add_ro("shm").await;
    write(&client, "a", 1).await.unwrap();
    let refused = ClientError::Refused(Error::TooFewReplicas { attached: 1, needed: 3 });
    assert_eq!(write(&client.with_commit(CommitMode::Applied(3)), "a", 2).await.unwrap_err(), refused);
    cluster.ros[0].kill();
    cluster.rw.until("the RO is gone", |status| status.replicas.is_empty()).await;
    assert!(matches!(write(&client, "a", 2).await, Err(ClientError::Refused(Error::TooFewReplicas { .. }))));
}

/// A write whose commit mode cannot be met blocks later writes, but only until its deadline.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_more_than_the_default_falls_back_at_its_deadline() {
    let mut cluster = Cluster::start(&[], &[]).await;
    // This RO has no data directory, so it cannot satisfy `flushed 1`.
    let rw = cluster.rw.address().to_owned();
    let mut ro = cluster.ro("ro", &rw, "shm");
    ro.set("data-dir", "none").start().await;
    ro.attached().await;
    cluster.ros.push(ro);
    let (client, long) = (cluster.rw.client(SHORT).await, cluster.rw.client(PATIENCE).await);
    let before = cluster.rw.status().await.positions.appended;
    let began = Instant::now();
    let strong = tokio::spawn({
        let client = client.with_commit(CommitMode::Flushed(1));
        async move { unknown(&client, "strong", 0, "on the RW and on one RO").await }
    });
    cluster.rw.until("it is in the log", |s| s.positions.appended > before).await;
    write(&long, "weak", 0).await.unwrap();
    // The deadline that the node receives is slightly shorter than the client's.
    assert!(began.elapsed() >= SHORT * 3 / 4, "it waited for the other");
    strong.await.unwrap();
    assert_eq!(head_seqno(&cluster.rw, "strong", Consistency::Strong).await, Some(0));
    assert_eq!(head_seqno(&cluster.ros[0], "strong", Consistency::Strong).await, Some(0));
    // The fallback also happens if the client has disconnected.
    let before = cluster.rw.status().await.positions.appended;
    let gone = cluster.rw.client(SHORT).await.with_commit(CommitMode::Received(2));
    let write = tokio::spawn(async move { gone.compare_and_set(&shard("gone"), None, Bytes::new()).await });
    cluster.rw.until("it is in the log", |s| s.positions.appended > before).await;
    write.abort();
    until_head(&cluster.rw, "gone", 0).await;
}

/// Under load, with ROs that are paused in turn, no node serves more than both ROs have received.
#[tokio::test(flavor = "multi_thread")]
async fn no_node_serves_a_write_before_its_commit_quorum_has_it() {
    let cluster = Cluster::start(&[("commit", "received 2")], &["shm", "tcp"]).await;
    let mut load = cluster.load(3);
    for _ in 0..3 {
        load.writer(&cluster.rw, 300).await;
    }
    for node in cluster.nodes() {
        load.reader(node).await;
    }
    let (rw, mut ros) = (cluster.rw.connect().await, Vec::new());
    for ro in &cluster.ros {
        ros.push(ro.connect().await);
    }
    for round in 0..6 {
        let paused = round % 2;
        for _ in 0..20 {
            // Sample the RW first: the ROs must already have received whatever is visible there.
            let visible = rw.status(PATIENCE).await.unwrap().positions.visible;
            for ro in &ros {
                let received = ro.status(PATIENCE).await.unwrap().positions.received;
                assert!(received >= visible, "visible at {visible:?}, an RO has {received:?}");
            }
        }
        cluster.ros[paused].pause();
        cluster.rw.until("writes wait", |s| s.positions.flushed > s.positions.visible).await;
        // The running RO applies nothing past the commit LSN, although it has received more.
        let applied = ros[1 - paused].status(PATIENCE).await.unwrap().positions.applied;
        cluster.rw.until("it shows what the other shows", |s| s.positions.visible >= applied).await;
        cluster.ros[paused].resume();
        load.work(21, 10).await;
    }
    let counts = load.stop().await.assert_linearizable();
    assert!(counts.committed > 120 && counts.strong_reads > 50, "{counts:?}");
}

/// Uncommitted writes do not block a shutdown, and are still in the log after the restart.
#[tokio::test(flavor = "multi_thread")]
async fn an_rw_stops_though_writes_wait_for_ros() {
    let mut cluster = Cluster::start(&[("commit", "received 2")], &["shm", "tcp"]).await;
    cluster.ros[1].kill();
    let client = cluster.rw.client(SHORT).await;
    unknown(&client, "a", 0, "2 ROs").await;
    cluster.rw.shut_down().await;
    let log = cluster.rw.log();
    assert!(log.contains("uncommitted writes still wait for ROs"));
    assert!(!log.contains("RO did not catch up"), "it waited for what the RO may not apply");
    cluster.rw.start().await;
    // The write stays invisible until both ROs have it.
    let unseen = cluster.rw.connect().await.head(&shard("a"), Consistency::Eventual, PATIENCE).await;
    assert!(matches!(unseen, Err(ClientError::Refused(Error::ReplicaBehind { .. }))), "{unseen:?}");
    cluster.ros[1].start().await;
    let shown = || async {
        let read = cluster.rw.connect().await.head(&shard("a"), Consistency::Eventual, PATIENCE).await;
        read.ok()?.entry
    };
    eventually("it is shown once both have it", shown).await;
}

/// `flushed 1`: the RO flushes the write in parallel with the RW.
#[tokio::test(flavor = "multi_thread")]
async fn flushed_is_acknowledged_once_an_ro_has_the_write_on_disk() {
    for transport in ["shm", "tcp"] {
        let cluster = Cluster::start(&[LONG_LEASE, ("commit", "flushed 1")], &[transport]).await;
        let client = cluster.rw.client(PATIENCE).await;
        for n in 0..20 {
            let lsn = write(&client, "a", n).await.unwrap();
            let status = cluster.rw.status().await;
            assert!(status.replicas[0].persisted >= lsn, "{status:?}");
        }
    }
}

/// An RO defers a report that no commit awaits and that follows another one closely, but not until its heartbeat.
#[tokio::test(flavor = "multi_thread")]
async fn progress_that_no_commit_awaits_reaches_the_rw_promptly() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    rw.set(LONG_LEASE.0, LONG_LEASE.1).set("fsync", "off").start().await;
    // Without a log, no flush wakes it.
    let mut ro = Node::ro(dir.path(), "ro", rw.address(), "tcp");
    ro.set("data-dir", "none").start().await;
    ro.attached().await;
    let client = rw.client(PATIENCE).await;
    let names = ["a", "b", "c"];
    for round in 0..100 {
        // Concurrent writes commit in batches that follow each other closely.
        let writes = names.map(|name| write(&client, name, round));
        let lsn = futures_util::future::try_join_all(writes).await.unwrap().into_iter().max().unwrap();
        let reported = rw.until("the RO's report", |status| status.replicas[0].applied >= lsn);
        tokio::time::timeout(PROMPT, reported).await.expect("the report does not wait for a heartbeat");
    }
}
