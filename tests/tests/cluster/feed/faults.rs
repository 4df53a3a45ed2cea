//! Feeds with lost, lagging and slow nodes, and with consumers that do not read.

use std::time::Duration;

use headwater_client::{CommitMode, Promotion};
use headwater_tests::kit::flags::STATE_ONLY;
use headwater_tests::kit::{ClusterExt, NodeExt, committed, seqno, shard as name};
use headwater_tests::proxy::Mode;

use super::*;
use crate::fixtures::feed::{assert_filled, next, read, take};
use crate::fixtures::history::{HungFile, corrupt_first_file, fill};

#[tokio::test(flavor = "multi_thread")]
async fn o2_a_promotion_ends_only_the_feeds_that_passed_a_lost_change() {
    let mut cluster = Cluster::start_of_equals(&[STATE_ONLY], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let cut = name("cut");
    let appended = committed(&client, Commit::new().append(&cut, "0").append(&cut, "1")).await;
    committed(&client, Commit::new().truncate(&cut, seqno(1)).append(&cut, "2")).await;
    client.with_commit(CommitMode::Flushed(1)).append(&name("intact"), "0".into()).await.unwrap();
    let [mut intact, mut lost] = ["intact", "lost"].map(|prefix| client.feed(prefix, Beginning, Strong));
    let first = take(&mut intact, 1).await.remove(0).1;
    cluster.ros[0].kill();
    client.append(&name("lost"), "old".into()).await.unwrap();
    let (change, position) = take(&mut lost, 1).await.remove(0);
    let unaffected = next(&mut client.feed("intact", After(first), Strong)).await.unwrap().position;
    // The second truncate hides the first from a feed that is before both.
    client.truncate(&cut, seqno(2)).await.unwrap();
    let (_, passed_truncate) = read(&client, "cut", AfterLsn(appended)).await.remove(0);

    cluster.rw.kill();
    cluster.ros[0].start().await;
    client.promote(&Promotion::default()).await.unwrap();
    assert!(failure(&mut lost).await.is_history_changed());
    let client = cluster.ros[0].reader().await;
    committed(&client, Commit::new().append(&name("lost"), "new").append(&name("intact"), "1")).await;
    assert_eq!(take(&mut intact, 1).await[0].0.data, "1");
    assert_eq!(read(&client, "intact", After(unaffected)).await.len(), 1);
    assert!(failure(&mut client.feed("cut", After(passed_truncate), Strong)).await.is_history_changed());
    for start in [After(position), AfterLsn(change.lsn())] {
        let error = failure(&mut client.feed("lost", start, Eventual)).await;
        assert!(error.is_history_changed() && error.to_string().contains("failover"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn o2_a_lagging_node_waits_for_a_position_and_serves_it_without_the_rw() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[]).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    let rw = cluster.rw.reader().await;
    let ro = cluster.ros[0].reader().await;
    proxy.set(Mode::Held);
    fill(&cluster, 0..4).await;
    let position = After(read(&rw, "", Beginning).await.remove(7).1);
    let mut feed = ro.feed("", position.clone(), Eventual);
    let early = timeout(Duration::from_millis(500), feed.next()).await;
    assert!(early.is_err(), "{early:?}");
    proxy.set(Mode::Open);
    assert_filled(&take(&mut feed, 8).await, 2..4);
    cluster.rw.kill();
    assert_filled(&take(&mut ro.feed("", position, Eventual), 8).await, 2..4);
}

#[tokio::test(flavor = "multi_thread")]
async fn o4_consumers_that_do_not_read_delay_no_other_and_later_get_everything() {
    let flags = [("memory-quota", "2MiB"), ("segment-bytes", "4MiB")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let mut stalled = Vec::from_iter((0..6).map(|_| client.feed("", Beginning, Strong)));
    // More than the sockets hold.
    let mut feed = client.feed("", Beginning, Strong);
    assert_filled(&tokio::join!(fill(&cluster, 0..3000), take(&mut feed, 12_000)).1, 0..3000);
    let all = read(&client, "", Beginning).await;
    assert!(take(&mut stalled[0], 12_000).await == all);
    cluster.ros[0].kill();
    assert!(take(&mut stalled[1], 12_000).await == all);
    assert!(cluster.rw.history_status().await.read_bytes > 0, "the second feed had nothing left to read");
}

#[tokio::test(flavor = "multi_thread")]
async fn o4_a_file_that_hangs_or_is_corrupt_stops_only_the_feeds_that_need_it() {
    let mut cluster = Cluster::start(&[("evict-above", "1MiB"), STATE_ONLY], &[]).await;
    fill(&cluster, 0..300).await;
    cluster.rw.until("it evicts", |report| report.history.as_ref().unwrap().entries > 0).await;
    let hung = HungFile::restart_with(&mut cluster).await;

    let client = cluster.unrecorded_client().await;
    let mut cold = Vec::from_iter((0..6).map(|_| client.feed("", Beginning, Strong)));
    for feed in &mut cold {
        assert!(!next(feed).await.unwrap().caught_up);
    }
    let mut hot = client.feed("", Now, Strong);
    take(&mut hot, 0).await;
    fill(&cluster, 300..310).await;
    assert_filled(&take(&mut hot, 40).await, 300..310);
    let _writer = hung.release();
    for feed in &mut cold {
        assert_filled(&take(feed, 1240).await, 0..310);
    }

    corrupt_first_file(&cluster.rw);
    assert_eq!(read(&client, "d", Beginning).await.len(), 310);
    // A truncate changes the position in each attempt's empty batch, but that is no progress.
    let (mut feed, mut cuts) =
        (client.with_deadline(Duration::from_secs(4)).feed("", Beginning, Strong), 1..300);
    let error = loop {
        match next(&mut feed).await {
            Ok(_) => {
                _ = client
                    .truncate(&name("d"), seqno(cuts.next().expect("it retries forever")))
                    .await
                    .unwrap()
            }
            Err(FeedError::Client(error)) => break error,
            Err(_) => feed.skip_gap(),
        }
    };
    assert!(error.to_string().contains("checksum"), "{error}");
}
