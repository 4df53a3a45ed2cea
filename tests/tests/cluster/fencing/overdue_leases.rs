//! An RW that may be superseded drops the replicas whose clocks may have stopped within their epoch leases (E8).

use super::*;

const LEASE: Duration = Duration::from_secs(4);
const REASON: &str = "has not reported the end of its epoch lease";

async fn start(commit: &str, voters: &[&str]) -> Cluster {
    let lease = format!("{}s", LEASE.as_secs());
    let cluster = Cluster::start_of_equals(&[("commit", commit), ("lease", &lease)], voters).await;
    cluster.until_all_count().await;
    compare_and_set(&cluster.rw.connect().await, None, PATIENCE).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn e8_an_rw_that_has_stalled_keeps_its_running_replicas() {
    let mut cluster = start("flushed 1", &["tcp"]).await;
    for _ in 0..3 {
        cluster.add_ro_with("tcp", &[("voter", "off")]).await;
    }
    for ro in &cluster.ros {
        assert_head(ro, 0).await;
    }
    cluster.rw.pause();
    tokio::time::sleep(LEASE * 3 / 2).await;
    cluster.rw.resume();
    compare_and_set(&cluster.rw.connect().await, Some(0), PATIENCE).await.unwrap();
    tokio::time::sleep(LEASE / 2).await;
    assert!(!cluster.rw.log().contains(REASON));
}

#[tokio::test(flavor = "multi_thread")]
async fn e8_an_rw_without_a_quorum_drops_only_a_silent_non_voter() {
    let mut cluster = start("flushed 1", &["tcp"]).await;
    for transport in ["tcp", "tcp", "shm"] {
        cluster.add_ro_with(transport, &[("voter", "off")]).await;
        let replica = cluster.ros.last().unwrap().connect().await;
        assert_eq!(head(&replica, Consistency::Strong, PATIENCE).await.unwrap(), Some(0));
    }
    let [voter, silent, running, on_this_host] = &cluster.ros[..] else { unreachable!() };
    let paused = [silent, on_this_host, voter];
    paused.into_iter().for_each(Node::pause);
    cluster.rw.logged(REASON).await;
    // By then, the RW has checked every link again.
    tokio::time::sleep(LEASE / 2).await;
    let mut attached = Vec::from_iter(cluster.rw.status().await.replicas.into_iter().map(|ro| ro.name));
    attached.sort();
    assert_eq!(attached, [voter, running, on_this_host].map(Node::name));
    assert_eq!(cluster.rw.log().matches(REASON).count(), 1);

    paused.into_iter().for_each(Node::resume);
    let replica = silent.connect().await;
    assert_eq!(head(&replica, Consistency::Strong, PATIENCE).await.unwrap(), Some(0));
}
