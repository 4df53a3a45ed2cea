//! O5 and O6: recent positions are served from the WAL.

use std::os::unix::fs::FileExt;

use headwater_client::{CommitMode, Lsn, Promotion};
use headwater_tests::cluster::eventually;
use headwater_tests::kit::flags::{API, HTTP, STATE_ONLY};
use headwater_tests::kit::{ClusterExt, NodeExt, committed, seqno, shard as name};

use super::*;
use crate::fixtures::feed::{next, read, take};
use crate::fixtures::history::{data, fill};

const SHORT_WAL: (&str, &str) = ("checkpoint-bytes", "256KiB");

/// Creates, truncates and deletes a shard for each number. Returns the changes, and the last LSN.
async fn churn(client: &Client, numbers: std::ops::Range<u64>) -> (Vec<String>, Lsn) {
    let (mut changes, mut lsn) = (Vec::new(), Lsn::ZERO);
    for number in numbers {
        let shard = name(&format!("locks/{number}"));
        let commit =
            Commit::new().append(&shard, "a").append(&name("other"), data("a", number)).append(&shard, "b");
        committed(client, commit).await;
        client.truncate(&shard, seqno(1)).await.unwrap();
        lsn = committed(client, Commit::new().delete(&shard)).await;
        changes.extend(
            ["append 0 a", "append 1 b", "truncate 0 ", "delete 1 "].map(|what| format!("{shard} {what}")),
        );
    }
    (changes, lsn)
}

fn texts(changes: &[(FeedChange, FeedPosition)]) -> Vec<String> {
    let text =
        |c: &FeedChange| format!("{} {} {} {}", c.shard, c.kind.name(), c.seqno, c.data.escape_ascii());
    changes.iter().map(|(change, _)| text(change)).collect()
}

