//! The RW ends a replica's epoch lease by its own clock too, because the replica's can stop (E8).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_attach::attach_to_rw;
use headwater_embedded::Choice;
use headwater_protocol::regions::{BELL_WORDS, log, progress, region};
use headwater_protocol::replication::ReplicationPosition;
use headwater_rdma::Link;
use headwater_tests::faulty_host::FaultyHost;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::fixtures::embedded::peer;

const LEASE: Duration = Duration::from_secs(1);

/// A replica whose clock has stopped, so that its own lease never ends.
struct StoppedReplica {
    link: Arc<dyn Link>,
    reporter: JoinHandle<()>,
}

impl StoppedReplica {
    /// Starts the cluster, and returns once the RW has served a fetch.
    async fn attach(cluster: &mut Cluster) -> StoppedReplica {
        cluster.set_all(&[("commit", "auto"), ("lease", "1s")]).start_all().await;
        cluster.rw.until("commits wait for the RO", |rw| rw.commit == Some(CommitMode::Flushed(1))).await;
        cluster.until_all_count().await;
        let peer = peer(&cluster.rw).await;
        let attached =
            attach_to_rw(&peer, ReplicationPosition::default(), None, Choice::Tcp, None, None).unwrap();

        let link = attached.link.clone();
        let reporter = tokio::spawn(async move {
            for clock_us in 1_000_000_000..u64::MAX {
                link.write(region::PROGRESS, progress::CLOCK, &[clock_us]).unwrap();
                link.ring(region::PROGRESS).unwrap();
                sleep(LEASE / 8).await;
            }
        });
        let has_lease = || attached.log_region.words()[log::CLOCK_ECHO].load(Ordering::Acquire) != 0;
        eventually("the replica has an epoch lease", async || has_lease().then_some(())).await;
        let replica = StoppedReplica { link: attached.link, reporter };
        timeout(PATIENCE, replica.fetch()).await.unwrap();
        replica
    }

    async fn fetch(&self) {
        self.link.read(region::TIMESTAMPS, BELL_WORDS).await.unwrap();
    }

    /// Asserts that a fetch is not answered until the paused RO resumes.
    async fn assert_fetch_waits_for_the_ro(self, cluster: &Cluster) {
        let mut late = pin!(self.fetch());
        assert!(timeout(LEASE / 2, &mut late).await.is_err(), "the fetch was answered");
        cluster.ros[0].resume();
        timeout(PATIENCE, late).await.unwrap();
        self.reporter.abort();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn e8_an_rw_serves_no_fetch_once_a_successor_could_serve() {
    let mut cluster = Cluster::stopped(&["tcp"]);
    let replica = StoppedReplica::attach(&mut cluster).await;
    cluster.ros[0].pause();
    sleep(LEASE * 5 / 4).await;
    replica.assert_fetch_waits_for_the_ro(&cluster).await;
    compare_and_set(&cluster.rw.connect().await, None, PATIENCE).await.unwrap();
    assert_head(&cluster.ros[0], 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn e8_the_deadline_for_fetches_counts_a_suspend_of_the_rw() {
    let mut cluster = Cluster::stopped(&["tcp"]);
    let host = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    let replica = StoppedReplica::attach(&mut cluster).await;
    cluster.rw.pause();
    cluster.ros[0].pause();
    sleep(2 * LEASE).await;
    host.set_suspended_s(2);
    cluster.rw.resume();
    replica.assert_fetch_waits_for_the_ro(&cluster).await;
}
