//! Values of the key column, and lists and ranges of them. `statements.sql` compares their results with PostgreSQL's.

use headwater_tests::kit::NodeExt;

use crate::persist::connect;
use crate::script::{play, sessions, summary, unrecorded};

#[tokio::test]
async fn nul_is_rejected_in_text_but_stored_names_stay_readable() {
    let cluster = unrecorded(0).await;
    let name = headwater_protocol::ShardName::new("a\0b").unwrap();
    let _ = cluster.client().await.compare_and_set(&name, None, "x".into()).await.unwrap();
    let [mut session] = sessions(&cluster).await;
    for (sql, parameter) in [
        ("INSERT INTO consensus VALUES ($1, 0, '')", "c\0"),
        ("INSERT INTO consensus VALUES ('c', 0, $1)", "\0"),
        ("SELECT * FROM consensus WHERE shard = ANY($1)", "{c\0d}"),
    ] {
        assert_eq!(summary(&session.execute(sql, &[parameter]).await), "22021", "{sql}");
    }
    assert_eq!(summary(&session.query("DELETE FROM consensus\0 WHERE shard = 'c'").await), "08P01");
    let script = r"0: INSERT INTO consensus VALUES (U&'c\0000', 0, '') => 42601
                   0: INSERT INTO consensus VALUES (E'c\0', 0, '') => 42601
                   0: SELECT * FROM consensus WHERE shard > 'a' => a\x00b, 0, \\x78
                   0: DELETE FROM consensus WHERE shard LIKE 'a_b' => DELETE 1";
    play(&mut [session], script).await;
}

#[tokio::test]
async fn binary_arrays_and_long_bounds_select_shards() {
    let cluster = unrecorded(0).await;
    let client = connect(&cluster.rw.pg_address().await).await;
    let longest = "é".repeat(512);
    client
        .execute("INSERT INTO consensus VALUES ('a', 0, ''), ('b', 0, ''), ($1, 0, '')", &[&longest])
        .await
        .unwrap();
    for (keys, expected) in [
        (vec![], Ok(0)),
        (vec![Some(&*longest), None, Some(""), Some("a"), Some("none")], Ok(2)),
        (vec![Some("a"); 10_000], Ok(1)),
        (vec![Some("a"); 10_001], Err("54000")),
        (vec![Some("a\0b")], Err("22021")),
    ] {
        let found = client.execute("SELECT * FROM consensus WHERE shard = ANY($1)", &[&keys]).await;
        assert_eq!(found.as_ref().copied().map_err(|error| error.code().unwrap().code()), expected);
    }
    for (operator, repeats, expected) in [(">=", 1, 1), (">", 1, 0), ("<", 1, 2), (">=", 9, 0), ("<", 9, 3)] {
        let sql = format!("SELECT * FROM consensus WHERE shard {operator} $1");
        assert_eq!(client.execute(&sql, &[&longest.repeat(repeats)]).await.unwrap(), expected, "{sql}");
    }
}

#[tokio::test]
async fn lists_and_ranges_keep_transactions_isolated() {
    let cluster = unrecorded(0).await;
    let script = "
        0: INSERT INTO consensus VALUES ('a', 0, ''), ('b', 0, ''), ('c', 0, '')
        0: BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT shard FROM consensus WHERE shard > 'a' => b; c
        1: INSERT INTO consensus VALUES ('a', 1, ''), ('b', 1, '')
        0: SELECT shard FROM consensus WHERE shard > 'a' => b; c
        0: SELECT shard FROM consensus WHERE shard IN ('a', 'b') => a; b
        0: ROLLBACK

        0: BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM consensus WHERE shard > 'a' => 3
        1: DELETE FROM consensus WHERE shard < 'c' AND sequence_number < 1
        0: SELECT count(*) FROM consensus WHERE shard > 'a' => 3
        0: SELECT shard FROM consensus WHERE shard IN ('a', 'b') => 40001
        0: ROLLBACK

        0: BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT shard FROM consensus WHERE shard IN ('c', 'e') => c
        1: INSERT INTO consensus VALUES ('d', 0, '')
        0: INSERT INTO consensus VALUES ('a', 2, ''); COMMIT => COMMIT

        0: BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT shard FROM consensus WHERE shard IN ('c', 'e') => c
        1: INSERT INTO consensus VALUES ('e', 0, '')
        0: INSERT INTO consensus VALUES ('a', 3, ''); COMMIT => 40001

        0: BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT shard FROM consensus WHERE shard > 'd' => e
        1: INSERT INTO consensus VALUES ('f', 0, '')
        0: INSERT INTO consensus VALUES ('a', 3, ''); COMMIT => 40001";
    play(&mut sessions::<2>(&cluster).await, script).await;
}
