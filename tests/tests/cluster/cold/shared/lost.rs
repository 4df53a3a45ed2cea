//! H7: a history file without any valid copy loses only its own entries.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use headwater_client::{ClientError, FeedError, FeedStart};
use headwater_embedded::Replica;
use headwater_protocol::status::ProblemKind;
use headwater_protocol::{Consistency, Error};
use headwater_tests::kit::{
    ClusterExt, NodeExt, archived_objects, cli, delete_files, flip_bit, seqno, shard as name,
};
use serde_json::{Value, json};

use super::*;
use crate::cold::replicas::outrun_log;
use crate::fixtures::archive::rfc3339;
use crate::fixtures::history::{SHARDS, assert_entries, assert_serves, corrupt_first_file, fill};

fn short_log(node: &mut Node) -> &mut Node {
    node.set("log-keep-bytes", "128KiB")
}

/// Checks that the node refuses to read the seqnos `lost`, and serves `kept`.
async fn assert_lacks(node: &Node, shard: &str, lost: &[u64], kept: Range<u64>) {
    let connection = node.direct().await;
    let scan = async |from| connection.scan(&name(shard), seqno(from), 100_000, Strong, PATIENCE).await;
    for from in lost {
        let result = scan(*from).await.map(|scan| scan.entries.len());
        assert!(matches!(result, Err(ClientError::Refused(Error::HistoryUnreadable { .. }))), "{result:?}");
    }
    assert_entries(shard, &scan(kept.start).await.unwrap().entries, kept);
}

/// The first seqno after the lost ones of a shard, which start at 0.
fn first_kept(report: &Value, shard: &str) -> u64 {
    let lost = report["lost_entries"].as_array().unwrap().iter().find(|lost| lost["shard"] == shard).unwrap();
    assert_eq!(lost["first"], 0);
    lost["last"].as_u64().unwrap() + 1
}

/// Checks that the node lacks exactly the entries that a salvage has reported.
async fn assert_matches(node: &Node, report: &Value, end: u64) {
    for shard in SHARDS {
        let kept = first_kept(report, shard);
        assert_lacks(node, shard, &[0, kept - 1], kept..end).await;
    }
    assert_eq!(node.history_status().await.corrupt_files, 1);
}

async fn salvage(backup: &Backup, node: &Node, flags: &[&str]) -> Value {
    backup
        .run(&[&["restore", "--salvage", "--to", node.data_dir().to_str().unwrap()], flags].concat(), 0)
        .await
}

