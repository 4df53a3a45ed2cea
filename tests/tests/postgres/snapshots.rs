//! What a transaction's snapshot outlasts (R8), and what ends it.

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::flags::PG_LISTEN;
use headwater_tests::proxy::Mode;
use tokio_postgres::error::SqlState;

use crate::persist::connect;
use crate::raw::Raw;
use crate::reads::{load, roomy};
use crate::script::{COLUMNS, play, sessions, unrecorded};
use crate::session::{promote_with_loss, switch_over};

/// There are more shards than a transaction remembers.
#[tokio::test(flavor = "multi_thread")]
async fn r8_appends_fail_no_read() {
    let cluster = roomy(1).await;
    let rw = cluster.rw.pg_address().await;
    let ro = cluster.ros[0].pg_address().await;
    let mut others = [Raw::connect(&rw).await.unwrap(), Raw::connect(&ro).await.unwrap()];
    load(&rw, "consensus", 0..5_100, |n| format!("s{n}\t0\tx")).await;
    play(&mut others, "0: DELETE FROM consensus WHERE shard = 's0'").await;
    let mut readers = Vec::new();
    for address in [&rw, &ro] {
        for level in ["REPEATABLE READ", "SERIALIZABLE"] {
            let mut reader = [Raw::connect(address).await.unwrap()];
            play(&mut reader, &format!("0: BEGIN ISOLATION LEVEL {level}; SELECT 1")).await;
            readers.push(reader);
        }
    }
    load(&rw, "consensus", 0..5_200, |n| format!("s{n}\t1\ty")).await;
    let writes = format!(
        "0: INSERT INTO consensus VALUES ('s1', -1, ''); CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, '')
         1: SELECT count(*) FROM consensus => 10300"
    );
    play(&mut others, &writes).await;
    let reads = r"
        0: SELECT * FROM consensus WHERE shard = 's1' => s1, 0, \\x78
        0: SELECT shard FROM consensus WHERE shard IN ('s0', 's2', 's5150') => s2
        0: SELECT shard, count(lsn) FROM consensus WHERE shard LIKE 's999%' AND lsn > 0 GROUP BY 1 => s999, 1
        0: SELECT count(*), max(sequence_number) FROM consensus => 5099, 0
        0: SELECT count(*) FROM t => 0
        0: COMMIT => COMMIT";
    for reader in &mut readers {
        play(reader, reads).await;
    }
}

#[tokio::test]
async fn stale_writes_and_reads_of_removed_rows_conflict() {
    let cluster = unrecorded(0).await;
    let mut both: [Raw; 2] = sessions(&cluster).await;
    let (read, delete) = ("SELECT count(*) FROM t WHERE shard = 'a'", "DELETE FROM t WHERE shard = 'a'");
    let add = |seqno: i64| format!("INSERT INTO t VALUES ('a', {seqno}, '')");
    let (append, cut, begun) = (add(2), format!("{delete} AND sequence_number < 1"), "SELECT 1");
    let skew = "INSERT INTO t VALUES ('b', 0, ''); COMMIT => 40001";
    let (repeatable, serializable) =
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", "BEGIN ISOLATION LEVEL SERIALIZABLE");
    let deleted = &*format!("{delete}\n0: {repeatable}");
    for (begin, first, meanwhile, then) in [
        (repeatable, begun, &append, format!("{} => 40001", add(3))),
        (repeatable, begun, &append, format!("{read} => 2\n0: {append}; COMMIT => 40001")),
        (repeatable, begun, &append, format!("{delete}; COMMIT => 40001")),
        (repeatable, begun, &append, "DROP TABLE t; COMMIT => 40001".into()),
        (repeatable, begun, &append, "SELECT * FROM t FOR UPDATE; COMMIT => 40001".into()),
        (serializable, begun, &append, format!("{read} => 2\n0: {skew}")),
        (serializable, begun, &append, format!("SELECT count(*) FROM t => 2\n0: {skew}")),
        (repeatable, begun, &cut, format!("{read} => 40001")),
        (repeatable, read, &cut, format!("{read} => 2\n0: SELECT data FROM t => 40001")),
        (repeatable, read, &cut, format!("{read} AND lsn > 0 => 40001")),
        (repeatable, begun, &format!("{delete}; {append}"), format!("{read} => 40001")),
        (deleted, begun, &format!("{append}\n1: {delete}"), format!("{read} => 40001")),
        (deleted, begun, &append, format!("{read} => 0\n0: {}\n1: {delete}\n0: COMMIT => 40001", add(2))),
        (deleted, &add(5), &append, format!("{read} => 1\n0: COMMIT => 40001")),
    ] {
        let script = format!(
            "0: DROP TABLE IF EXISTS t; CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, ''), ('a', 1, '')
             0: {begin}; {first}
             1: {meanwhile}
             0: {then}
             0: ROLLBACK"
        );
        play(&mut both, &script).await;
    }
}

