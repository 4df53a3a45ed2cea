//! Transactions of concurrent sessions. `statements.sql` compares those of one session with PostgreSQL's.

use futures_util::future::join_all;
use headwater_tests::kit::NodeExt;
use pgwire::messages::PgWireFrontendMessage as Message;
use pgwire::messages::extendedquery::{Bind, Execute, Flush, Parse, Sync};

use crate::persist::connect;
use crate::raw::Raw;
use crate::script::{COLUMNS, play, sessions, summary, unrecorded};

#[tokio::test]
async fn a_rollback_or_a_disconnect_writes_nothing() {
    let cluster = unrecorded(0).await;
    let mut both: [Raw; 2] = sessions(&cluster).await;
    let script = "
        0: INSERT INTO consensus VALUES ('a', 0, '')
        0: INSERT INTO consensus VALUES ('a', 1, '')
        0: BEGIN; INSERT INTO consensus VALUES ('a', 2, '') => INSERT 0 1
        1: SELECT max(sequence_number) FROM consensus WHERE shard = 'a' => 1
        0: ROLLBACK => ROLLBACK
        0: BEGIN; DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 1 => DELETE 1
        0: INSERT INTO consensus VALUES ('b', 0, '')
        0: SELECT shard, sequence_number FROM consensus => a, 1; b, 0";
    play(&mut both, script).await;
    let [mut open, other] = both;
    open.ask([Message::Terminate(Default::default())]).await.unwrap_err();
    play(&mut [other], "0: SELECT shard, sequence_number FROM consensus => a, 0; a, 1").await;
}

#[tokio::test]
async fn a_pipeline_commits_at_its_sync_or_not_at_all() {
    let cluster = unrecorded(0).await;
    let mut raw: [Raw; 1] = sessions(&cluster).await;
    for (second, flushes, result, count) in
        [(0, false, "23505", 0), (0, true, "23505", 0), (1, true, "INSERT 0 1", 2)]
    {
        let mut messages = Vec::new();
        for seqno in [0, second] {
            let sql = format!("INSERT INTO consensus VALUES ('a', {seqno}, '')");
            messages.push(Message::Parse(Parse::new(None, sql, vec![])));
            messages.push(Message::Bind(Bind::new(None, None, vec![], vec![], vec![])));
            messages.push(Message::Execute(Execute::new(None, 0)));
            messages.extend(flushes.then(|| Message::Flush(Flush::new())));
        }
        messages.push(Message::Sync(Sync::new()));
        assert_eq!(summary(&raw[0].ask(messages).await.unwrap()), result);
        play(&mut raw, &format!("0: SELECT count(*) FROM consensus => {count}")).await;
    }
}

#[tokio::test]
async fn read_committed_fails_only_if_its_writes_no_longer_fit() {
    let cluster = unrecorded(0).await;
    let script = format!(
        "0: INSERT INTO consensus VALUES ('a', 0, ''), ('a', 1, ''), ('a', 2, '')
         0: BEGIN; INSERT INTO consensus VALUES ('a', 3, 'lost'), ('b', 0, 'lost')
         1: INSERT INTO consensus VALUES ('a', 3, 'won')
         0: COMMIT => 40001
         0: SELECT count(*) FROM consensus => 4

         0: BEGIN; CREATE TABLE mine {COLUMNS}; INSERT INTO consensus VALUES ('a', 4, '')
         1: CREATE TABLE theirs {COLUMNS}; DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 1
         0: COMMIT => COMMIT
         0: SELECT name FROM headwater_tables => consensus; mine; theirs

         0: BEGIN; DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 2 => DELETE 1
         1: INSERT INTO consensus VALUES ('a', 5, '')
         0: COMMIT => COMMIT

         0: BEGIN; DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 3 => DELETE 1
         1: DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 3 => DELETE 1
         0: COMMIT => 40001

         0: BEGIN; INSERT INTO theirs VALUES ('a', 0, '')
         1: DROP TABLE theirs
         0: COMMIT => 40001

         0: BEGIN; CREATE SCHEMA IF NOT EXISTS s; CREATE TABLE IF NOT EXISTS s.t {COLUMNS}
         1: CREATE SCHEMA s; CREATE TABLE s.t {COLUMNS}
         0: COMMIT => COMMIT

         0: BEGIN; DROP TABLE mine
         1: INSERT INTO mine VALUES ('a', 0, '')
         0: COMMIT => 40001"
    );
    play(&mut sessions::<2>(&cluster).await, &script).await;
}

