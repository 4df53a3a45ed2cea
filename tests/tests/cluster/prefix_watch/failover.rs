//! A prefix watch across failed, frozen, lagging and promoted nodes.

use std::time::Duration;

use headwater_client::{Client, CommitMode, Promotion};
use headwater_tests::kit::{ClusterExt, NodeExt, committed, shard as name};
use headwater_tests::proxy::{Mode, Proxy};

use super::*;

/// Appends two entries to each of two shards, in `count` commits.
async fn write_pairs(client: &Client, count: usize) {
    let [a, b] = ["a", "b"].map(name);
    for _ in 0..count {
        committed(client, Commit::new().append(&a, "x").append(&b, "x").append(&a, "y").append(&b, "y"))
            .await;
    }
}

/// Consumes commits of [`write_pairs`] until each shard has delivered `goal` entries, each once.
async fn read_pairs(watch: &mut PrefixWatch, delivered: &mut [u64; 2], goal: u64) {
    while delivered[0] < goal {
        for event in until_complete(watch).await {
            let shard = usize::from(event.starts_with('b'));
            assert_eq!(event[2..], delivered[shard].to_string(), "{event}");
            delivered[shard] += 1;
        }
        assert!(
            delivered[0] == delivered[1] && delivered[0].is_multiple_of(2),
            "part of a commit: {delivered:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_entry_is_missed_or_repeated_across_a_kill_a_freeze_and_a_promotion() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let (mut watch, mut delivered) = (client.watch_prefix(PrefixCursor::new("")), [0; 2]);
    tokio::join!(write_pairs(&client, 50), read_pairs(&mut watch, &mut delivered, 100));

    tokio::join!(write_pairs(&client, 50), async {
        read_pairs(&mut watch, &mut delivered, 120).await;
        cluster.ros[0].kill();
        read_pairs(&mut watch, &mut delivered, 200).await;
    });

    // The watch is on the RW now.
    cluster.ros[0].start().await;
    cluster.ros[0].attached().await;
    write_pairs(&client.with_commit(CommitMode::Flushed(1)), 1).await;
    cluster.rw.pause();
    client.promote(&Promotion { rw_is_fenced: true, ..Promotion::default() }).await.unwrap();
    let promoted = cluster.ros[0].unrecorded_client().await;
    tokio::join!(write_pairs(&promoted, 10), read_pairs(&mut watch, &mut delivered, 222));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_node_repeats_nothing_and_completes_no_earlier_state() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let proxy = Proxy::start(cluster.rw.address()).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    let rw = cluster.rw.reader().await;
    let ro = cluster.ros[0].reader().await;
    write_pairs(&rw.with_commit(CommitMode::Applied(1)), 1).await;
    proxy.set(Mode::Held);
    write_pairs(&rw, 1).await;
    let mut watch = rw.watch_prefix(PrefixCursor::new(""));
    for _ in 0..4 {
        next(&mut watch).await.unwrap();
    }

    // The consumer has the second commit's entries in `a`, but not those in `b`.
    let mut watch = ro.watch_prefix(stored(&watch));
    let early = timeout(Duration::from_millis(500), watch.next()).await;
    assert!(early.is_err(), "{early:?}");
    proxy.set(Mode::Open);
    assert_eq!(until_complete(&mut watch).await, ["b 0", "b 1", "b 2", "b 3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_ends_only_the_watches_that_passed_a_lost_change() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let shards @ [_, lost, replaced, undeleted] = &["intact", "lost", "replaced", "undeleted"].map(name);
    let first = shards.iter().fold(Commit::new(), |commit, shard| commit.append(shard, "x"));
    committed(&client.with_commit(CommitMode::Flushed(1)), first).await;
    cluster.ros[0].kill();
    let mut watches = shards.each_ref().map(|shard| client.watch_prefix(PrefixCursor::new(shard.as_str())));
    for watch in &mut watches {
        until_complete(watch).await;
    }
    committed(&client, Commit::new().append(lost, "old").append(replaced, "old").delete(undeleted)).await;
    for watch in &mut watches[1..] {
        assert_eq!(until_complete(watch).await.len(), 1);
    }
    let cursors = watches.map(|watch| stored(&watch));

    cluster.rw.kill();
    cluster.ros[0].start().await;
    client.promote(&Promotion::default()).await.unwrap();
    let client = cluster.ros[0].unrecorded_client().await;
    committed(&client, Commit::new().append(&shards[0], "new").append(replaced, "new")).await;
    let [mut intact, changed @ ..] = cursors.map(|cursor| client.watch_prefix(cursor));
    assert_eq!(until_complete(&mut intact).await, ["intact 1"]);
    for mut watch in changed {
        let result = next(&mut watch).await;
        assert!(
            matches!(&result, Err(PrefixWatchError::Client(error)) if error.is_history_changed()),
            "{result:?}"
        );
    }
}

/// The entries of `z` are the same in both branches, and displace that of `a` from the cursor's recent ones.
#[tokio::test(flavor = "multi_thread")]
async fn e6_a_cursor_does_not_resume_after_a_rollback_that_repeats_its_lsns() {
    let mut cluster = Cluster::start(&[("entry-bytes-max", "1MiB"), ("ring-bytes", "4MiB")], &[]).await;
    cluster.history().waive("the test rolls the log back");
    let client = cluster.unrecorded_client().await;
    let backup = cluster.dir.path().join("backup");
    committed(&client, (0..1000).fold(Commit::new(), |commit, _| commit.append(&name("z"), "x"))).await;
    cluster.rw.kill();
    headwater_harness::files::copy_all(&cluster.rw.data_dir(), &backup).unwrap();
    cluster.rw.start().await;
    let lsn = committed(&cluster.unrecorded_client().await, Commit::new().append(&name("a"), "same")).await;
    let mut watch = client.watch_prefix(PrefixCursor::new(""));
    assert_eq!(until_complete(&mut watch).await.len(), 1001);
    let cursor = stored(&watch);
    assert!(until_complete(&mut client.watch_prefix(cursor.clone())).await.is_empty());

    cluster.rw.kill();
    std::fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    std::fs::rename(backup, cluster.rw.data_dir()).unwrap();
    cluster.rw.start().await;
    let client = cluster.unrecorded_client().await;
    assert_eq!(committed(&client, Commit::new().append(&name("a"), "size")).await, lsn);
    let result = next(&mut client.watch_prefix(cursor)).await;
    assert!(
        matches!(&result, Err(PrefixWatchError::Client(error)) if error.is_history_changed()),
        "{result:?}"
    );
}
