//! ROs with little memory, and role changes at the quota.

use std::time::Duration;

use headwater_protocol::Consistency;
use headwater_protocol::status::ProblemKind::ReplicaTooSmall;
use headwater_protocol::status::Role;
use headwater_tests::cluster::assert_rejected_as_behind;
use headwater_tests::kit::{
    NodeExt, cli, http_get, seqno, shard as name, until_cleared, until_shown, with_stacks,
};

use super::*;

async fn caught_up(ro: &Node, rw: &Node) {
    let visible = rw.status().await.positions.visible;
    ro.until("it has caught up", |status| status.positions.applied >= visible).await;
}

async fn assert_too_small(ro: &Node) {
    until_shown(ro, ReplicaTooSmall).await;
    ro.logged("the data does not fit in memory; replication stopped").await;
    let connection = ro.direct().await;
    let shard = name("s");
    assert_rejected_as_behind(connection.head(&shard, Consistency::Strong, Duration::from_millis(100))).await;
    let (code, why) = http_get(&ro.http_address().await, "/readyz", "").await;
    assert!(code == 503 && why.contains("memory"), "{code} {why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_ro_reports_its_quota_until_it_has_more_memory() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.limit_memory("ro-node", 'd', with_stacks(80));
    ro.start().await;
    ro.attached().await;
    assert_eq!(fill(&rw, "s", LARGE, 360).await, 360);
    assert_too_small(&ro).await;
    ro.restart().await;
    assert_too_small(&ro).await;
    ro.kill();
    ro.limit_memory("ro-node", 'd', with_stacks(240));
    ro.start().await;
    caught_up(&ro, &rw).await;
    until_cleared(&ro, ReplicaTooSmall).await;
}

/// Its log may hold the only copy of acknowledged writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_ro_can_be_promoted_and_then_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.set("memory-quota", "1MiB").start().await;
    ro.attached().await;
    assert_eq!(fill(&rw, "s", LARGE, 5).await, 5);
    assert_too_small(&ro).await;
    rw.kill();
    cli("promote --force").nodes(ro.address()).run().await.expect_code(0);
    assert_eq!(ro.until("it is the RW", |status| status.role == Role::Rw).await.entries, 5);
    assert_eq!(fill(&ro, "more", 1, 1).await, 0);
    truncate(&ro, "s", 5).await;
    assert_eq!(fill(&ro, "more", 1, 1).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_nodes_survive_a_rebuild_and_a_switchover_at_the_quota() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.limit_memory("rw-node", 'd', with_stacks(160));
    rw.set("checkpoint-bytes", "1MiB").set("log-keep-bytes", "0").start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.limit_memory("ro-node", 'd', with_stacks(160));
    ro.start().await;
    let count = fill(&rw, "z", LARGE, 1000).await;
    caught_up(&ro, &rw).await;
    ro.kill();

    // The RO still has `z` when it loads a checkpoint that is full of another shard.
    let behind = rw.status().await.positions.visible.unwrap().get();
    let has_log = |file: std::io::Result<std::fs::DirEntry>| {
        let name = file.unwrap().file_name().into_string().unwrap();
        name.split_once('.').is_some_and(|(lsn, kind)| {
            kind != "checkpoint" && lsn.parse().is_ok_and(|lsn: u64| lsn <= behind)
        })
    };
    truncate(&rw, "z", count).await;
    assert_eq!(fill(&rw, "a", LARGE, count - 8).await, count - 8);
    // The next checkpoint may have begun before `a` was full. The one after it has not.
    let checkpoints = || rw.log().matches("checkpoint written").count();
    let (wanted, churned, mut head) = (checkpoints() + 2, name("churned"), 0);
    while checkpoints() < wanted || std::fs::read_dir(rw.data_dir()).unwrap().any(has_log) {
        assert!(head < 10_000, "the RW does not write checkpoints or delete its log");
        let replace = Commit::new().append(&churned, vec![7; LARGE]).truncate(&churned, seqno(head));
        commit(&rw, replace).await.unwrap();
        head += 1;
    }
    fill(&rw, "rest", LARGE, 1000).await;
    ro.start().await;
    caught_up(&ro, &rw).await;
    assert!(ro.log().contains("dropping the state to load a checkpoint"));

    let entries = rw.status().await.entries;
    cli(&["switchover", "--to", ro.address()]).nodes(rw.address()).run().await.expect_code(0);
    rw.attached().await;
    assert_eq!((rw.status().await.entries, ro.status().await.entries), (entries, entries));
    assert_eq!(fill(&ro, "more", LARGE, 1).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn freed_memory_returns_to_the_system() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.start().await;
    ro.attached().await;
    for (shard, data, count) in [("large", &[7; 100_000][..], 10), ("small", &[7; 500][..], 1500)] {
        let empty = [&rw, &ro].map(allocated_bytes);
        for _ in 0..50 {
            commit(&rw, appends(count, data, |_| name(shard))).await.unwrap();
        }
        caught_up(&ro, &rw).await;
        let full = [&rw, &ro].map(allocated_bytes);
        truncate(&rw, shard, 50 * count).await;
        shrinks(&rw, empty[0], full[0]).await;
        shrinks(&ro, empty[1], full[1]).await;
    }
}
