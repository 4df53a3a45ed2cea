//! H3: a node that resynchronizes keeps the history files that the RW's log shares with its own.

use std::os::unix::fs::MetadataExt;

use headwater_client::Promotion;
use headwater_protocol::Lsn;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::{ClusterExt, NodeExt, committed, shard as name};
use headwater_tests::promotion::promote;

use super::replicas::SHORT_LOG;
use super::*;
use crate::fixtures::history::{assert_serves, fill};

/// Starts a node that must quarantine its log as `kept_in`, and checks that it keeps its files up to `fork`.
async fn assert_reuses(node: &mut Node, kept_in: &str, fork: Lsn, seqnos: Range<u64>) {
    let dir = node.data_dir().join(layers::DIRECTORY);
    let store = layers::LayerStore::open(&node.data_dir(), Default::default()).unwrap();
    let (all, first) = (layers::list(&dir).unwrap(), store.layers()[0].clone());
    assert!(first.name.horizon <= fork);
    let inode = fs::metadata(&first.path).unwrap().ino();
    // Without further files, the node has nothing to compact.
    node.set("memory-quota", "64MiB").start().await;
    node.logged("rebuilt from a checkpoint").await;
    node.attached().await;
    assert_serves(node, seqnos).await;
    assert_eq!(fs::metadata(&first.path).unwrap().ino(), inode);
    let used = layers::list(&dir).unwrap();
    assert!(all.iter().all(|name| name.horizon <= fork || !used.contains(name)));
    let quarantined = layers::list(&node.data_dir().join(kept_in).join(layers::DIRECTORY)).unwrap();
    assert!(store.layers().iter().all(|layer| quarantined.contains(&layer.name)));
}

/// Two nodes with a few files, and their next seqno. The first file of neither contains all of the other's.
async fn with_files() -> (Cluster, u64) {
    let flags = [("evict-above", "300KiB"), SHORT_LOG[1], SHORT_LOG[2]];
    let (cluster, mut end) = (Cluster::start_of_equals(&flags, &["tcp"]).await, 0);
    eventually("both have several files", async || {
        fill(&cluster, end..end + 10).await;
        end += 10;
        let [rw, ro] = [&cluster.rw, &cluster.ros[0]]
            .map(|node| layers::list(&node.data_dir().join(layers::DIRECTORY)).unwrap());
        (rw.first()?.to < ro.last()?.to && ro.first()?.to < rw.last()?.to).then_some(())
    })
    .await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
    (cluster, end)
}

/// Writes until `node` has deleted all its present segments. It leaves no entries, so that no files are merged.
async fn outrun_log(cluster: &Cluster, node: &Node) {
    let client = cluster.unrecorded_client().await;
    let filler = name("filler");
    let newest = node.files("wal").into_iter().max().unwrap();
    eventually("the log is deleted", async || {
        let (head, _) = client.append(&filler, vec![0; 10_000].into()).await.unwrap();
        client.truncate(&filler, head).await.unwrap();
        (!newest.exists()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h3_a_diverged_node_keeps_its_files_from_before_the_fork() {
    let (mut cluster, end) = with_files().await;
    let fork = cluster.rw.status().await.positions.flushed.unwrap();
    cluster.ros[0].kill();
    let writer = cluster.unrecorded_client().await;
    for _ in 0..40 {
        committed(&writer, Commit::new().append(&name("a"), Bytes::from(vec![0; 10_000]))).await;
    }
    eventually("a file has lost writes", async || {
        (cluster.rw.history_status().await.end > fork).then_some(())
    })
    .await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    promote(&cluster.ros[0].client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    std::mem::swap(&mut cluster.rw, &mut cluster.ros[0]);
    outrun_log(&cluster, &cluster.rw).await;
    assert_reuses(&mut cluster.ros[0], "diverged-1", fork, 0..end).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h3_a_node_with_a_corrupt_log_keeps_its_files() {
    let (mut cluster, end) = with_files().await;
    outrun_log(&cluster, &cluster.ros[0]).await;
    cluster.ros[0].kill();
    outrun_log(&cluster, &cluster.rw).await;
    cluster.ros[0].files("wal").iter().for_each(|file| fs::write(file, "corrupt").unwrap());
    assert_reuses(&mut cluster.ros[0], "damaged-1", Lsn::new(u64::MAX), 0..end).await;
}
