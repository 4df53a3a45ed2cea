//! Retention, rules T1 to T8 of `docs/internals/rules.md`.

mod clock;
mod faults;
mod tombstones;

use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::Consistency::Strong;
use headwater_client::{Client, Commit, FeedError, FeedStart, RetentionPolicy};
use headwater_protocol::retention::SHARD;
use headwater_protocol::status::RetentionStatus;
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::kit::flags::{FREQUENT_RETENTION, STATE_ONLY};
use headwater_tests::kit::{ClusterExt, NodeExt, committed, seqno, shard as name};

use crate::fixtures::history::{SHARDS, TINY, assert_entries, assert_serves, data, entries_below, fill};

fn policy(prefix: &str) -> RetentionPolicy {
    RetentionPolicy::new(prefix)
}

async fn set(client: &Client, policy: RetentionPolicy) {
    assert!(client.set_retention(&policy).await.unwrap());
}

async fn until(rw: &Node, what: &str, condition: impl Fn(&RetentionStatus) -> bool) -> RetentionStatus {
    rw.until(what, |report| report.retention.as_ref().is_some_and(&condition)).await.retention.unwrap()
}

/// Waits for a whole pass that starts after this call.
async fn pass(rw: &Node) -> RetentionStatus {
    let before = until(rw, "it is the RW", |_| true).await.passes;
    until(rw, "a pass ends", |status| status.passes >= before + 2).await
}

async fn lowest(client: &Client, shard: &str) -> u64 {
    client.bounds(&[name(shard)], Strong).await.unwrap().shards[0].as_ref().unwrap().lo.get()
}