async fn assert_gap(client: &Client, start: FeedStart) {
    let mut feed = client.feed("locks/", start, Strong);
    loop {
        match next(&mut feed).await {
            Ok(batch) => assert!(!batch.caught_up, "no gap"),
            Err(error) => return assert!(matches!(error, FeedError::Gap(_)), "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn o5_short_lived_shards_reach_live_and_resumed_feeds_on_every_node() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp", "shm"]).await;
    let client = cluster.unrecorded_client().await.with_commit(CommitMode::Flushed(2));
    let mut feeds = Vec::new();
    for node in cluster.nodes() {
        let mut feed = node.reader().await.feed("locks/", Now, Strong);
        feeds.push((next(&mut feed).await.unwrap().position, feed));
    }
    let mut empty = client.feed("locks/", Beginning, Strong);
    let beginning = next(&mut empty).await.unwrap().position;
    // This is more than a ring buffer holds.
    let ((expected, _), mut all) = (churn(&client, 0..150).await, Vec::new());
    for (_, feed) in &mut feeds {
        all = take(feed, expected.len()).await;
        assert_eq!(texts(&all), expected);
    }
    cluster.rw.kill();
    client.promote(&Promotion::default()).await.unwrap();
    let expected = [expected, churn(&client.with_commit(CommitMode::Flushed(1)), 150..151).await.0].concat();
    for node in &cluster.ros {
        let client = node.reader().await;
        assert_eq!(texts(&read(&client, "locks/", After(feeds[0].0.clone())).await), expected);
        assert_eq!(texts(&read(&client, "locks/", After(beginning.clone())).await), expected);
        for index in [0, 1, 300, 599] {
            assert_eq!(
                texts(&read(&client, "locks/", After(all[index].1.clone())).await),
                expected[index + 1..]
            );
        }
        let time = |index: usize| all[index].0.meta.unwrap().time_ms;
        let first = (0..).find(|index| time(*index) == time(400)).unwrap();
        assert_eq!(texts(&read(&client, "locks/", FeedStart::Since(time(400))).await), expected[first..]);
        let inside_a_record = AfterLsn(Lsn::new(all[400].0.lsn().get() - 9));
        assert_eq!(texts(&read(&client, "locks/", inside_a_record).await), expected[400..]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn o5_the_beginning_of_many_shards_is_the_same_from_the_wal_and_the_state() {
    let cluster = Cluster::start(&[("evict-above", "64KiB")], &[]).await;
    let client = cluster.unrecorded_client().await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set(STATE_ONLY.0, STATE_ONLY.1).start().await;
    for (round, part) in (0..5).flat_map(|round| (0..15).map(move |part| (round, part))) {
        let change = |commit: Commit, number: u64| {
            let shard = name(&format!("s/{}", number * 7919 % 1500));
            match (round, number % 4) {
                (2.., 0) => commit.append(&shard, "y").truncate(&shard, seqno(round - 1)),
                (3, 1) | (4, 2) => commit.delete(&shard),
                (4, 1) => commit.recreate(&shard, seqno(9), "z"),
                _ => commit.append(&shard, "x"),
            }
        };
        committed(&client, (part * 100..part * 100 + 100).fold(Commit::new(), change)).await;
    }
    cluster.rw.until("it evicts", |report| report.history.as_ref().unwrap().files > 0).await;
    let all = read(&cluster.rw.reader().await, "s/", Beginning).await;
    assert!(all.len() == 375 * 11 && all == read(&ro.reader().await, "s/", Beginning).await, "{}", all.len());
    assert!(read(&cluster.rw.reader().await, "s/", After(all[10].1.clone())).await == all[11..]);
    assert_eq!(cluster.rw.history_status().await.read_bytes, 0);
}

/// The last entry of each commit is removed, so the first feed lacks it. The WAL still has it.
#[tokio::test(flavor = "multi_thread")]
async fn o1_a_feed_that_resumes_after_a_commit_delivers_no_more_of_it() {
    let cluster = Cluster::start(&API, &[]).await;
    let client = cluster.unrecorded_client().await;
    let [kept, cut] = ["s/kept", "s/cut"].map(name);
    let mut lsns = Vec::new();
    // These fill more than one batch.
    for _ in 0..20 {
        lsns.push(
            committed(&client, Commit::new().append(&kept, vec![b'x'; 15_000]).append(&cut, "x")).await,
        );
    }
    committed(&client, Commit::new().append(&cut, "x").append(&cut, "x").truncate(&cut, seqno(20))).await;
    let mut feed = client.feed("s/", Beginning, Strong);
    let mut batch = next(&mut feed).await.unwrap();
    while batch.changes.is_empty() {
        batch = next(&mut feed).await.unwrap();
    }
    assert_eq!(Vec::from_iter(batch.changes.iter().map(FeedChange::lsn)), lsns[..batch.changes.len()]);
    let first = batch.position_after_commit(&batch.changes[0]);
    let line = cluster.rw.cli("feed s/ --limit 1").expect_json(0).await;
    let mut events = cluster.rw.http().await.stream("/feed?prefix=s/").await;
    let mut id = None;
    while id.as_ref().is_none_or(|id: &FeedPosition| id.lsn() < lsns[0]) {
        let event = events.next().await.unwrap();
        id = event.lines().find_map(|line| line.strip_prefix("id: ")?.parse().ok());
    }

    client.truncate(&cut, seqno(21)).await.unwrap();
    for (position, next) in [(first.clone(), lsns[1]), (batch.position, lsns[batch.changes.len()])] {
        assert_eq!(read(&client, "s/", After(position)).await[0].0.lsn(), next);
    }
    assert_eq!(line["position"], first.to_string());
    assert_eq!(id, Some(first));
}

#[tokio::test(flavor = "multi_thread")]
async fn o5_corrupt_log_is_a_gap_for_earlier_positions_only() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let (first, second) = (churn(&client, 0..1).await.1, churn(&client, 1..40).await.1);
    let (expected, _) = churn(&client, 40..50).await;
    fill(&cluster, 0..cluster.rw.status().await.ring_bytes / 3000).await;
    let segment = cluster.rw.data_dir().join(format!("{:020}.wal", 0));
    std::fs::File::options()
        .write(true)
        .open(segment)
        .unwrap()
        .write_all_at(b"damage", 4096 + first.get() + 200)
        .unwrap();
    assert_gap(&client, AfterLsn(first)).await;
    assert!(cluster.rw.log().contains("cannot read the WAL for a feed"));
    assert_eq!(texts(&read(&client, "locks/", AfterLsn(second)).await), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn o5_an_ro_without_a_disk_serves_its_ring_buffer() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set("data-dir", "none").start().await;
    ro.attached().await;
    let start = AfterLsn(churn(&client, 0..1).await.1);
    let (expected, _) = churn(&client, 1..5).await;
    assert_eq!(texts(&read(&ro.reader().await, "locks/", start.clone()).await), expected);
    fill(&cluster, 0..cluster.rw.status().await.ring_bytes / 3000).await;
    assert_gap(&ro.reader().await, start).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o6_the_position_of_a_quiet_feed_stays_within_the_wal() {
    let cluster = Cluster::start(&[SHORT_WAL, HTTP, ("http-api", "on")], &[]).await;
    let client = cluster.unrecorded_client().await;
    let mut feed = client.feed("locks/", Now, Strong);
    let mut events = cluster.rw.http().await.stream("/feed?prefix=locks/&since=now").await;
    events.event("caught-up").await;
    let old = next(&mut feed).await.unwrap().position;
    eventually("the first segment is deleted", async || {
        fill(&cluster, 0..10).await;
        (!cluster.rw.data_dir().join(format!("{:020}.wal", 0)).exists()).then_some(())
    })
    .await;
    let (end, mut positions) =
        (cluster.rw.status().await.positions.visible.unwrap(), [old.clone(), old.clone()]);
    while end.since(positions[0].lsn()) > 200 << 10 {
        positions[0] = next(&mut feed).await.unwrap().position;
    }
    while end.since(positions[1].lsn()) > 200 << 10 {
        if let Some(id) = events.next().await.unwrap().strip_prefix("id: ") {
            positions[1] = id.trim().parse().unwrap();
        }
    }
    let (expected, _) = churn(&client, 0..1).await;
    for position in positions {
        assert_eq!(texts(&read(&client, "locks/", After(position)).await), expected);
    }
    assert_gap(&client, After(old)).await;
}
