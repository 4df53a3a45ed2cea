//! Reads across memory and history files.

use headwater_client::ClientError;
use headwater_protocol::Error;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::{ClusterExt, NodeExt, seqno, shard as name};

use super::*;
use crate::fixtures::history::{
    SHARDS, TINY, assert_entries, assert_serves, corrupt_first_file, data, entries_below, files, fill,
};

#[tokio::test(flavor = "multi_thread")]
async fn ten_times_the_quota_is_served_by_every_node_and_after_a_crash() {
    let mut cluster = Cluster::start_of_equals(&TINY, &["tcp"]).await;
    for end in [600, 1200] {
        fill(&cluster, end - 600..end).await;
        for node in cluster.nodes() {
            assert_serves(node, 0..end).await;
            let report = node.status().await;
            assert_eq!(report.entries, 4 * end);
            assert!(report.history.as_ref().unwrap().entries > 4 * end - 400, "{:?}", report.history);
            assert!(!report.memory.unwrap().exhausted);
        }
        cluster.ros[0].kill();
        cluster.rw.restart().await;
        cluster.ros[0].start().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_tails_and_watches_equal_those_of_a_node_that_evicts_nothing() {
    let mut cluster = Cluster::start(&TINY, &[]).await;
    let mut resident = cluster.ro("resident", cluster.rw.address(), "tcp");
    resident.set("memory-quota", "off").start().await;
    cluster.ros.push(resident);
    fill(&cluster, 0..800).await;
    let cold = cluster.rw.direct().await;
    let hot = cluster.ros[0].direct().await;
    let shard = name("b");
    assert_eq!(cold.truncate(&shard, seqno(33), PATIENCE).await.unwrap().removed, 33);
    for limit in [0, 1, 7, 100, 766, 767, 768, 100_000] {
        let tail = async |node: &Connection| {
            let tail = node.tail_with_meta(&shard, limit, Strong, PATIENCE).await.unwrap();
            (tail.result.entries, tail.result.more, tail.metas)
        };
        assert!(tail(&cold).await == tail(&hot).await, "tail of {limit}");
        for from in [0, 33, 34, 400, 750, 799, 800] {
            let scan = async |node: &Connection| {
                let scan = node.scan_with_meta(&shard, seqno(from), limit, Strong, PATIENCE).await.unwrap();
                (scan.result.entries, scan.result.more, scan.metas)
            };
            assert!(scan(&cold).await == scan(&hot).await, "{limit} from {from}");
        }
    }
    let mut watch = cold.watch_with_meta(&shard, seqno(33)).await.unwrap();
    fill(&cluster, 800..1000).await;
    for (entry, meta) in hot.scan_with_meta(&shard, seqno(0), 1000, Strong, PATIENCE).await.unwrap().entries()
    {
        assert_eq!(watch.next_with_meta().await.unwrap().unwrap(), (entry.clone(), meta));
    }
    assert!(cluster.rw.history_status().await.read_bytes > 0 && files(&cluster.ros[0]).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn truncates_free_the_disk_and_sizes_become_exact() {
    let cluster = Cluster::start_of_equals(&TINY, &["tcp"]).await;
    fill(&cluster, 0..1000).await;
    for shard in SHARDS {
        cluster.unrecorded_client().await.truncate(&name(shard), seqno(801)).await.unwrap();
    }
    let live: u64 = (801..1000).flat_map(|seqno| SHARDS.map(|shard| data(shard, seqno).len() as u64)).sum();
    for node in cluster.nodes() {
        node.until("the size is exact", |status| status.data_bytes == live).await;
        let on_disk = || files(node).iter().flat_map(fs::metadata).map(|file| file.len()).sum::<u64>();
        eventually("the files shrink", async || (on_disk() < live * 22 / 10).then_some(())).await;
        assert_serves(node, 801..1000).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_without_another_copy_only_reads_of_the_corrupt_entries_fail() {
    let mut cluster = Cluster::start(&TINY, &[]).await;
    fill(&cluster, 0..400).await;
    cluster.rw.kill();
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    // No read is needed to find it.
    eventually("it is found", async || (cluster.rw.history_status().await.corrupt_files == 1).then_some(()))
        .await;
    let rw = cluster.rw.direct().await;
    match rw.scan(&name("a"), seqno(0), 1000, Strong, PATIENCE).await {
        Err(ClientError::Refused(Error::HistoryUnreadable { why, .. })) => {
            assert!(why.contains("checksum"), "{why}")
        }
        other => panic!("{:?}", other.map(|scan| scan.entries.len())),
    }
    fill(&cluster, 400..800).await;
    assert_entries(
        "a",
        &rw.scan(&name("a"), seqno(200), 1000, Strong, PATIENCE).await.unwrap().entries,
        200..800,
    );
    for shard in SHARDS {
        rw.truncate(&name(shard), seqno(400), PATIENCE).await.unwrap();
    }
    eventually("it is dropped", async || {
        (cluster.rw.history_status().await.corrupt_files == 0).then_some(())
    })
    .await;
    assert_serves(&cluster.rw, 400..800).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_replica_copies_evicted_entries() {
    let (cluster, _) = crate::fixtures::embedded::start(&TINY).await;
    fill(&cluster, 0..400).await;
    let replica = headwater_embedded::Replica::open(cluster.rw.options(), Default::default()).await.unwrap();
    replica.head(&name("a"), Strong).await.unwrap();
    let copied = cluster.rw.history_status().await.read_bytes;
    assert!(copied > 1 << 20);
    for shard in SHARDS {
        let scan = replica.scan(&name(shard), seqno(0), 1000, headwater_client::Consistency::Eventual).await;
        assert_entries(shard, &scan.unwrap().entries, 0..400);
    }
    assert_eq!(cluster.rw.history_status().await.read_bytes, copied, "the scans went to the RW");
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_of_an_older_format_are_evicted_after_the_upgrade() {
    let mut cluster =
        Cluster::start_from_old_log(&[("evict-above", "64KiB")], &[], 1, entries_below(200)).await;
    fill(&cluster, 200..300).await;
    eventually("they are evicted", async || (cluster.rw.history_status().await.entries > 1000).then_some(()))
        .await;
    cluster.crash_rw().await;
    let scan =
        cluster.rw.direct().await.scan_with_meta(&name("c"), seqno(0), 1000, Strong, PATIENCE).await.unwrap();
    assert_entries("c", &scan.result.entries, 0..300);
    assert!(scan.entries().all(|(entry, meta)| meta.is_some() == (entry.seqno.get() >= 200)));
}
