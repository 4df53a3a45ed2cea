//! The RW ends a replica's epoch lease by its own clock too, because the replica's can stop (E8).

use std::pin::pin;
use std::sync::atomic::Ordering;

use headwater_attach::attach_to_rw;
use headwater_embedded::Choice;
use headwater_protocol::regions::{BELL_WORDS, log, progress, region};
use headwater_protocol::replication::ReplicationPosition;
use tokio::time::{sleep, timeout};

use super::*;
use crate::fixtures::embedded::peer;

const LEASE: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn e8_an_rw_serves_no_fetch_once_a_successor_could_serve() {
    let cluster = Cluster::start_of_equals(&[("commit", "auto"), ("lease", "1s")], &["tcp"]).await;
    cluster.rw.until("commits wait for the RO", |rw| rw.commit == Some(CommitMode::Flushed(1))).await;
    cluster.until_all_count().await;
    let peer = peer(&cluster.rw).await;
    let replica = attach_to_rw(&peer, ReplicationPosition::default(), None, Choice::Tcp, None, None).unwrap();

    // This replica's clock has stopped, so its own lease never ends.
    let link = replica.link.clone();
    let reporter = tokio::spawn(async move {
        for clock_us in 1_000_000_000..u64::MAX {
            link.write(region::PROGRESS, progress::CLOCK, &[clock_us]).unwrap();
            link.ring(region::PROGRESS).unwrap();
            sleep(LEASE / 8).await;
        }
    });
    let has_lease = || replica.log_region.words()[log::CLOCK_ECHO].load(Ordering::Acquire) != 0;
    eventually("the replica has an epoch lease", async || has_lease().then_some(())).await;
    let fetch = || replica.link.read(region::TIMESTAMPS, BELL_WORDS);
    timeout(PATIENCE, fetch()).await.unwrap().unwrap();

    cluster.ros[0].pause();
    sleep(LEASE * 5 / 4).await;
    let mut late = pin!(fetch());
    assert!(timeout(LEASE / 2, &mut late).await.is_err(), "the fetch was answered, or its link has closed");

    cluster.ros[0].resume();
    timeout(PATIENCE, late).await.unwrap().unwrap();
    compare_and_set(&cluster.rw.connect().await, None, PATIENCE).await.unwrap();
    assert_head(&cluster.ros[0], 0).await;
    reporter.abort();
}