fn assert_suggests_salvage(backup: &Backup, to: &Path, code: i32) {
    let output = cli(&["restore", &backup.place, "--to"]).arg(to).run_blocking().expect_code(code);
    assert!(output.stderr.contains("--salvage"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_losing_the_only_offloaded_file_stops_no_offload_checkpoint_or_join() {
    let backup = Backup::new();
    let mut cluster = start(&backup, short_log).await;
    let mut lagging = join(&cluster, &backup, |ro| ro).await;
    fill(&cluster, 0..22).await;
    cluster.rw.on_an_ros_disk(archived(&cluster.rw).await).await;
    lagging.kill();
    fill(&cluster, 22..80).await;
    assert_eq!(offloaded(&cluster.rw).await.offloaded_files, 1);
    cluster.rw.kill();
    delete_files(backup.files());
    cluster.rw.start().await;
    until(&cluster.rw, "it finds the loss", |status| status.corrupt_files == 1).await;
    fill(&cluster, 80..160).await;
    until(&cluster.rw, "it offloads", |status| status.offloaded_files > 1 && status.files == 0).await;
    let end = outrun_log(&cluster, &cluster.rw, 160).await;
    backup.next_checkpoint(&cluster.rw).await;

    let mut full = cluster.ro("full", cluster.rw.address(), "tcp");
    for ro in [&mut lagging, &mut full] {
        ro.start().await;
        ro.attached().await;
    }
    for node in [&cluster.rw, &lagging, &full] {
        assert_lacks(node, "a", &[22], 80..end).await;
        assert!(node.history_status().await.corrupt_files > 0);
    }
    // It had the only copy of these entries, and only in memory. It had not applied the last one.
    assert_entries(
        "a",
        &lagging.direct().await.scan(&name("a"), seqno(0), 22, Strong, PATIENCE).await.unwrap().entries,
        0..22,
    );
    let last = SHARDS[SHARDS.len() - 1];
    let scan = lagging.direct().await.scan(&name(last), seqno(21), 1, Strong, PATIENCE).await.unwrap();
    assert_entries(last, &scan.entries, 21..22);
    lagging.logged("continuing without history that the RW has lost").await;
    assert!(cluster.rw.status().await.archive.unwrap().error.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_a_corrupt_file_without_a_copy_stops_no_join() {
    let mut cluster = Cluster::start(&crate::cold::replicas::SHORT_LOG, &[]).await;
    fill(&cluster, 0..200).await;
    let end = outrun_log(&cluster, &cluster.rw, 200).await;
    cluster.rw.kill();
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    let mut ro = cluster.ro("new", cluster.rw.address(), "tcp");
    ro.start().await;
    ro.attached().await;
    assert_lacks(&ro, "a", &[0], end - 1..end).await;
    assert_eq!(ro.history_status().await.corrupt_files, 1);

    // The second flip repairs the RW's file, and the RO then fetches it.
    cluster.rw.kill();
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    until(&ro, "it has the file", |status| status.corrupt_files == 0).await;
    assert_serves(&ro, 0..end).await;
}

/// Checks that a feed from the beginning fails without delivering a change.
async fn assert_feed_fails(node: &Node) {
    let reader = node.unrecorded_client().await.with_deadline(Duration::from_millis(300));
    let mut feed = reader.feed("a", FeedStart::Beginning, Strong);
    let error = loop {
        match feed.next().await {
            Ok(batch) => assert!(batch.changes.is_empty() && !batch.caught_up),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, FeedError::Client(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_replicas_without_a_disk_join_without_the_entries_of_a_corrupt_file() {
    let mut cluster = Cluster::start(&crate::cold::replicas::SHORT_LOG, &[]).await;
    fill(&cluster, 0..400).await;
    let end = outrun_log(&cluster, &cluster.rw, 400).await;
    cluster.rw.kill();
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    let shard = name("a");
    let writer = cluster.unrecorded_client().await;
    let embedded = Replica::open(cluster.rw.options(), Default::default()).await.unwrap();
    let mut ro = cluster.ro("diskless", cluster.rw.address(), "tcp");
    ro.set("data-dir", "none").start().await;
    ro.attached().await;
    assert_lacks(&ro, "a", &[0], end - 1..end).await;
    assert_feed_fails(&ro).await;
    assert!(ro.status().await.problems().iter().any(|problem| problem.kind == ProblemKind::HistoryCorrupt));
    let bounds = writer.bounds(&[name("a")], Strong).await.unwrap().shards;
    assert_eq!(embedded.bounds(&[name("a")], Strong).await.unwrap().shards, bounds);
    assert_eq!(ro.client(PATIENCE).await.bounds(&[name("a")], Strong).await.unwrap().shards, bounds);

    // The second flip repairs the RW's file. The RW then serves what the embedded replica lacks.
    cluster.rw.kill();
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    fill(&cluster, end..end + 2).await;
    let is_local = async || {
        let before = embedded.status().local_reads;
        assert_entries(
            "a",
            &embedded.scan(&shard, seqno(end), 9, Strong).await.unwrap().entries,
            end..end + 2,
        );
        (embedded.status().local_reads > before).then_some(())
    };
    eventually("the embedded replica serves its entries", is_local).await;
    let remote = embedded.status().remote_reads;
    assert_entries("a", &embedded.scan(&shard, seqno(0), 9, Strong).await.unwrap().entries, 0..9);
    assert_entries("a", &embedded.tail(&shard, 100_000, Strong).await.unwrap().entries, 0..end + 2);
    assert_eq!(embedded.status().remote_reads, remote + 2);

    for shard in SHARDS {
        writer.truncate(&name(shard), seqno(end)).await.unwrap();
    }
    ro.until("the problem ends", |report| report.history.is_none()).await;
    assert_serves(&ro, end..end + 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_a_lagging_ro_without_a_disk_keeps_the_only_copy_of_entries_until_it_is_restarted() {
    let mut cluster = Cluster::start(&crate::cold::replicas::SHORT_LOG, &[]).await;
    let mut ro = cluster.ro("diskless", cluster.rw.address(), "tcp");
    ro.set("data-dir", "none").start().await;
    fill(&cluster, 0..200).await;
    assert_serves(&ro, 0..200).await;
    ro.pause();
    let end = outrun_log(&cluster, &cluster.rw, 200).await;
    cluster.rw.kill();
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    let end = outrun_log(&cluster, &cluster.rw, end).await;
    ro.resume();
    ro.logged("this node's memory may have the only copy").await;
    let scan = ro.direct().await.scan(&name("a"), seqno(0), 200, Consistency::Eventual, PATIENCE).await;
    assert_entries("a", &scan.unwrap().entries, 0..200);
    ro.restart().await;
    ro.attached().await;
    assert_lacks(&ro, "a", &[0], end - 1..end).await;
}

/// Salvages a pruned archive without its first history file, and uses the new cluster.
async fn salvages(damage: fn(&Path), code: i32, is_shared: bool) {
    let (original, new) = (Backup::new(), Backup::new());
    let mut cluster = start(&original, short_log).await;
    let idle = name("idle");
    cluster.unrecorded_client().await.append(&idle, "head".into()).await.unwrap();
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    original.make_prunable(&cluster.rw, Lsn::ZERO).await;
    cluster.rw.kill();
    original.prune(0).await;
    let first = original.files().remove(0);
    damage(&first);

    let mut cluster = Cluster::stopped(&[]);
    assert_suggests_salvage(&original, &cluster.rw.data_dir(), code);
    let flags = if is_shared { &["--offload-to", &new.place][..] } else { &[] };
    let report = salvage(&original, &cluster.rw, flags).await;
    assert_eq!(report["lost_ranges"], json!([{ "from": 0, "to": name_of(&first).to }]));
    assert_eq!(report["lost_entries"].as_array().unwrap().len(), SHARDS.len());
    assert_eq!(report["endangered_heads"], json!([{ "shard": "idle", "seqno": 0 }]));
    drop(original);

    let configure = |node: &mut Node| {
        share(node, &new).set("offload-above", if is_shared { "0" } else { "off" });
    };
    configure(&mut cluster.rw);
    cluster.rw.start().await;
    fill(&cluster, 200..260).await;
    cluster.crash_rw().await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    configure(&mut ro);
    ro.start().await;
    ro.attached().await;
    for node in [&cluster.rw, &ro] {
        assert_matches(node, &report, 260).await;
    }
    assert_feed_fails(&ro).await;
    let export = cli("--deadline 300ms export").arg(cluster.dir.path().join("export"));
    let output = export.nodes(ro.address()).run().await;
    assert!(output.code != 0 && output.stderr.contains(".parquet"), "{output:?}");

    new.next_checkpoint(&cluster.rw).await;
    let mut again = Node::rw(cluster.dir.path(), "again");
    assert_eq!(salvage(&new, &again, &[]).await["lost_entries"], report["lost_entries"]);
    again.start().await;
    assert_matches(&again, &report, 260).await;

    let writer = cluster.unrecorded_client().await;
    let kept = first_kept(&report, "a");
    for shard in SHARDS {
        writer.truncate(&name(shard), seqno(first_kept(&report, shard))).await.unwrap();
    }
    for node in [&cluster.rw, &ro] {
        until(node, "the problem ends", |status| status.corrupt_files == 0).await;
        assert_lacks(node, "a", &[], kept..260).await;
    }
    // The rewritten file has the old head, which is evicted once it has a successor.
    writer.append(&idle, "next".into()).await.unwrap();
    fill(&cluster, 260..340).await;
    new.next_checkpoint(&cluster.rw).await;
    let mut complete = Node::rw(cluster.dir.path(), "complete");
    new.run(&["restore", "--to", complete.data_dir().to_str().unwrap()], 0).await;
    complete.start().await;
    assert_lacks(&complete, "a", &[], kept..340).await;
    let scan = complete.direct().await.scan(&idle, seqno(0), 9, Strong, PATIENCE).await.unwrap();
    assert_eq!(Vec::from_iter(scan.entries.into_iter().map(|entry| entry.data)), ["head", "next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_a_salvage_restores_all_but_a_corrupt_file() {
    salvages(flip_bit, 6, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_a_salvage_offloads_all_but_a_missing_file() {
    salvages(|file| delete_files([file]), 1, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_ends_at_corrupt_log_and_uses_the_log_in_place_of_other_damage() {
    let backup = Backup::new();
    let mut cluster = start(&backup, |rw| rw.set("log-keep-bytes", "1GiB")).await;
    fill(&cluster, 0..100).await;
    offloaded(&cluster.rw).await;
    backup.checkpoint_after(&cluster.rw, Lsn::ZERO).await;
    cluster.rw.set("checkpoint-bytes", "1GiB");
    cluster.crash_rw().await;
    fill(&cluster, 100..102).await;
    let intact = archived(&cluster.rw).await;
    fill(&cluster, 102..104).await;
    let end = archived(&cluster.rw).await.to_string();
    cluster.rw.kill();
    flip_bit(archived_objects(backup.place.as_ref(), ".log").last().unwrap());
    flip_bit(&backup.files()[0]);

    let now = rfc3339(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
    for (index, until) in [&[][..], &["--lsn", &end], &["--time", &now]].into_iter().enumerate() {
        let mut node = Node::rw(cluster.dir.path(), &format!("restored-{index}"));
        assert_suggests_salvage(&backup, &node.data_dir(), 6);
        let report = salvage(&backup, &node, until).await;
        assert!(report["lsn"] == intact.get() && report["is_cut_short"] == true, "{report}");
        assert!(
            report["lost_ranges"] == json!([]) && report["damage"].to_string().contains(".log"),
            "{report}"
        );
        node.start().await;
        assert_serves(&node, 0..102).await;
        // The last restore has no checkpoint to start from.
        if index == 1 {
            archived_objects(backup.place.as_ref(), ".checkpoint").iter().for_each(|file| flip_bit(file));
        }
    }
}
