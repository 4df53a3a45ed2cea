//! Non-voters during a failover and an orderly restart (F20).

use headwater_tests::kit::until_new_rw;

use super::*;

/// Starts a non-voter that knows only the RW, and waits until it has the first entry.
async fn start_reader(cluster: &Cluster, rw: &Node) -> Node {
    append(&cluster.client().await, "first").await;
    let mut reader = cluster.ro("reader", rw.address(), "tcp");
    reader.with_default_failover().set("voter", "off").set("peers", cluster.addresses()).start().await;
    assert_head(&reader, "s", 0).await;
    reader
}

/// The operator's promotion takes 1.25 leases, and the reader would keep its link to the silent RW for six.
#[tokio::test(flavor = "multi_thread")]
async fn f20_a_reader_leaves_a_silent_rw_for_its_successor() {
    let flags = [("commit", "flushed 1"), ("lease", "5s")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp", "tcp"]).await;
    cluster.until_all_count().await;
    let reader = start_reader(&cluster, &cluster.rw).await;
    cluster.rw.pause();
    cluster.ros[0].cli("promote").expect_json(0).await;
    until_new_rw(&[&cluster.ros[0], &cluster.ros[1], &reader], Epoch::new(1)).await;
    assert_head(&reader, "s", 0).await;
    let log = reader.log();
    let left = log.lines().find(|line| line.contains("link to the RW closed")).unwrap();
    assert!(log.find("redirected to an RW").is_some_and(|at| Some(at) < log.find(left)), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn f20_a_reader_keeps_its_log_if_only_it_has_received_the_close_record() {
    let mut cluster = start(2, Flushed(1)).await;
    let rw = rw_name(&cluster, Flushed(1)).await;
    let reader = start_reader(&cluster, until_mode(cluster.nodes(), Flushed(1)).await).await;
    // One voter alone starts no election.
    for node in cluster.nodes_mut().filter(|node| node.name() != rw) {
        node.shut_down().await;
    }
    named(&mut cluster, &rw).shut_down().await;
    cluster.nodes_mut().filter(|node| node.name() != rw).for_each(Node::spawn);
    let next = until_mode(without(&cluster, &[&rw]), Flushed(1)).await;
    append(&next.client(headwater_tests::cluster::PATIENCE).await, "second").await;
    assert_head(&reader, "s", 1).await;
    assert!(!reader.log().contains("quarantined"), "{}", reader.log());
}
