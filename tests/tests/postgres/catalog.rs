//! The catalog's size, and its protection from native writes.

use futures_util::future::join_all;
use headwater_client::{ClientError, Commit};
use headwater_protocol::{Consistency, Error, Seqno};
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::flags::PG_LISTEN;
use headwater_tests::kit::{NodeExt, shard};
use serde_json::json;

use crate::raw::Raw;
use crate::script::{COLUMNS, play, sessions, unrecorded};

/// A cluster that can store a catalog of thousands of tables.
async fn roomy(transports: &[&str]) -> Cluster {
    let sizes = [("entry-bytes-max", "128KiB"), ("ring-bytes", "2MiB"), ("segment-bytes", "1MiB")];
    let cluster = Cluster::start_of_equals(&[&[PG_LISTEN], &sizes[..]].concat(), transports).await;
    cluster.history().waive("SQL clients write the entries");
    cluster
}

#[tokio::test]
async fn ddl_converts_a_large_catalog_and_keeps_few_versions() {
    let flags = [PG_LISTEN, ("entry-bytes-max", "256KiB"), ("ring-bytes", "2MiB"), ("segment-bytes", "1MiB")];
    let cluster = Cluster::start_of_equals(&flags, &["shm"]).await;
    cluster.history().waive("SQL clients write the entries");
    let (client, catalog) = (cluster.client().await, shard("@pg/tables"));
    // Earlier releases kept every version. The last is too large to decode or encode on the session's thread.
    for count in [1, 2, 2100] {
        let tables = Vec::from_iter((0..count).map(|n| ("public", format!("old{n}"))));
        client.append(&catalog, json!({ "schemas": [], "tables": tables }).to_string().into()).await.unwrap();
    }
    let mut writers: [Raw; 4] = sessions(&cluster).await;
    join_all(writers.chunks_mut(1).enumerate().map(async |(writer, session)| {
        for n in 0..3 {
            play(session, &format!("0: CREATE TABLE t{writer}_{n} {COLUMNS}")).await;
        }
    }))
    .await;
    let kept = client.scan(&catalog, Seqno::ZERO, 100, Consistency::Strong).await.unwrap().entries;
    assert_eq!(Vec::from_iter(kept.iter().map(|entry| entry.seqno.get())), Vec::from_iter(13..=14));
    let stored: serde_json::Value = serde_json::from_slice(&kept[1].data).unwrap();
    assert_eq!(
        stored["databases"][""]["public"].as_object().unwrap().len(),
        2100 + 12 + 1,
        "with `consensus`"
    );
    let reader = Raw::connect(&cluster.ros[0].pg_address().await).await.unwrap();
    play(&mut [reader], "0: SELECT count(*) FROM old2099 => 0\n0: SELECT count(*) FROM t3_2 => 0").await;
}

#[tokio::test]
async fn a_long_transaction_sees_its_own_ddl_across_rollbacks_and_concurrent_ddl() {
    let cluster = unrecorded(0).await;
    let create = |from, to| String::from_iter((from..to).map(|n| format!("CREATE TABLE t{n} {COLUMNS};")));
    let (kept, undone) = (create(0, 70), create(70, 140));
    let script = format!(
        "0: BEGIN; {kept} SAVEPOINT s; {undone} DROP TABLE t0
         0: SELECT count(*) FROM t139 => 0
         0: ROLLBACK TO s
         0: SELECT count(*) FROM t70 => 42P01
         0: ROLLBACK TO s; CREATE TABLE t139 {COLUMNS}
         1: CREATE TABLE other {COLUMNS}
         0: INSERT INTO other VALUES ('a', 0, ''); INSERT INTO t0 VALUES ('a', 0, '')
         1: SELECT count(*) FROM t69 => 42P01
         1: DROP TABLE IF EXISTS t69; CREATE SCHEMA later; SELECT count(*) FROM other
         0: COMMIT => COMMIT
         1: SELECT count(*) FROM t0 => 1
         1: SELECT count(*) FROM t139 => 0
         1: SELECT count(*) FROM t138 => 42P01
         0: DROP SCHEMA later => DROP SCHEMA"
    );
    play(&mut sessions::<2>(&cluster).await, &script).await;
}

