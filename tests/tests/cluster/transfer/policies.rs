//! Retention policies are neither exported nor imported.

use std::fs;

use headwater_client::RetentionPolicy;
use headwater_protocol::Error;
use headwater_protocol::request::Request;
use headwater_protocol::retention::SHARD;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::{Action, NodeExt, committed, shard as name};
use serde_json::json;

use super::interleave::{Export, scanned};
use super::snapshot::pairs;
use super::{contents, headwater, succeed};

#[tokio::test(flavor = "multi_thread")]
async fn an_export_omits_them_and_warns_only_if_one_limits_its_shards() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    committed(&client, pairs(&["a"])).await;
    let expected = contents(&cluster).await;
    client.set_retention(&RetentionPolicy::new("").with_max_entries(9)).await.unwrap();
    // A snapshot, a fallback from the start, and a fallback that lists the shards again after it lost its watch.
    for (is_snapshot, mut watches) in [(true, 1), (false, 0), (false, 1)] {
        let mut disconnects = !is_snapshot && watches > 0;
        let export = Export::interleaved(cluster.rw.address(), async |request| match request {
            Request::WatchPrefix { .. } if watches == 0 => {
                Action::Refuse(Error::InvalidArgument("none".into()))
            }
            Request::WatchPrefix { .. } => {
                watches -= 1;
                Action::Forward
            }
            _ if scanned(&request).is_some() && std::mem::take(&mut disconnects) => Action::Disconnect,
            _ => Action::Forward,
        })
        .await;
        assert_eq!((export.report["lsn"].is_u64(), &export.report["exported"]), (is_snapshot, &json!(1)));
        assert!(export.stderr.contains("omits the retention policies"), "{}", export.stderr);
        assert_eq!(export.contents().await, expected);
    }
    assert!(
        Export::run(cluster.rw.address(), "export . --prefix a").await.stderr.contains("omits the retention")
    );
    client.set_retention(&RetentionPolicy::new("a")).await.unwrap();
    let export = Export::run(cluster.rw.address(), "export .").await;
    assert_eq!((&export.report["exported"], &*export.stderr), (&json!(1), ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_skips_those_that_an_earlier_release_exported() {
    let (source, target) = tokio::join!(Cluster::start(&[], &[]), Cluster::start(&[], &[]));
    committed(&source.rw.unrecorded_client().await, pairs(&["@pg/.renamed", "a"])).await;
    let dir = source.dir.path();
    succeed(&source, dir, &["export", "out"]);
    let manifest = dir.join("out/_headwater-export.json");
    fs::write(&manifest, fs::read_to_string(&manifest).unwrap().replace("@pg/.renamed", SHARD)).unwrap();
    let (code, report, stderr) = headwater(&target, dir, &["import", "out"]);
    assert!(code == 0 && report["verified"] == true && report["ignored"] == 1, "{report}");
    assert!(stderr.contains("warning: skipped @pg/.retention"), "{stderr}");
    assert_eq!(Vec::from_iter(contents(&target).await.into_keys()), [name("a")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_warns_if_one_limits_its_shards() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.unrecorded_client().await;
    let dir = cluster.dir.path();
    committed(&client, pairs(&["@pg/s.t/a", "a", "b"])).await;
    succeed(&cluster, dir, &["export", "out"]);
    client.set_retention(&RetentionPolicy::new("").with_max_entries(9)).await.unwrap();
    for (exempt, warns) in [("a", true), ("b", false)] {
        client.set_retention(&RetentionPolicy::new(exempt)).await.unwrap();
        let (code, _, stderr) = headwater(&cluster, dir, &["import", "out"]);
        assert_eq!((code, stderr.contains("keeps at most 9 entries")), (0, warns), "{stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_that_cannot_read_them_warns_and_succeeds() {
    let cluster = Cluster::start(&[], &[]).await;
    committed(&cluster.rw.unrecorded_client().await, pairs(&["a"])).await;
    let export = Export::interleaved(cluster.rw.address(), async |request| match request {
        Request::Retention { .. } => Action::Refuse(Error::InvalidArgument("unreadable".into())),
        _ => Action::Forward,
    })
    .await;
    assert!(export.stderr.contains("cannot check the retention policies"), "{}", export.stderr);
    assert_eq!(export.report["exported"], 1);
}
