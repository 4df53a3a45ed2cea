//! An RW vouches only for what a quorum has confirmed since the request arrived (E7).
//!
//! The lease here outlasts each test, as it does for an RW whose clock has stopped. Heartbeats are as rare.

use uuid::Uuid;

use super::*;

const FLAGS: [(&str, &str); 2] = [("commit", "flushed 1"), ("lease", "60s")];

async fn start(flags: &[(&'static str, &str)], transports: &[&str]) -> (Cluster, Connection) {
    let cluster = Cluster::start_of_equals(flags, transports).await;
    cluster.until_all_count().await;
    let rw = cluster.rw.connect().await;
    compare_and_set(&rw, None, PATIENCE).await.unwrap();
    (cluster, rw)
}

/// So many requests in a row cannot each have waited for a heartbeat.
async fn assert_vouches(rw: &Connection) {
    let requests = async {
        for _ in 0..20 {
            assert_eq!(head(rw, Consistency::Strong, PATIENCE).await.unwrap(), Some(0));
            assert!(matches!(compare_and_set(rw, None, PATIENCE).await.unwrap(), Cas::Mismatch { .. }));
        }
    };
    tokio::time::timeout(PATIENCE, requests).await.expect("the RW asks its voters");
}

async fn assert_withholds(rw: &Connection) {
    assert_rejected_as_behind(head(rw, Consistency::Strong, SHORT)).await;
    assert_rejected_as_behind(rw.scan(&shard("s"), seqno(0), 10, Consistency::Strong, SHORT)).await;
    assert_rejected_as_behind(compare_and_set(rw, None, SHORT)).await;
    for level in [Consistency::Bounded(Duration::from_secs(1)), Consistency::Eventual] {
        assert_eq!(head(rw, level, PATIENCE).await.unwrap(), Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn e7_any_one_voter_confirms_over_tcp_but_a_lease_alone_does_not() {
    let (cluster, rw) = start(&FLAGS, &["tcp", "tcp"]).await;
    for frozen in &cluster.ros {
        assert_vouches(&rw).await;
        frozen.pause();
        assert_vouches(&rw).await;
        frozen.resume();
    }
    cluster.ros.iter().for_each(Node::pause);
    assert_withholds(&rw).await;
    cluster.ros[1].resume();
    assert_vouches(&rw).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn e7_voters_on_different_transports_form_one_quorum_until_one_promises() {
    let (cluster, rw) = start(&[("commit", "flushed 2"), FLAGS[1]], &["shm", "tcp"]).await;
    assert_vouches(&rw).await;
    let pledge = Pledge { epoch: Epoch::new(1).next_term(), by: Uuid::new_v4() };
    cluster.ros[0].direct().await.order(&Order::Pledge(pledge), PATIENCE).await.unwrap();
    assert_withholds(&rw).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn e7_an_rw_with_read_lease_trusts_its_clock() {
    let (cluster, rw) = start(&[FLAGS[0], FLAGS[1], ("read-lease", "on")], &["tcp"]).await;
    cluster.ros[0].pause();
    assert_vouches(&rw).await;
}
