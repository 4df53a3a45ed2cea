//! Elections in a cluster that has an archive, or was restored from one.

use std::fs;
use std::path::Path;

use headwater_protocol::status::Role;
use headwater_protocol::{CommitMode, Consistency, Epoch};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, free_port};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{NodeExt, cli, shard, until_new_rw};

use super::SHORT_TTL;
use crate::fixtures::failover::append;

/// An RW and an RO, with one archived write.
async fn archived(etcd: &Etcd, ttl: &str, archive: &Path) -> Cluster {
    fs::create_dir(archive).unwrap();
    let archive = archive.to_str().unwrap();
    let flags =
        [("etcd", etcd.endpoint()), ("etcd-ttl", ttl), ("archive", archive), ("archive-every", "50ms")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let lsn = append(&cluster.client().await, "one").await;
    cluster.rw.until_archived(lsn).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_handover_at_shutdown_does_not_wait_for_the_archive() {
    let (etcd, dir) = (Etcd::start().await, tempfile::tempdir().unwrap());
    let mut cluster = archived(&etcd, "60s", &dir.path().join("archive")).await;
    fs::rename(dir.path().join("archive"), dir.path().join("away")).unwrap();
    append(&cluster.client().await, "two").await;
    cluster.rw.terminate();
    until_new_rw(&[&cluster.ros[0]], Epoch::new(1)).await;
    cluster.rw.exited().await;
    let log = cluster.rw.log();
    let at = |line| log.find(line).expect(line);
    assert!(at("etcd leader lease released") < at("the archive is incomplete"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_copy_leaves_the_originals_key_alone_and_can_replace_it() {
    let (etcd, dir) = (Etcd::start().await, tempfile::tempdir().unwrap());
    let archive = dir.path().join("archive");
    let mut original = archived(&etcd, SHORT_TTL, &archive).await;
    let mut copy = Node::rw(dir.path(), "copy");
    cli("restore").arg(&archive).arg("--to").arg(copy.data_dir()).run().await.expect_code(0);
    copy.set("etcd", etcd.endpoint()).set("etcd-ttl", SHORT_TTL).start().await;
    let problem = |report: &headwater_protocol::status::NodeStatus| report.health.etcd_error.clone();
    copy.until("it explains", |report| problem(report).is_some_and(|why| why.contains("another id"))).await;

    for node in [&mut original.ros[0], &mut original.rw] {
        node.terminate();
        node.exited().await;
    }
    copy.until("it serves", |status| status.role == Role::Rw).await;
    assert!(etcd.connect().await.get("/headwater/headwater/rw", None).await.unwrap().kvs().is_empty());
    copy.until("the original is gone", |report| problem(report).is_none()).await;
    // This RO can find its RW only through etcd.
    let mut ro = Node::ro(dir.path(), "ro", &format!("127.0.0.1:{}", free_port()), "tcp");
    ro.set("etcd", etcd.endpoint()).set("etcd-ttl", SHORT_TTL).start().await;
    ro.attached().await;
    append(&copy.client(PATIENCE).await, "only in the copy").await;

    original.rw.start().await;
    original.ros[0].start().await;
    until_new_rw(&Vec::from_iter(original.nodes()), Epoch::new(1)).await;
    let head = original.client().await.head(&shard("s"), Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "one");
    until_new_rw(&[&copy, &ro], Epoch::NONE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f21_a_restored_node_is_elected_with_the_restored_mode() {
    let etcd = Etcd::start().await;
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    drop(archived(&etcd, SHORT_TTL, &archive).await);
    let mut node = Node::rw(dir.path(), "restored");
    cli("restore --commit-mode flushed:1 --to").arg(node.data_dir()).arg(&archive).run().await.expect_code(0);
    node.set("etcd", etcd.endpoint()).set("etcd-ttl", SHORT_TTL).set("commit", "local").start().await;
    let status = node.until("it is elected", |status| status.role == Role::Rw).await;
    assert_eq!(status.commit, Some(CommitMode::Flushed(1)));
}
