//! The outcomes of writes while nodes fail or change roles.

use std::cell::Cell;

use headwater_client::Promotion;
use headwater_tests::cluster::Node;
use headwater_tests::kit::flags::API;
use headwater_tests::kit::{ClusterExt, NodeExt, scan_data};
use headwater_tests::promotion::promote;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn p3_an_unknown_outcome_differs_from_a_failure() {
    let mut cluster = cluster(&[], 1).await;
    let mut rw = cluster.rw.http().await;
    let mut ro = cluster.ros[0].http().await;
    // There is no second RO, so these fall back to the default mode after their deadlines.
    for http in [&mut rw, &mut ro] {
        http.call("POST /shards/b", "").await.ok();
        http.call("POST /shards/a?commit=flushed:2&timeout_ms=500", "late").await.error(504, "unknown");
    }
    assert_eq!(ro.call("POST /shards/a", "ok").await.ok()["seqno"], 2);

    // The RW dies with a forwarded write in its log, and no successor resolves that before its deadline.
    let before = cluster.rw.status().await.positions.flushed;
    ro.send("POST /shards/a?commit=flushed:2&timeout_ms=3000", "in flight").await;
    cluster.rw.until("it has the write", |status| status.positions.flushed > before).await;
    cluster.rw.kill();
    ro.receive().await.error(504, "unknown");
    assert_eq!(ro.call("POST /shards/a?timeout_ms=200", "never").await.status, 503);

    ro.send("POST /shards/a?timeout_ms=60000", "waits").await;
    cluster.rw.start().await;
    ro.receive().await.ok();
    assert_eq!(
        scan_data(&cluster.unrecorded_client().await, "a").await,
        ["late", "late", "ok", "in flight", "waits"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_takes_writes_through_switchovers_on_one_connection() {
    let cluster = cluster(&[], 2).await;
    let (client, done, written) = (cluster.client().await, Cell::new(false), Cell::new(0));
    let writers = join_all(cluster.nodes().map(async |node| {
        let mut http = node.http().await;
        let shard = node.name();
        for seqno in (0..).take_while(|_| !done.get()) {
            // So that writes also arrive while there is no RW.
            tokio::time::sleep(Duration::from_millis(20)).await;
            let request =
                format!("POST /shards/{shard}?timeout_ms=60000&producer=p/{shard}&sequence={seqno}");
            assert_eq!(http.call(&request, "x").await.ok()["seqno"], seqno);
            written.set(written.get() + 1);
            // A node between roles serves no read, but none is ever stale.
            let head = http.get(&format!("/shards/{shard}")).await;
            assert!(head.status == 503 || head.ok()["entry"]["seqno"] == seqno);
        }
    }));
    let switchovers = async {
        for to in ["ro0", "rw"] {
            cluster.settled(hand_over(&client, to).await.epoch).await;
            let before = written.get();
            eventually("writes continue", async || (written.get() > before + 20).then_some(())).await;
        }
        done.set(true);
    };
    tokio::join!(writers, switchovers);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_completes_a_forwarded_write_and_waits_for_no_idle_client() {
    let mut cluster = cluster(&[("deadline", "60s")], 1).await;
    let mut idle = cluster.ros[0].http().await;
    let mut writer = cluster.ros[0].http().await;
    idle.call("POST /shards/a", "x").await.ok();
    let mut feed = cluster.ros[0].http().await.stream("/feed?since=now&prefix=b").await;
    feed.event("caught-up").await;
    let before = cluster.rw.status().await.positions.flushed;
    // It waits for its deadline, which is after the grace period of other responses.
    writer.send("POST /shards/a?commit=flushed:2&timeout_ms=3000", "x").await;
    cluster.rw.until("it has the write", |status| status.positions.flushed > before).await;
    cluster.ros[0].terminate();
    assert_eq!(feed.failure().await["code"], "stopping");
    writer.receive().await.error(504, "unknown");
    assert!(cluster.ros[0].exited().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_forwarded_to_a_silent_rw_that_was_replaced() {
    let cluster = cluster(&[], 2).await;
    let client = cluster.client().await;
    let mut ros = join_all(cluster.ros.iter().map(Node::http)).await;
    for http in &mut ros {
        http.call("POST /shards/a?commit=flushed:2", "").await.ok();
    }
    cluster.rw.pause();
    let epoch = promote(&client, &Promotion { force: true, ..Promotion::default() }).await.epoch;
    for (node, http) in cluster.ros.iter().zip(&mut ros) {
        node.until("it is in the new epoch", |status| status.epoch == epoch).await;
        http.call(&format!("POST /shards/a?timeout_ms=20000&producer={}&sequence=0", node.name()), "")
            .await
            .ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_an_rw_fails_definitely_at_shutdown() {
    let mut cluster = cluster(&[], 1).await;
    cluster.rw.kill();
    let ro = &cluster.ros[0];
    ro.until("it is detached", |status| !status.upstream.as_ref().unwrap().connected).await;
    let mut http = ro.http().await;
    http.call("POST /shards/a?timeout_ms=200", "").await.error(503, "no-rw");
    assert_eq!(http.call("POST /shards/a?timeout_ms=600000 | Expect: 100-continue", "x").await.status, 100);
    ro.terminate();
    http.receive().await.error(503, "stopping");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_forwarded_to_another_cluster_at_the_advertised_address() {
    let other = cluster(&[], 0).await;
    let misconfigured = cluster(&[("advertise", other.rw.address())], 0).await;
    let mut ro = misconfigured.ro("ro", misconfigured.rw.address(), "tcp");
    ro.set(API[0].0, API[0].1).set(API[1].0, API[1].1).start().await;
    ro.attached().await;
    // The RW forwards nothing.
    for (node, ms, status) in [(&misconfigured.rw, 60_000, 200), (&ro, 1000, 503)] {
        let response = node
            .http()
            .await
            .call(&format!("POST /shards/a?producer=p&sequence=0&timeout_ms={ms}"), "x")
            .await;
        assert_eq!((response.status, other.rw.status().await.shards), (status, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_requests_follow_a_failover() {
    let mut cluster = cluster(&[("deadline", "10m")], 2).await;
    let (client, mut waiting) = (cluster.client().await, Vec::new());
    for ro in &cluster.ros {
        let mut read = ro.http().await;
        let write = ro.http().await;
        let once = ro.http().await;
        let lsn = read.call("POST /shards/a?commit=flushed:2", "").await.ok()["lsn"].as_u64().unwrap();
        // Only the next epoch reaches this LSN.
        read.send(&format!("GET /shards/a?consistency=at-least:{}", lsn + 10_000), "").await;
        waiting.push((ro.name().to_owned(), read, write, once));
    }
    // There is no third RO, so the RW holds these writes.
    for (_, _, write, _) in &mut waiting {
        let before = cluster.rw.status().await.positions.flushed;
        write.send("POST /shards/b?commit=flushed:3", "x").await;
        cluster.rw.until("it has the write", |status| status.positions.flushed > before).await;
    }
    // A candidate that is behind another RO is refused.
    cluster.all_persisted().await;
    cluster.rw.pause();
    for (name, _, _, once) in &mut waiting {
        once.send(&format!("POST /shards/c?producer={name}&sequence=0"), "x").await;
    }
    promote(&client, &Promotion { force: true, to: Some("ro0".into()), ..Promotion::default() }).await;
    let new_rw = cluster.ros[0].address().to_owned();
    for _ in 0..2 {
        cluster.add_ro_of(&new_rw, "tcp").await;
    }
    for (_, read, write, once) in &mut waiting {
        once.receive().await.ok();
        write.receive().await.ok();
        read.receive().await.ok();
    }
    assert_eq!(scan_data(&client, "b").await, ["x", "x"]);
}
