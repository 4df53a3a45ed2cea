//! The feed, rules O1 to O6 of `docs/internals/rules.md`.

mod faults;
mod starts;
mod wal;

use headwater_client::Consistency::{Eventual, Strong};
use headwater_client::FeedStart::{After, AfterLsn, Beginning, Now};
use headwater_client::{
    ChangeKind, Client, ClientError, Commit, Feed, FeedChange, FeedError, FeedPosition, FeedStart,
};
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::flags::STATE_ONLY;
use headwater_tests::kit::{ClusterExt, NodeExt, committed, seqno, shard as name};
use tokio::time::timeout;

use crate::fixtures::feed::{assert_filled, next, read, take};
use crate::fixtures::history::{SHARDS, TINY, entries_below, fill};

/// The error that ends a feed without another change.
async fn failure(feed: &mut Feed) -> ClientError {
    loop {
        match next(feed).await {
            Ok(batch) => assert_eq!(batch.changes, []),
            Err(FeedError::Client(error)) => return error,
            Err(gap) => panic!("{gap}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn o2_every_node_has_the_same_feed_and_accepts_its_positions_across_epochs() {
    let mut cluster = Cluster::start(&TINY, &[]).await;
    fill(&cluster, 0..200).await;
    cluster.rw.restart().await;
    fill(&cluster, 200..400).await;
    let mut resident = cluster.ro("resident", cluster.rw.address(), "tcp");
    resident.set("memory-quota", "off").start().await;
    let all = read(&cluster.rw.reader().await, "", Beginning).await;
    assert_filled(&all, 0..400);
    assert!(cluster.rw.history_status().await.read_bytes > 1 << 20);
    for client in [cluster.rw.reader().await, resident.reader().await] {
        // Within a commit, at its end, and on both sides of the restart.
        for index in [2, 7, 799, 800, 1598, 1599] {
            assert!(read(&client, "", After(all[index].1.clone())).await == all[index + 1..], "{index}");
        }
        let meta = all[800].0.meta.unwrap();
        assert!(read(&client, "", FeedStart::Since(meta.time_ms)).await == all[800..]);
        assert!(read(&client, "", AfterLsn(meta.lsn)).await == all[808..]);
        assert!(read(&client, "c", Beginning).await.iter().eq(all.iter().skip(2).step_by(4)));
        assert!(read(&client, "", Now).await.is_empty() && read(&client, "x", Beginning).await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn o3_a_consumer_may_truncate_what_it_has_processed_and_any_more_is_a_gap() {
    let mut cluster = Cluster::start(&[TINY[0], STATE_ONLY], &[]).await;
    fill(&cluster, 0..300).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("b");
    let position = After(read(&client, "b", Beginning).await.remove(50).1);
    client.truncate(&shard, seqno(51)).await.unwrap();
    let rest = read(&client, "b", position.clone()).await;
    assert_eq!((rest.len(), rest[249].0.kind, rest[249].0.seqno), (250, ChangeKind::Truncate, seqno(50)));

    client.truncate(&shard, seqno(52)).await.unwrap();
    cluster.rw.restart().await;
    let mut feed = client.feed("b", position, Strong);
    for _ in 0..2 {
        let Err(FeedError::Gap(gap)) = next(&mut feed).await else { panic!("the gap is not reported") };
        assert_eq!(gap.shards, [(shard.clone(), seqno(51))]);
    }
    feed.skip_gap();
    assert_eq!(take(&mut feed, 0).await[0].0.seqno, seqno(52));
    // This position precedes the removed entries, but its feed started without them.
    let all = read(&client, "", Beginning).await;
    assert!(read(&client, "", After(all[0].1.clone())).await == all[1..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn o1_the_largest_commits_stay_whole_and_a_gap_in_all_their_shards_is_counted() {
    let flags = [
        STATE_ONLY,
        ("entry-bytes-max", "4MiB"),
        ("ring-bytes", "32MiB"),
        ("segment-bytes", "8MiB"),
        ("evict-above", "1MiB"),
    ];
    let cluster = Cluster::start(&flags, &[]).await;
    let client = cluster.unrecorded_client().await;
    let shards = Vec::from_iter((0..10_000).rev().map(|n| name(&format!("p/{n}"))));
    let mut follower = client.feed("p/", Now, Strong);
    let start = After(next(&mut follower).await.unwrap().position);
    for (count, bytes) in [(10_000, 1), (3, 1 << 20), (10_000, 2)] {
        let commit =
            shards[..count].iter().fold(Commit::new(), |commit, shard| commit.append(shard, vec![1; bytes]));
        committed(&client, commit).await;
    }
    let all = take(&mut follower, 20_003).await;
    assert!(all.iter().map(|(change, _)| &change.shard).eq(shards.iter().chain(&shards[..3]).chain(&shards)));
    cluster.rw.until("it evicts", |report| report.history.as_ref().unwrap().data_bytes > 3 << 20).await;
    assert!(read(&client, "p/", Beginning).await == all);

    committed(&client, shards.iter().fold(Commit::new(), Commit::delete)).await;
    assert!(take(&mut follower, 10_000).await.iter().all(|(change, _)| change.kind == ChangeKind::Delete));
    let Err(FeedError::Gap(gap)) = next(&mut client.feed("p/", start, Strong)).await else {
        panic!("no gap")
    };
    assert_eq!((gap.shard_count, gap.shards.len()), (10_000, 100));
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_from_before_the_upgrade_come_first_by_name() {
    let cluster =
        Cluster::start_from_old_log(&[("evict-above", "64KiB")], &["tcp"], 1, entries_below(100)).await;
    let client = cluster.ros[0].reader().await;
    let old = read(&client, "", Beginning).await;
    let keys = old.iter().map(|(change, _)| (change.shard.as_str(), change.seqno.get(), change.meta));
    assert!(keys.eq(SHARDS.into_iter().flat_map(|shard| (0..100).map(move |seqno| (shard, seqno, None)))));

    fill(&cluster, 100..110).await;
    cluster.rw.until("it evicts", |report| report.history.as_ref().unwrap().entries > 300).await;
    client.truncate(&name("b"), seqno(51)).await.unwrap();
    let rw = cluster.rw.reader().await;
    let rest = read(&rw, "", After(old[150].1.clone())).await;
    assert!(rest.iter().zip(&old[151..]).all(|(now, before)| now.0 == before.0));
    assert_filled(&rest[249..289], 100..110);
    assert!(matches!(
        next(&mut rw.feed("", After(old[149].1.clone()), Strong)).await,
        Err(FeedError::Gap(_))
    ));
}