#[tokio::test(flavor = "multi_thread")]
async fn t2_each_limit_frees_evicted_entries_on_every_node() {
    let cluster = Cluster::start_of_equals(&[TINY[0], FREQUENT_RETENTION, STATE_ONLY], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    fill(&cluster, 0..400).await;
    let first = client.scan_with_meta(&name("a"), seqno(0), 1, Strong).await.unwrap().metas[0].unwrap().lsn;
    let bytes = (300..400).map(|seqno| data("b", seqno).len() as u64).sum();
    set(&client, policy("d")).await;
    set(&client, policy("c").with_max_age(Duration::from_millis(1))).await;
    set(&client, policy("b").with_max_bytes(bytes).with_max_age(Duration::MAX)).await;
    set(&client, policy("").with_max_entries(70)).await;
    let status = pass(&cluster.rw).await;
    assert_eq!((status.policies, status.removed_entries, status.error), (4, 330 + 300 + 399, None));
    for node in cluster.nodes() {
        for (shard, lo) in SHARDS.into_iter().zip([330, 300, 399, 0]) {
            let scan = node.direct().await.scan(&name(shard), seqno(0), 999, Strong, PATIENCE).await.unwrap();
            assert_entries(shard, &scan.entries, lo..400);
        }
    }
    let mut feed = client.feed("a", FeedStart::AfterLsn(first), Strong);
    loop {
        match feed.next().await {
            Err(FeedError::Gap(_)) => break,
            batch => assert!(batch.is_ok_and(|batch| batch.changes.is_empty() && !batch.caught_up)),
        }
    }

    assert_eq!(
        [client.remove_retention("d").await, client.remove_retention("d").await],
        [Ok(true), Ok(false)]
    );
    pass(&cluster.rw).await;
    assert_eq!(lowest(&client, "d").await, 330);
    for node in cluster.nodes() {
        eventually("the disk space is free", async || {
            (node.history_status().await.disk_bytes < 500_000).then_some(())
        })
        .await;
    }
    assert!(client.remove_retention("").await.unwrap());
    fill(&cluster, 400..410).await;
    pass(&cluster.rw).await;
    assert_eq!([lowest(&client, "a").await, lowest(&client, "c").await], [330, 409]);
}

#[tokio::test(flavor = "multi_thread")]
async fn t4_no_entry_is_removed_within_a_second_and_an_idle_log_expires_too() {
    let cluster = Cluster::start(&[("retention-every", "1s")], &[]).await;
    let client = cluster.unrecorded_client().await;
    let began = std::time::Instant::now();
    set(&client, policy("").with_max_entries(1)).await;
    set(&client, policy("idle").with_max_age(Duration::from_secs(5))).await;
    committed(&client, Commit::new().append(&name("idle"), "0").append(&name("idle"), "1")).await;
    // Lower bounds on the ages hold however slow the machine is.
    let mut sent = Vec::new();
    let removed = eventually("an entry is removed", async || {
        sent.push(std::time::Instant::now());
        client.append(&name("busy"), "x".into()).await.unwrap();
        lowest(&client, "busy").await.checked_sub(1)
    })
    .await;
    assert!(sent[removed as usize].elapsed() >= Duration::from_secs(1));
    eventually("the entry expires", async || (lowest(&client, "idle").await == 1).then_some(())).await;
    assert!(began.elapsed() >= Duration::from_secs(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn t1_concurrent_policies_all_apply_up_to_their_size_limit_with_the_smallest_ring() {
    let cluster = Cluster::start(
        &[FREQUENT_RETENTION, ("ring-bytes", "64KiB"), ("entry-bytes-max", "16KiB")],
        &["tcp"],
    )
    .await;
    let client = cluster.unrecorded_client().await;
    let names = (0..3000).map(|number| format!("{:02}/{number}", number % 30));
    let long = (0..100).map(|number| format!("long/{number:01000}"));
    let exempt = ["@pg/s.t/a".to_owned()];
    for (names, count) in [(Vec::from_iter(names.chain(exempt)), 100), (long.collect(), 4)] {
        for names in names.chunks(count) {
            let thrice = names.iter().flat_map(|shard| [shard; 3]);
            committed(&client, thrice.fold(Commit::new(), |commit, shard| commit.append(&name(shard), "x")))
                .await;
        }
    }
    let policies =
        Vec::from_iter((0..30).step_by(2).map(|number| policy(&format!("{number:02}/")).with_max_entries(2)));
    join_all(policies.iter().map(|policy| set(&client, policy.clone()))).await;
    assert_eq!(client.retention(Strong).await.unwrap().policies, policies);
    assert_eq!(pass(&cluster.rw).await.removed_entries, 1500);
    set(&client, policy("").with_max_entries(1)).await;
    assert_eq!(pass(&cluster.rw).await.removed_entries, 1500 + 2 * 1600);
    assert_eq!([lowest(&client, SHARD).await, lowest(&client, "@pg/s.t/a").await], [0, 0]);

    let long = |number| policy(&format!("{number:01024}"));
    for number in 0..15 {
        set(&client, long(number)).await;
    }
    let error = client.set_retention(&long(15)).await.unwrap_err();
    assert!(error.to_string().contains("would exceed 16384 bytes"), "{error}");
    for number in 15..40 {
        assert!(client.remove_retention(&long(number - 1).prefix).await.unwrap());
        set(&client, long(number)).await;
    }
    assert!(
        client.bounds(&[name(SHARD)], Strong).await.unwrap().shards[0].as_ref().unwrap().data_bytes < 300_000
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn t1_policies_are_protected_and_cover_entries_without_an_lsn() {
    let cluster = Cluster::start_from_old_log(&[FREQUENT_RETENTION], &[], 1, entries_below(10)).await;
    let hour = policy("").with_max_age(Duration::from_secs(3600));
    let client = cluster.unrecorded_client().await;
    let shard = name(SHARD);
    set(&client, hour.clone()).await;
    assert_eq!(client.set_retention(&hour).await, Ok(false));
    for error in [
        client.compare_and_set(&shard, Some(seqno(0)), "".into()).await.unwrap_err(),
        client.commit(&Commit::new().append(&name("a"), "").append(&shard, "")).await.unwrap_err(),
        client.delete(&shard).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("reserved for retention"), "{error}");
    }
    assert_eq!(pass(&cluster.rw).await.removed_entries, 0);
    set(&client, hour.with_max_age(Duration::from_millis(1))).await;
    pass(&cluster.rw).await;
    assert_serves(&cluster.rw, 9..10).await;
}
