//! H11: more shard heads than fit in memory.

use futures_util::future::join_all;
use headwater_client::Consistency::Eventual;
use headwater_client::{ClientError, RetentionPolicy, ShardName};
use headwater_embedded::Replica;
use headwater_protocol::Error;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::{ClusterExt, NodeExt, committed, seqno, shard as name};

use super::archive::Backup;
use super::limits::append;
use super::replicas::{SHORT_LOG, new_ro, outrun_log};
use super::*;
use crate::fixtures::history::{TINY, assert_entries, data, files};

/// Their heads take three times [`TINY`].
const STREAMS: u64 = 500;

fn stream(number: u64) -> ShardName {
    name(&format!("s/{number:04}"))
}

/// Appends the entry `seqno` to these streams, without retries.
async fn extend(rw: &Node, streams: Range<u64>, seqno: u64) {
    let rw = rw.direct().await;
    for shards in Vec::from_iter(streams.map(stream)).chunks(4) {
        join_all(shards.iter().map(|shard| append(&rw, shard.as_str(), seqno)))
            .await
            .into_iter()
            .for_each(Result::unwrap);
    }
}

/// Each kind of read takes its own pass, so that it finds most shards idle.
async fn assert_streams(node: &Node, seqnos: Range<u64>) {
    let node = node.direct().await;
    let shards = Vec::from_iter((0..STREAMS).map(stream));
    let (head, mut metas) = (seqnos.end - 1, Vec::new());
    for shard in &shards {
        let scan = node.scan_with_meta(shard, seqno(0), 10, Strong, PATIENCE).await.unwrap();
        assert_entries(shard.as_str(), &scan.result.entries, seqnos.clone());
        metas.push(*scan.metas.last().unwrap());
    }
    let pipelined = join_all(shards.iter().map(|shard| node.head(shard, Strong, PATIENCE))).await;
    let together = node.heads_with_meta(&shards, Strong, PATIENCE).await.unwrap();
    assert_eq!(together.metas, metas);
    for ((shard, one), state) in shards.iter().zip(pipelined).zip(together.result.shards) {
        assert_entries(shard.as_str(), one.unwrap().entry.as_slice(), head..head + 1);
        assert_eq!(state.unwrap().head_data, Some(data(shard.as_str(), head)));
    }
    for (pair, metas) in shards.chunks(2).zip(metas.chunks(2)) {
        assert_eq!(node.head_with_meta(&pair[0], Strong, PATIENCE).await.unwrap().meta(), metas[0]);
        assert_entries(
            pair[1].as_str(),
            &node.tail(&pair[1], 10, Strong, PATIENCE).await.unwrap().entries,
            seqnos.clone(),
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn h11_idle_shards_are_served_after_a_crash_a_join_a_restore_and_retention() {
    let backup = Backup::new();
    let flags = [&SHORT_LOG[..], &[("archive", &backup.place), ("archive-every", "50ms")]].concat();
    let mut cluster = Cluster::start(&flags, &[]).await;
    extend(&cluster.rw, 0..STREAMS, 0).await;
    outrun_log(&cluster, &cluster.rw, 0).await;
    let (mut ro, mut diskless) =
        (new_ro(&cluster, "new"), cluster.ro("diskless", cluster.rw.address(), "tcp"));
    for node in [&mut ro, diskless.set("data-dir", "none")] {
        node.start().await;
        node.attached().await;
    }
    assert_streams(&diskless, 0..1).await;
    extend(&cluster.rw, 0..STREAMS, 1).await;
    assert_streams(&ro, 0..2).await;
    assert!(ro.history_status().await.idle_shards > 100);

    backup.next_checkpoint(&cluster.rw).await;
    let mut restored = Node::rw(cluster.dir.path(), "restored");
    backup.run(&["restore", "--to", restored.data_dir().to_str().unwrap()], 0).await;
    restored.set(TINY[0].0, TINY[0].1).start().await;
    assert_streams(&restored, 0..2).await;

    cluster.crash_rw().await;
    let before = cluster.rw.status().await.entries;
    cluster
        .unrecorded_client()
        .await
        .set_retention(&RetentionPolicy::new("s/").with_max_bytes(1))
        .await
        .unwrap();
    cluster.rw.until("only the heads are left", |status| status.entries == before + 1 - STREAMS).await;
    assert_streams(&cluster.rw, 1..2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h1_neither_writes_nor_heads_in_use_read_a_file() {
    let cluster = Cluster::start(&TINY, &[]).await;
    let client = cluster.unrecorded_client().await;
    let rw = cluster.rw.direct().await;
    let [producer, shard] = ["p", "t"].map(name);
    client.append_once(&producer, 0, &shard, "a".into()).await.unwrap();
    let used = [0, 1, 2, 3].map(stream);
    let read = async || {
        rw.head_with_meta(&used[0], Strong, PATIENCE).await.unwrap();
        join_all([(); 3].map(|()| rw.head(&used[1], Strong, PATIENCE))).await.pop().unwrap().unwrap();
        rw.heads(&used[2..3], Strong, PATIENCE).await.unwrap();
        rw.tail(&used[3], 1, Strong, PATIENCE).await.unwrap();
    };
    for first in (0..STREAMS).step_by(10) {
        extend(&cluster.rw, first..first + 10, 0).await;
        read().await;
    }
    client.append_once(&producer, 1, &shard, "b".into()).await.unwrap();
    let error = client.append_once(&stream(10), 1, &shard, "c".into()).await.unwrap_err();
    assert!(error.to_string().contains("other data than receipts"), "{error}");
    extend(&cluster.rw, 10..STREAMS, 1).await;
    rw.list("", "", 1000, Strong, PATIENCE).await.unwrap();
    let status = cluster.rw.history_status().await;
    assert!(status.idle_shards > 300 && status.read_bytes == 0, "{status:?}");

    // These heads have left meanwhile. A read restores one unless an eviction is in progress.
    eventually("they are back in memory", async || {
        let before = cluster.rw.history_status().await.read_bytes;
        read().await;
        (before > 0 && cluster.rw.history_status().await.read_bytes == before).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_an_unreadable_head_is_an_error_on_nodes_and_embedded_replicas() {
    let mut cluster = Cluster::start(&SHORT_LOG, &[]).await;
    extend(&cluster.rw, 0..STREAMS, 0).await;
    // Recovery would otherwise find the head in the log.
    outrun_log(&cluster, &cluster.rw, 0).await;
    cluster.rw.kill();
    files(&cluster.rw).iter().for_each(|file| fs::remove_file(file).unwrap());
    cluster.rw.start().await;
    let rw = cluster.rw.direct().await;
    let lost = [stream(0)];
    let replica = Replica::open(cluster.rw.options(), Default::default()).await.unwrap();
    for error in
        [rw.head(&lost[0], Strong, PATIENCE).await.err(), rw.heads(&lost, Strong, PATIENCE).await.err()]
    {
        assert!(matches!(error, Some(ClientError::Refused(Error::HistoryUnreadable { .. }))), "{error:?}");
    }
    // The replica's reads go to the RW, and are repeated until the shard has a new head.
    let (head, heads, ()) = tokio::join!(biased; replica.head(&lost[0], Eventual), replica.heads(&lost, Eventual), extend(&cluster.rw, 0..1, 1));
    assert_entries("s/0000", head.unwrap().entry.as_slice(), 1..2);
    assert_eq!(heads.unwrap().shards.remove(0).unwrap().head_data, Some(data("s/0000", 1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_full_of_idle_shards_rejects_appends_and_serves_reads_and_deletions() {
    let cluster = Cluster::start(&[("memory-quota", "64KiB")], &[]).await;
    let rw = cluster.rw.direct().await;
    let mut shards = 0;
    let error = loop {
        match append(&rw, stream(shards).as_str(), 0).await {
            Ok(()) => shards += 1,
            Err(error) => break error,
        }
        assert!(shards < 1000, "the quota does not hold");
    };
    assert!(matches!(error, Error::MemoryQuota(_)) && shards > 600, "{error} after {shards}");
    assert_streams(&cluster.rw, 0..1).await;
    committed(
        &cluster.unrecorded_client().await,
        (0..shards).fold(Commit::new(), |commit, shard| commit.delete(&stream(shard))),
    )
    .await;
    append(&rw, "new", 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn h11_a_quota_full_of_heads_has_room_after_the_upgrade_to_format_4() {
    let count = 190;
    let heads = (0..count).map(stream).map(|shard| (shard.clone(), data(shard.as_str(), 0)));
    let cluster = Cluster::start_from_old_log(&[TINY[0]], &[], 3, heads).await;
    eventually("heads are evicted", async || {
        (cluster.rw.history_status().await.idle_shards > 0).then_some(())
    })
    .await;
    extend(&cluster.rw, count..STREAMS, 0).await;
}
