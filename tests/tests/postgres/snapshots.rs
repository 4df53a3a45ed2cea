//! What a transaction's snapshot outlasts (R8), and what ends it.

use headwater_client::Promotion;
use tokio_postgres::error::SqlState;

use crate::door;
use crate::persist::connect;
use crate::raw::Raw;
use crate::reads::{load, roomy};
use crate::script::{COLUMNS, play, sessions, unrecorded};

/// There are more shards than a transaction remembers.
#[tokio::test(flavor = "multi_thread")]
async fn r8_appends_fail_no_read() {
    let cluster = roomy(1).await;
    let (rw, ro) = (door(&cluster.rw).await, door(&cluster.ros[0]).await);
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

/// The node that steps down recovers its log, and can lose the end of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_outlasts_a_promotion_but_not_a_step_down() {
    let cluster = roomy(1).await;
    let (rw, ro) = (door(&cluster.rw).await, door(&cluster.ros[0]).await);
    load(&rw, "consensus", 0..300, |n| format!("a\t{n}\t")).await;
    let mut sessions = Vec::new();
    for address in [&rw, &ro, &ro] {
        sessions.push(Raw::connect(address).await.unwrap());
    }
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    play(&mut sessions, &format!("0: {begin}\n1: {begin}")).await;
    let mut client = connect(&rw).await;
    let transaction = client.transaction().await.unwrap();
    let portal = transaction.bind("SELECT data FROM consensus", &[]).await.unwrap();

    let promotion = Promotion { to: Some("ro0".into()), in_order: true, ..Promotion::default() };
    cluster.settled(cluster.client().await.promote(&promotion).await.unwrap().epoch).await;
    let script = "
        2: INSERT INTO consensus VALUES ('a', 300, '')
        0: SELECT count(*) FROM consensus WHERE shard = 'b' => 40001
        1: SELECT count(*) FROM consensus => 300
        0: ROLLBACK; SELECT count(*) FROM consensus => 301";
    play(&mut sessions, script).await;
    let lost = transaction.query_portal(&portal, 0).await.unwrap_err();
    assert_eq!(lost.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
}
