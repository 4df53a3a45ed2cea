//! An RO whose log ends in an abandoned epoch meets a later RW, which fails before it has shipped anything (F12).

use headwater_client::{Options, Promotion};
use headwater_protocol::status::NodeStatus;
use headwater_tests::cluster::{Cluster, Node, PATIENCE, connect};
use headwater_tests::kit::{ClusterExt, shard};
use headwater_tests::promotion::promote;

use super::gate::{Admits, Gate};
use super::{append, append_everywhere, assert_entries};

/// The nodes `a`, `b` and `c`, each behind a gate.
async fn start() -> (Cluster, Vec<Gate>) {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster { rw: Node::rw(dir.path(), "a"), ros: Vec::new(), dir };
    let mut gates = vec![Gate::start(cluster.rw.address()).await];
    for name in ["b", "c"] {
        let ro = cluster.ro(name, gates[0].address(), "tcp");
        gates.push(Gate::start(ro.address()).await);
        cluster.ros.push(ro);
    }
    for (node, gate) in cluster.nodes_mut().zip(&gates) {
        node.set("advertise", gate.address())
            .set("commit", "flushed 1")
            .set("transport", "tcp")
            .start()
            .await;
    }
    cluster.until_all_count().await;
    append_everywhere(&cluster).await;
    (cluster, gates)
}

async fn promote_expecting(cluster: &Cluster, name: &str) -> headwater_protocol::Epoch {
    let next = promote(&cluster.client().await, &Promotion::default()).await;
    assert!(next.name == name && next.result().fenced, "{next:?}");
    next.epoch
}

/// `a` is the RW of the third epoch, `b` is down, and no RO passes a gate. The sixth entry is acknowledged.
///
/// ```text
/// a  5 entries, the sixth, another record, epoch 3
/// b  5 entries, the sixth, epoch 2
/// c  5 entries
/// ```
async fn fork() -> (Cluster, Vec<Gate>) {
    let (mut cluster, gates) = start().await;
    cluster.ros[1].kill();
    cluster.rw.client(PATIENCE).await.append(&shard("s"), "acknowledged".into()).await.unwrap();
    cluster.ros[0].kill();
    let before = cluster.rw.status().await.positions.appended;
    let nodes = vec![cluster.rw.address().to_owned()];
    let client = connect(Options { nodes, deadline: PATIENCE, ..Options::default() }).await;
    let other = shard("other");
    tokio::select! {
        result = client.append(&other, "unacknowledged".into()) => panic!("no RO is up: {result:?}"),
        _ = cluster.rw.until("it has flushed another record", |rw| rw.positions.flushed > before) => {}
    }
    drop(client);
    cluster.rw.kill();

    gates.iter().for_each(|gate| gate.set(Admits::Nothing));
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    promote_expecting(&cluster, "b").await;
    cluster.ros[0].kill();
    cluster.rw.start().await;
    promote_expecting(&cluster, "a").await;
    (cluster, gates)
}

/// Kills `a`. Then `b` must take over with the acknowledged entry, and every node must be able to follow it.
async fn assert_b_takes_over(mut cluster: Cluster, gates: &[Gate]) {
    cluster.rw.kill();
    gates[1].set(Admits::Everything);
    let epoch = promote_expecting(&cluster, "b").await;
    cluster.rw.start().await;
    cluster.settled(epoch).await;
    assert_entries(&cluster, 6).await;
    append(&cluster.ros[0]).await;
    assert_entries(&cluster, 11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f12_an_ro_that_drops_an_abandoned_epoch_keeps_the_acknowledged_write_before_it() {
    let (mut cluster, gates) = fork().await;
    gates[0].set(Admits::Handshakes);
    cluster.ros[0].start().await;
    cluster.ros[0].logged("dropping unapplied records").await;
    cluster.ros[0].until("it is attached", |b| b.upstream.as_ref().is_some_and(|rw| rw.connected)).await;
    assert_b_takes_over(cluster, &gates).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f12_an_ro_that_is_promoted_during_an_attach_serves_with_its_own_history() {
    let (mut cluster, gates) = fork().await;
    gates[0].set(Admits::OneHandshake("b"));
    cluster.ros[0].start().await;
    cluster.rw.logged("the RO must drop unapplied records").await;
    // The gate rejects the second handshake, so `b` has processed the first.
    let failure = format!("{}: ", gates[0].address());
    let has_retried = |b: &NodeStatus| b.upstream.as_ref().is_some_and(|rw| rw.why.starts_with(&failure));
    cluster.ros[0].until("it has tried again", has_retried).await;
    assert_b_takes_over(cluster, &gates).await;
}