#[tokio::test]
async fn native_writes_cannot_corrupt_the_catalog_or_a_marker() {
    let cluster = roomy(&[]).await;
    let (client, catalog, marker) = (cluster.client().await, shard("@pg/tables"), shard("@pg/.markers/a"));
    let valid = r#"{"schemas":[],"tables":[]}"#;
    let assert_rejected = |result: Result<(), ClientError>, what: &str| {
        let is_rejected = matches!(&result, Err(ClientError::Refused(Error::InvalidArgument(why))) if why.contains("reserved"));
        assert!(is_rejected, "{what}: {result:?}");
    };
    let last = Seqno::new(i64::MAX as u64).unwrap();
    assert_rejected(client.begin(&catalog, last, valid.into()).await.map(drop), "no seqno is left");
    assert_rejected(client.begin(&catalog, Seqno::ZERO, "x".into()).await.map(drop), "begin");
    assert_rejected(client.append(&marker, "x".into()).await.map(drop), "a marker with data");

    let mut session: [Raw; 1] = sessions(&cluster).await;
    play(&mut session, &format!("0: CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, '')")).await;
    let with_prefix = |prefix| {
        let table = json!({ "shape": "log", "columns": ["a", "b", "c"], "prefix": prefix });
        json!({ "format": 2, "databases": { "": { "public": { "t": table } } } }).to_string()
    };
    for json in [
        "",
        "{}",
        r#"{"format":3}"#,
        r#"{"format":2,"databases":{}}"#,
        r#"{"schemas":[],"tables":[],"tables":[]}"#,
        r#"{"schemas":[],"tables":[[".markers/a","t"]]}"#,
        &with_prefix(""),
        &with_prefix("@pg/"),
        &with_prefix("@pg/public.t/").replace(r#""c""#, r#""\u0000""#),
        &with_prefix("@pg/public.other/"),
        &"[".repeat(100_000),
    ] {
        assert_rejected(
            client.append(&catalog, json.to_owned().into()).await.map(drop),
            &format!("{json:.80}"),
        );
    }
    let other = Commit::new().append(&shard("other"), "");
    for commit in [
        other.clone().delete(&catalog),
        other.clone().append(&catalog, valid).append(&catalog, "x"),
        other.clone().delete(&catalog).recreate(&catalog, last, valid),
        other.append(&marker, "x"),
    ] {
        assert_rejected(client.commit(&commit).await.map(drop), &format!("{commit:?}"));
    }
    // Further empty entries are still one marker row.
    let twice = Commit::new().append(&marker, "").append(&marker, "");
    let _ = client.commit(&twice.append(&shard("a"), "").append(&shard("a"), "")).await.unwrap();
    let script = format!(
        "0: SELECT count(*) FROM t => 1
         0: SELECT DISTINCT shard FROM consensus => a
         0: DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 1 => DELETE 2
         0: CREATE TABLE u {COLUMNS} => CREATE TABLE"
    );
    play(&mut session, &script).await;
}

#[tokio::test]
async fn an_import_restores_the_catalog_and_the_markers() {
    let (source, target, dir) = (unrecorded(0).await, unrecorded(0).await, tempfile::tempdir().unwrap());
    let script = format!(
        "0: CREATE TABLE t {COLUMNS}; CREATE TABLE o (k text PRIMARY KEY, r numeric(20,0), w numeric(20,0))
         0: CREATE DATABASE own
         0: INSERT INTO t VALUES ('a', -1, ''), ('a', 0, 'x'); INSERT INTO o VALUES ('k', 1, 2)"
    );
    play(&mut sessions::<1>(&source).await, &script).await;
    let own =
        async |cluster: &Cluster| [Raw::connect_to(&cluster.rw.pg_address().await, "own").await.unwrap()];
    play(&mut own(&source).await, &format!("0: CREATE TABLE u {COLUMNS}")).await;
    for (command, cluster) in [("export", &source), ("import", &target)] {
        cluster.rw.cli(command).arg(dir.path()).run().await.expect_code(0);
    }
    let script = "0: SELECT sequence_number FROM t WHERE shard = 'a' => -1; 0\n0: SELECT w FROM o => 2";
    play(&mut sessions::<1>(&target).await, script).await;
    play(&mut own(&target).await, "0: SELECT count(*) FROM u => 0").await;
}