#[tokio::test]
async fn serializable_and_locking_reads_prevent_write_skew() {
    let cluster = unrecorded(0).await;
    let mut both: [Raw; 2] = sessions(&cluster).await;
    play(&mut both, "0: INSERT INTO consensus VALUES ('lock', 0, '')").await;
    let lock = "BEGIN; SELECT 1 FROM consensus WHERE shard = 'lock' FOR UPDATE";
    let begins = [
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", "COMMIT"),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE", "40001"),
        (lock, "40001"),
    ];
    for (round, (begin, second)) in begins.into_iter().enumerate() {
        for (p, test) in [(format!("point{round}"), "= 'P/0'"), (format!("phantom{round}"), "LIKE 'P/%'")] {
            let read = format!("SELECT count(*) FROM consensus WHERE shard {}", test.replace('P', &p));
            let script = format!(
                "0: {begin}; INSERT INTO consensus VALUES ('{p}/0', 0, '')
                 1: {begin}
                 1: {read} => 0
                 1: INSERT INTO consensus VALUES ('{p}/1', 0, '')
                 0: COMMIT => COMMIT
                 1: COMMIT => {second}"
            );
            play(&mut both, &script).await;
        }
    }
    let script = format!("0: {lock}\n1: DELETE FROM consensus WHERE shard = 'lock'\n0: COMMIT => 40001");
    play(&mut both, &script).await;
}

#[tokio::test]
async fn a_transaction_is_limited_to_one_commit() {
    let cluster = unrecorded(0).await;
    // The test cluster's entries and commits have at most 16 KiB.
    let insert = |seqno| format!("INSERT INTO consensus VALUES ('a', {seqno}, '{}')", "x".repeat(9 << 10));
    let (first, second, third) = (insert(0), insert(1), insert(2));
    let script = format!(
        "0: BEGIN; {first}; {second}; {third} => 54000
         0: ROLLBACK
         0: {first}; {second} => 54000
         0: SELECT count(*) FROM consensus => 0"
    );
    play(&mut sessions::<1>(&cluster).await, &script).await;
}

/// A lone statement that loses a race is retried, so it reports the duplicate and never 40001.
#[tokio::test(flavor = "multi_thread")]
async fn racing_multi_row_inserts_are_atomic_on_every_node() {
    let cluster = unrecorded(1).await;
    let rw = cluster.rw.pg_address().await;
    let ro = cluster.ros[0].pg_address().await;
    let write = async |_| {
        let (writer, reader, mut won) = (connect(&rw).await, connect(&ro).await, 0);
        for seqno in 0..30i64 {
            match writer.execute("INSERT INTO consensus VALUES ('a', $1, ''), ('b', $1, '')", &[&seqno]).await
            {
                Ok(rows) => won += rows,
                Err(error) => assert_eq!(error.code().unwrap().code(), "23505"),
            }
            let rows =
                reader.query_one("SELECT count(*) FROM consensus", &[]).await.unwrap().get::<_, i64>(0);
            assert!(rows % 2 == 0 && rows > 2 * seqno, "{rows} after {seqno}");
        }
        won
    };
    assert_eq!(join_all((0..4).map(write)).await.into_iter().sum::<u64>(), 60);
}

#[tokio::test]
async fn the_common_statements_take_one_request_each() {
    let cluster = unrecorded(0).await;
    let persist = crate::persist::Persist::connect(&cluster.rw.pg_address().await).await;
    persist.client.batch_execute("SET default_transaction_isolation = serializable").await.unwrap();
    let requests = async || {
        let timings = cluster.rw.status().await.timings;
        ["read", "write"].map(|kind| timings.get(kind).map_or(0, |timing| timing.counts.iter().sum::<u64>()))
    };
    let [reads, writes] = requests().await;
    persist.compare_and_set("a", None, b"").await;
    persist.compare_and_set("a", Some(0), b"").await;
    assert_eq!(persist.truncate("a", 1).await, 1);
    assert_eq!(persist.scan("a", 0, 10).await, [persist.head("a").await.unwrap()]);
    assert_eq!(requests().await, [reads + 2, writes + 3]);
}