#[tokio::test]
async fn a_table_that_was_replaced_after_the_snapshot_conflicts() {
    let cluster = unrecorded(0).await;
    let mut both: [Raw; 2] = sessions(&cluster).await;
    let create = |name| format!("CREATE TABLE {name} {COLUMNS}; INSERT INTO {name} VALUES ('a', 0, '')");
    let (replace, count) = (format!("DROP TABLE t; {}", create("b.t")), "SELECT count(*) FROM t");
    let unrelated = format!("{}; INSERT INTO t VALUES ('a', 1, '')", create("u"));
    let guarded =
        "INSERT INTO t SELECT 'a', 1, '' WHERE (SELECT max(sequence_number) FROM t WHERE shard = 'a') = 0";
    play(&mut both, "0: SET search_path = a, b\n1: SET search_path = a, b").await;
    for (meanwhile, then) in [
        (&replace, format!("{count} => 40001")),
        (&replace, "DELETE FROM t => 40001".into()),
        (&replace, format!("{guarded} => 40001")),
        (&replace, "DROP TABLE t; COMMIT => 40001".into()),
        (&replace, "INSERT INTO t VALUES ('b', 0, ''); COMMIT => COMMIT".into()),
        (&format!("DROP TABLE t; CREATE TABLE b.t {COLUMNS}"), format!("{count} => 40001")),
        (&create("a.t"), format!("SELECT count(*) FROM b.t => 1\n0: {count} => 40001")),
        (&unrelated, format!("{count} => 1\n0: SELECT count(*) FROM u => 0")),
        (&create("u"), format!("{replace}; {count}; COMMIT => 1")),
    ] {
        let script = format!(
            "1: DROP SCHEMA IF EXISTS a, b CASCADE; CREATE SCHEMA a; CREATE SCHEMA b; {}
             0: BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1
             1: {meanwhile}
             0: {then}
             0: ROLLBACK",
            create("b.t")
        );
        play(&mut both, &script).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_checkpoint_is_loaded_a_snapshot_returns_its_rows_or_conflicts() {
    let flags = [PG_LISTEN, ("checkpoint-bytes", "300KiB"), ("log-keep-bytes", "128KiB")];
    let (cluster, proxy) = Cluster::start_behind_proxy(&flags).await;
    cluster.history().waive("SQL clients write the entries");
    let mut ro = cluster.ro("ro0", proxy.address(), "tcp");
    ro.set(PG_LISTEN.0, PG_LISTEN.1);
    ro.start().await;
    ro.attached().await;
    let [writer] = sessions(&cluster).await;
    let mut both = [writer, Raw::connect(&ro.pg_address().await).await.unwrap()];
    let read = "SELECT sequence_number FROM consensus WHERE shard";
    let script = format!(
        "0: INSERT INTO consensus VALUES ('same', 0, ''), ('seen', 0, ''), ('grown', 0, ''), ('cut', 0, ''), ('gone', 0, '')
         1: BEGIN ISOLATION LEVEL REPEATABLE READ; {read} = 'seen'; SAVEPOINT s => 0"
    );
    play(&mut both, &script).await;

    proxy.set(Mode::Cut);
    let script = "
        0: INSERT INTO consensus VALUES ('seen', 1, ''), ('grown', 1, ''), ('cut', 1, ''), ('new', 0, '')
        0: DELETE FROM consensus WHERE shard IN ('cut', 'gone') AND sequence_number < 1";
    play(&mut both, script).await;
    let needed = cluster.rw.files("wal").remove(0);
    for seqno in (0..5_000).take_while(|_| needed.exists()) {
        play(&mut both, &format!("0: INSERT INTO consensus VALUES ('filler', {seqno}, '{:8000}')", "")).await;
    }
    proxy.set(Mode::Open);
    ro.logged("rebuilt from a checkpoint").await;
    ro.attached().await;

    play(&mut both, &format!("1: {read} IN ('same', 'seen') => 0; 0")).await;
    for shards in ["= 'grown'", "= 'cut'", "= 'gone'", "= 'new'", "LIKE '%'"] {
        play(&mut both, &format!("1: ROLLBACK TO s; {read} {shards} => 40001")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_outlasts_switchovers_but_not_the_loss_of_writes() {
    let mut cluster = roomy(1).await;
    let rw = cluster.rw.pg_address().await;
    let ro = cluster.ros[0].pg_address().await;
    load(&rw, "consensus", 0..300, |n| format!("a\t{n}\t")).await;
    // Only sessions that began on an RO outlive a step-down.
    let (mut sessions, mut client) = (vec![Raw::connect(&ro).await.unwrap()], connect(&ro).await);
    switch_over(&cluster, "ro0").await;
    for _ in 0..2 {
        sessions.push(Raw::connect(&rw).await.unwrap());
    }
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    play(&mut sessions, &format!("0: {begin}\n1: {begin}")).await;
    let transaction = client.transaction().await.unwrap();
    let portal = transaction.bind("SELECT data FROM consensus", &[]).await.unwrap();

    switch_over(&cluster, "rw").await;
    let script = "
        2: INSERT INTO consensus VALUES ('a', 300, '')
        0: SELECT count(*) FROM consensus => 300
        1: SELECT count(*) FROM consensus => 300";
    play(&mut sessions, script).await;

    switch_over(&cluster, "ro0").await;
    promote_with_loss(&cluster.ros[0], &mut cluster.rw).await;
    let script = "
        0: SELECT count(*) FROM consensus WHERE shard = 'b' => 40001
        0: ROLLBACK; SELECT count(*) FROM consensus => 301";
    play(&mut sessions, script).await;
    let lost = transaction.query_portal(&portal, 0).await.unwrap_err();
    assert_eq!(lost.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
}
