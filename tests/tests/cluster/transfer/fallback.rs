//! An export that cannot be a snapshot succeeds, and says so.

use std::fs;
use std::process::Command;

use headwater_client::Commit;
use headwater_protocol::Error;
use headwater_protocol::request::Request;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::{Action, HeldRequest, NodeExt, Relay, committed, seqno, shard as name};
use serde_json::{Value, json};

use super::contents;
use super::interleave::{Export, scanned};
use super::snapshot::pairs;

async fn assert_fell_back(export: &Export, cluster: &Cluster, why: &str) {
    let Export { report, stderr, .. } = export;
    assert_eq!(report.get("lsn"), Some(&Value::Null));
    assert!(stderr.contains("warning: the export is not a snapshot") && stderr.contains(why), "{stderr}");
    assert_eq!(export.contents().await, contents(cluster).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_prefix_watch_a_shard_that_is_deleted_meanwhile_is_left_out() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    committed(&client, pairs(&["before-head", "before-scan", "kept"])).await;
    let why = "no prefix watches";
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        let shard = match request {
            Request::WatchPrefix { .. } => return Action::Refuse(Error::InvalidArgument(why.into())),
            Request::Head { shard, .. } if shard.as_str() == "before-head" => shard,
            Request::Scan { shard, .. } if shard.as_str() == "before-scan" => shard,
            _ => return Action::Forward,
        };
        client.delete(&shard).await.unwrap();
        Action::Forward
    })
    .await;
    assert_eq!(export.report["exported"], 1);
    assert_eq!(export.report["deleted"], json!(["before-head", "before-scan"]));
    assert_fell_back(&export, &cluster, why).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn truncations_that_overtake_every_scan() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    committed(&client, pairs(&["busy", "idle"])).await;
    let (mut cut, mut idle_scans) = (0, 0);
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        match scanned(&request) {
            Some(("busy", _)) => {
                cut += 2;
                committed(&client, pairs(&["busy"]).truncate(&name("busy"), seqno(cut))).await;
            }
            Some(_) => idle_scans += 1,
            None => {}
        }
        Action::Forward
    })
    .await;
    assert_fell_back(&export, &cluster, "repeatedly truncated or deleted").await;
    assert_eq!(idle_scans, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_is_lost_at_every_snapshot() {
    let cluster = Cluster::start(&[], &[]).await;
    committed(&cluster.rw.unrecorded_client().await, pairs(&["a"])).await;
    let mut is_watching = false;
    let export = Export::interleaved(cluster.rw.address(), async |request| {
        is_watching |= matches!(request, Request::WatchPrefix { .. });
        let is_lost = scanned(&request).is_some() && std::mem::take(&mut is_watching);
        if is_lost { Action::Disconnect } else { Action::Forward }
    })
    .await;
    assert_fell_back(&export, &cluster, "was lost").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_does_not_mix_two_histories() {
    // The export either finds no new reader, or has lost its node too often.
    for (last_scan, refuses_watch, why) in [(1, true, "no prefix watches"), (5, false, "was lost")] {
        let mut cluster = Cluster::start(&[], &[]).await;
        let [a, deleted, lost, revived, z] = &["a", "deleted", "lost", "revived", "z"].map(name);
        committed(&cluster.rw.unrecorded_client().await, pairs(&["revived", "z"]).append(deleted, "x")).await;
        cluster.rw.kill();
        let (data, backup) = (cluster.rw.data_dir(), cluster.dir.path().join("backup"));
        assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
        cluster.rw.start().await;
        let write = |data: &'static str| Commit::new().append(a, data).append(z, data);
        committed(&cluster.rw.unrecorded_client().await, write("old").append(lost, "old").delete(revived))
            .await;
        let (rw, mut scans) = (cluster.rw.address().to_owned(), 0);
        let export = Export::interleaved(&rw, async |request| {
            if refuses_watch && scans > 0 && matches!(request, Request::WatchPrefix { .. }) {
                return Action::Refuse(Error::InvalidArgument(why.into()));
            }
            if scanned(&request).is_none() || scans == last_scan {
                return Action::Forward;
            }
            scans += 1;
            if scans == last_scan {
                cluster.rw.kill();
                fs::remove_dir_all(&data).unwrap();
                fs::rename(&backup, &data).unwrap();
                cluster.rw.start().await;
                committed(&cluster.rw.unrecorded_client().await, write("new").delete(deleted)).await;
                // Starts a later epoch, as a failover does.
                cluster.crash_rw().await;
            }
            Action::Disconnect
        })
        .await;
        assert_fell_back(&export, &cluster, why).await;
        assert_eq!(export.report["deleted"], json!(["deleted"]));
        assert!(export.stderr.contains("warning: the cluster lost shard lost "), "{}", export.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_selects_the_same_shards_with_and_without_a_snapshot() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    committed(&client, pairs(&["p/a", "p/b"])).await;
    let expected = contents(&cluster).await;
    committed(&client, pairs(&["a", "p", "q"])).await;
    let refuse_watches = |held: HeldRequest| async move {
        match &held.request {
            Request::WatchPrefix { .. } => Err(std::io::ErrorKind::Unsupported.into()),
            _ => held.respond(&held.execute().await?).await,
        }
    };
    let without_snapshot = Relay::with_hook(cluster.rw.address(), refuse_watches).await;
    for (node, is_snapshot) in [(cluster.rw.address(), true), (without_snapshot.address(), false)] {
        let export = Export::run(node, "export . --prefix p/").await;
        assert_eq!(!export.report["lsn"].is_null(), is_snapshot);
        assert_eq!(export.contents().await, expected);
        assert!(Export::run(node, "export . --prefix x").await.stderr.contains("no shard matches --prefix"));
    }
}
