//! Exports, imports and prefix watches over evicted entries.

use std::collections::BTreeMap;

use headwater_client::{Options, PrefixCursor, PrefixEvent, ReadFrom};
use headwater_protocol::request::Request::Scan;
use headwater_protocol::{Error, Lsn};
use headwater_tests::cluster::connect;
use headwater_tests::kit::{
    Action, ClusterExt, NodeExt, cli_at, committed, interleave, options_at, seqno, shard as name,
};
use serde_json::Value;

use super::*;
use crate::fixtures::history::{SHARDS, TINY, assert_entries, assert_serves, fill};

/// Runs `export` or `import` on a directory of the cluster.
async fn transfer(cluster: &Cluster, address: &str, command: &str) -> Value {
    let (code, report) =
        cli_at(address, &format!("{command} {}/export", cluster.dir.path().display())).json().await;
    assert_eq!(code, 0, "{report}");
    report
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_under_writes_is_a_snapshot_and_imports_into_little_memory() {
    // An import's first batch exceeds this quota.
    let small = [
        ("memory-quota", "128KiB"),
        ("entry-bytes-max", "256KiB"),
        ("ring-bytes", "4MiB"),
        ("segment-bytes", "1MiB"),
    ];
    let (source, target) = tokio::join!(Cluster::start(&TINY, &[]), Cluster::start(&small, &[]));
    fill(&source, 0..200).await;
    // This makes the shards' sizes estimates.
    let cuts = SHARDS.iter().fold(Commit::new(), |commit, shard| commit.truncate(&name(shard), seqno(33)));
    let lsn = committed(&source.unrecorded_client().await, cuts).await;
    let mut end = 200;
    let write = async |request| {
        if let Scan { .. } = request {
            fill(&source, end..end + 30).await;
            end += 30;
        }
        Action::Forward
    };
    let report =
        interleave(source.rw.address(), async |relay| transfer(&source, relay, "export").await, write).await;
    assert_eq!((report["lsn"].as_u64(), end), (Some(lsn.get()), 320));
    // The second import compares the files with the evicted entries.
    for _ in 0..2 {
        transfer(&source, target.rw.address(), "import").await;
    }
    assert!(target.rw.history_status().await.read_bytes > 0);
    assert_serves(&target.rw, 33..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_and_prefix_watches_leave_a_node_that_cannot_read_its_history() {
    let cluster = Cluster::start_of_equals(&TINY, &["tcp", "tcp"]).await;
    fill(&cluster, 0..150).await;
    for ro in &cluster.ros {
        assert_serves(ro, 0..150).await;
        // No repair can undo this.
        let dir = ro.data_dir().join(layers::DIRECTORY);
        ro.pause();
        fs::remove_dir_all(&dir).unwrap();
        fs::write(&dir, "not a directory").unwrap();
        ro.resume();
    }
    let ro = &cluster.ros[0];
    let refusals = async || ro.status().await.errors.get("replica-behind").copied().unwrap_or(0);

    let report = transfer(&cluster, cluster.rw.address(), "export").await;
    assert!(report["lsn"].is_u64() && report["entries"] == 600, "{report}");
    let refused = refusals().await;
    assert!(refused > 0);

    let nodes = cluster.nodes().map(|node| node.address().to_owned()).collect();
    let options = Options { nodes, read_from: ReadFrom::Replicas, forward_to_rw: true, ..options_at("") };
    let mut watch = connect(options).await.watch_prefix(PrefixCursor::new(""));
    let mut entries = BTreeMap::<_, Vec<_>>::new();
    while let PrefixEvent::Entry { shard, entry } = watch.next().await.unwrap().unwrap() {
        entries.entry(shard).or_default().push(entry);
    }
    for shard in SHARDS {
        assert_entries(shard, &entries[&name(shard)], 0..150);
    }
    assert!(refusals().await > refused);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_from_a_slow_disk_reads_smaller_pages() {
    let cluster = Cluster::start(&TINY, &[]).await;
    fill(&cluster, 0..60).await;
    let slow_disk = async |request| match request {
        Scan { bytes_max, .. } if bytes_max > 32 << 10 => {
            Action::Refuse(Error::ReplicaBehind { applied: Lsn::ZERO, why: "timed out".into() })
        }
        _ => Action::Forward,
    };
    let export = async |relay: &str| transfer(&cluster, relay, "export").await;
    let report = interleave(cluster.rw.address(), export, slow_disk).await;
    assert!(report["lsn"].is_u64() && report["entries"] == 240, "{report}");
}
