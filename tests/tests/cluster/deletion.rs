//! Deleting and recreating shards, through the client and the CLI.

use std::fs;

use headwater_client::{ClientError, Commit, Consistency, Seqno};
use headwater_protocol::Error;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::{ClusterExt, cli_at, committed, scan_data, seqno, shard as name};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn no_stale_write_succeeds_after_a_deletion() {
    let mut cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("s");
    assert_eq!(client.delete(&shard).await, Err(ClientError::Refused(Error::UnknownShard)));
    assert_eq!(client.recreate(&shard, "x".into()).await, Err(ClientError::Refused(Error::UnknownShard)));
    committed(&client, Commit::new().append(&shard, "0").append(&shard, "1")).await;
    assert_eq!(client.recreate(&shard, "x".into()).await, Err(Error::NotEmpty { head: seqno(1) }.into()));
    assert_eq!(client.delete(&shard).await.unwrap().removed, 2);
    cluster.crash_rw().await;

    assert_eq!(client.head(&shard, Consistency::Strong).await.unwrap().entry, None);
    assert!(client.list("", "", 10, Consistency::Strong).await.unwrap().shards.is_empty());
    let tombstone = client.list_with_deleted("", "", 10, Consistency::Strong).await.unwrap().shards.remove(0);
    assert_eq!((tombstone.deleted, tombstone.head), (true, seqno(1)));
    assert_eq!(client.delete(&shard).await.unwrap().removed, 0);
    for error in [
        client.append(&shard, "x".into()).await.unwrap_err(),
        client.compare_and_set(&shard, None, "x".into()).await.unwrap_err(),
        client.compare_and_set(&shard, Some(seqno(1)), "x".into()).await.unwrap_err(),
        client.begin(&shard, seqno(9), "x".into()).await.unwrap_err(),
    ] {
        assert!(error.is_shard_deleted(), "{error}");
        assert_eq!(error.deleted_head(), Some(seqno(1)));
    }
    assert_eq!(client.recreate(&shard, "new".into()).await.unwrap().0, seqno(2));
    assert_eq!(scan_data(&client, "s").await, ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_watch_reports_a_deletion_and_not_a_changed_history() {
    let mut cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("s");
    client.append(&shard, "0".into()).await.unwrap();
    let mut watch = client.watch(&shard, Seqno::ZERO).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().data, "0");
    cluster.ros[0].pause();
    client.delete(&shard).await.unwrap();
    cluster.ros[0].kill();
    let error = watch.next().await.unwrap().unwrap_err();
    assert!(error.is_shard_deleted(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_deletes_and_import_says_how_to_continue() {
    let cluster = Cluster::start(&[], &[]).await;
    let (rw, dir) = (cluster.rw.address(), cluster.dir.path().join("logs"));
    fs::create_dir_all(dir.join("s")).unwrap();
    for version in 0..4 {
        fs::write(dir.join(format!("s/{version}.json")), format!("v{version}")).unwrap();
    }
    assert_eq!(cli_at(rw, "delete s").json().await.0, 5);
    cli_at(rw, "append s v0").json().await;
    let (code, mismatch) = cli_at(rw, "delete s --expected 1").json().await;
    assert_eq!((code, &mismatch["head"]), (3, &json!(0)));
    let (code, deleted) = cli_at(rw, "delete s --expected 0").json().await;
    assert_eq!((code, &deleted["removed"]), (0, &json!(1)));
    let (code, refused) = cli_at(rw, "append s x").json().await;
    assert_eq!((code, &refused["error"]["reason"]), (5, &json!("shard-deleted")));
    assert_eq!(cli_at(rw, "shards --deleted").json().await.1["details"][0]["deleted"], true);

    let import = format!("import {}", dir.display());
    let (code, report) = cli_at(rw, &import).json().await;
    let advice = "`headwater recreate` with the data of version 1";
    assert!(code == 1 && report["shards"][0]["error"].as_str().unwrap().contains(advice), "{report}");
    assert_eq!(cli_at(rw, "recreate s v1").json().await.1["seqno"], 1);
    assert_eq!(cli_at(rw, &import).json().await.0, 0);
    assert_eq!(scan_data(&cluster.unrecorded_client().await, "s").await, ["v1", "v2", "v3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_put_adds_one_entry_while_others_delete_and_recreate() {
    let cluster = Cluster::start(&[], &[]).await;
    // The name imitates the message that carries the deleted head.
    let shard = name("s ended at seqno 999; to reuse the name, recreate it at a higher seqno");
    let writers = (0..8).map(async |_| {
        let client = cluster.unrecorded_client().await;
        let mut seqnos = Vec::new();
        for _ in 0..20 {
            seqnos.push(client.put(&shard, "x".into()).await.unwrap().0.get());
            client.delete(&shard).await.unwrap();
        }
        seqnos
    });
    let mut seqnos = futures_util::future::join_all(writers).await.concat();
    seqnos.sort();
    assert_eq!(seqnos, Vec::from_iter(0..160));

    let client = cluster.unrecorded_client().await;
    let second = Commit::new().append(&name("other"), "x").append(&shard, "x");
    assert_eq!(client.commit(&second).await.unwrap_err().deleted_head(), Some(seqno(159)));
    committed(&client, Commit::new().recreate(&shard, Seqno::MAX, "x").delete(&shard)).await;
    assert_eq!(client.put(&shard, "x".into()).await.unwrap_err().deleted_head(), Some(Seqno::MAX));
}
