//! Databases, and tables that are dropped and created again.

use headwater_protocol::{Consistency, ShardName};
use headwater_tests::kit::{NodeExt, shard};

use crate::persist::connect;
use crate::raw::Raw;
use crate::script::{COLUMNS, play, sessions, unrecorded};

#[tokio::test]
async fn a_created_database_is_separate_and_other_names_share_one() {
    let cluster = unrecorded(1).await;
    let rw = cluster.rw.pg_address().await;
    let ro = cluster.ros[0].pg_address().await;
    let script = "
        0: INSERT INTO consensus VALUES ('shared', 0, '')
        0: CREATE DATABASE own => CREATE DATABASE
        0: CREATE DATABASE own => 42P04
        0: CREATE DATABASE postgres => 42P04";
    play(&mut sessions::<1>(&cluster).await, script).await;
    let mut sessions = Vec::new();
    for (address, database) in [(&rw, "own"), (&ro, "own"), (&rw, "other")] {
        sessions.push(Raw::connect_to(address, database).await.unwrap());
    }
    let script = format!(
        "0: SELECT * FROM consensus => 42P01
         0: CREATE TABLE consensus {COLUMNS}; INSERT INTO consensus VALUES ('private', 0, '')
         1: SELECT shard FROM consensus => private
         1: SELECT current_database() => own
         2: SELECT shard FROM consensus => shared
         0: DROP DATABASE own => 55006
         2: DROP DATABASE own => DROP DATABASE
         2: DROP DATABASE own => 3D000
         0: INSERT INTO consensus VALUES ('private', 1, '') => 3D000
         1: SELECT shard FROM consensus => 3D000"
    );
    play(&mut sessions, &script).await;
}

#[tokio::test]
async fn a_prepared_statement_follows_its_table_through_a_drop() {
    let cluster = unrecorded(0).await;
    let client = connect(&cluster.rw.pg_address().await).await;
    let mut other: [Raw; 1] = sessions(&cluster).await;
    play(&mut other, &format!("0: CREATE TABLE t {COLUMNS}")).await;
    let insert = client.prepare("INSERT INTO t VALUES ('a', $1, '')").await.unwrap();
    let scan = client.prepare("SELECT * FROM t WHERE shard = 'a' AND sequence_number >= $1").await.unwrap();
    let run = async |statement, seqno: i64| {
        client.execute(statement, &[&seqno]).await.map_err(|error| error.code().unwrap().code().to_owned())
    };
    // Dropped while empty, so that only the catalog can stop a first write.
    play(&mut other, "0: DROP TABLE t").await;
    assert_eq!(run(&insert, 0).await, Err("42P01".into()));
    for _ in 0..2 {
        play(&mut other, &format!("0: DROP TABLE IF EXISTS t; CREATE TABLE t {COLUMNS}")).await;
        assert_eq!([run(&insert, 0).await, run(&insert, 1).await], [Ok(1), Ok(1)]);
    }
    play(
        &mut other,
        &format!("0: DROP TABLE t; CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, '')"),
    )
    .await;
    assert_eq!(run(&scan, 0).await, Ok(1));
    play(&mut other, "0: DROP TABLE t; CREATE TABLE t (a text, b bigint, c bytea, PRIMARY KEY (a, b))").await;
    assert_eq!(run(&scan, 0).await, Err("0A000".into()));
    assert_eq!(cluster.rw.status().await.shards, 1, "only the catalog is left");
    assert_eq!(run(&insert, 0).await, Ok(1), "it names no column");
    play(&mut other, "0: DROP TABLE t; CREATE TABLE t (a text PRIMARY KEY, b numeric(20), c numeric(20))")
        .await;
    assert_eq!(run(&insert, 1).await, Err("0A000".into()));
}

#[tokio::test]
async fn headwater_tables_shows_the_prefix_of_a_recreated_table() {
    let cluster = unrecorded(0).await;
    let mut sessions: [Raw; 1] = sessions(&cluster).await;
    let script = format!(
        "0: CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, '')
         0: SELECT * FROM headwater_tables => public, consensus, ; public, t, @pg/public.t/
         0: DROP TABLE t; CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, 'new')"
    );
    play(&mut sessions, &script).await;
    let rows = sessions[0].query("SELECT prefix FROM headwater_tables").await;
    let shard = format!("{}a", rows[2].strip_prefix("row ").unwrap());
    let head =
        cluster.client().await.head(&ShardName::new(&shard).unwrap(), Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "new");
}

#[tokio::test]
async fn the_native_table_stays_native_and_never_reuses_a_seqno() {
    let cluster = unrecorded(0).await;
    let script = format!(
        "0: INSERT INTO consensus VALUES ('a', 0, ''), ('a', 1, ''); CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, '')
         0: DROP TABLE consensus
         1: SELECT * FROM consensus WHERE shard = 'a' AND sequence_number >= 0 => 42P01
         0: CREATE TABLE consensus {COLUMNS}
         1: SELECT count(*) FROM consensus => 0
         1: INSERT INTO consensus VALUES ('a', 0, '') => 23514
         1: INSERT INTO consensus SELECT 'a', 2, '' WHERE (SELECT max(sequence_number) FROM consensus WHERE shard = 'a') = 1 => INSERT 0 0
         1: INSERT INTO consensus VALUES ('a', 2, 'new') => INSERT 0 1
         1: SELECT count(*) FROM t => 1"
    );
    play(&mut sessions::<2>(&cluster).await, &script).await;
    let client = cluster.client().await;
    for (shard, data) in [("a", "new"), ("@pg/public.t/a", "")] {
        let head = client.head(&ShardName::new(shard).unwrap(), Consistency::Strong).await.unwrap();
        assert_eq!(head.entry.unwrap().data, data);
    }
}

#[tokio::test]
async fn native_shards_do_not_revive_a_dropped_native_table() {
    let cluster = unrecorded(0).await;
    let mut both: [Raw; 2] = sessions(&cluster).await;
    play(
        &mut both,
        "0: DROP TABLE consensus; CREATE TABLE consensus (k text, n bigint, d bytea, PRIMARY KEY (k, n))",
    )
    .await;
    let native = shard("x");
    let _ = cluster.client().await.compare_and_set(&native, None, "native".into()).await.unwrap();
    play(
        &mut both,
        "1: INSERT INTO consensus VALUES ('x', 1, '') => 23514\n1: SELECT count(k) FROM consensus => 0",
    )
    .await;
}

/// Each table needs two prefix conditions, and a commit can have 100.
#[tokio::test]
async fn a_schema_with_many_tables_can_be_dropped() {
    let cluster = unrecorded(0).await;
    let tables: String = (0..60).map(|n| format!("CREATE TABLE s.t{n} {COLUMNS};")).collect();
    let script = format!(
        "0: CREATE SCHEMA s; {tables} INSERT INTO s.t7 VALUES ('a', 0, '')
         0: BEGIN; DROP SCHEMA s CASCADE
         1: INSERT INTO s.t8 VALUES ('a', 0, '')
         0: COMMIT => 40001
         0: DROP SCHEMA s => 2BP01
         0: DROP SCHEMA s CASCADE => DROP SCHEMA"
    );
    play(&mut sessions::<2>(&cluster).await, &script).await;
    assert_eq!(cluster.rw.status().await.shards, 1, "only the catalog is left");
}
