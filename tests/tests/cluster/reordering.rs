//! Replication over a link that places writes out of order (S1).

use std::time::{Duration, Instant};

use headwater_protocol::Consistency;
use headwater_protocol::regions::log;
use headwater_protocol::status::ReadLeaseState;
use headwater_tests::cluster::{Cluster, PATIENCE, assert_rejected_as_behind};
use headwater_tests::kit::{NodeExt, shard};
use headwater_tests::reordering::ReorderingLink;

async fn start() -> (Cluster, ReorderingLink) {
    let mut cluster = Cluster::start(&[("lease", "1s"), ("read-lease-duration", "1s")], &[]).await;
    let link = ReorderingLink::start(cluster.rw.address()).await;
    cluster.add_ro_of(link.address(), "tcp").await;
    cluster.all_attached().await;
    (cluster, link)
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_stay_linearizable_and_links_stay_open() {
    let (mut cluster, link) = start().await;
    let mut holder = cluster.ro("holder", link.address(), "tcp");
    holder.set("read-lease", "on").start().await;
    holder.until_read_lease(ReadLeaseState::Held).await;
    cluster.ros.push(holder);
    let mut load = cluster.load(4);
    for ro in &cluster.ros {
        load.writer(&cluster.rw, 1000).await;
        load.writer(&cluster.rw, 10).await;
        load.reader(ro).await;
    }
    load.work(100, 100).await;
    load.stop().await.assert_linearizable();
    let expected = cluster.rw.state().await;
    for ro in &cluster.ros {
        assert!(ro.state().await == expected);
        assert_eq!(ro.log().matches("attached to the RW rw=").count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_overtakes_its_commit_lsn_proves_no_freshness() {
    let (cluster, link) = start().await;
    let (client, ro) = (cluster.rw.client(PATIENCE).await, cluster.ros[0].connect().await);
    let shard = shard("s");
    for words in [&[log::FLUSHED][..], &[log::FLUSHED, log::FRESH_LSN]] {
        link.delay(words);
        let (seqno, _) = client.append(&shard, "x".into()).await.unwrap();
        let written = Instant::now();
        // Several heartbeats arrive meanwhile.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let bounded = Consistency::Bounded(written.elapsed() * 3 / 4);
        assert_rejected_as_behind(ro.head(&shard, bounded, Duration::from_millis(200))).await;
        link.delay(&[]);
        assert_eq!(ro.head(&shard, bounded, PATIENCE).await.unwrap().entry.unwrap().seqno, seqno);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_that_overtakes_the_final_tail_is_not_taken_for_complete() {
    let (mut cluster, link) = start().await;
    link.delay(&[log::TAIL]);
    cluster.rw.client(PATIENCE).await.append(&shard("s"), "x".into()).await.unwrap();
    cluster.rw.terminate();
    cluster.rw.exited().await;
    link.delay(&[]);
    cluster.rw.start().await;
    let ro = &cluster.ros[0];
    let epoch = cluster.rw.status().await.epoch;
    ro.until("it follows the new epoch", |status| status.epoch == epoch).await;
    assert!(!ro.log().contains("the RW shut down gracefully"), "{}", ro.log());
}
