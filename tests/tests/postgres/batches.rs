//! Queries with several statements, long strings, and rollbacks within long transactions.

use crate::script::{play, sessions, summary, unrecorded};

#[tokio::test(flavor = "multi_thread")]
async fn a_syntax_error_in_any_statement_runs_none() {
    let cluster = unrecorded(0).await;
    let script = r#"
        0: INSERT INTO consensus VALUES ('a', 0, ''); COMMIT; SELECT 1; SELEC 2 => 42601
        0: INSERT INTO consensus VALUES ('a', 0, ''); COMMIT; SELECT ' => 42601
        0: INSERT INTO consensus VALUES ('a', 0, '') END of nothing => 42601
        0: SELECT count(*) FROM consensus => 0
        0: ;; SELECT 'a;''' AS ";"; /* ; /* ; */ ' */ SELECT E'\';'; SELECT $x$;$$'$x$;; -- ; SELEC => a;\'; \';; ;$$\'
        0: INSERT INTO consensus VALUES ('a', 0, ''); INSERT INTO consensus VALUES ('a', 0, ''); => 23505
        0: SELECT count(*) FROM consensus => 0"#;
    play(&mut sessions::<1>(&cluster).await, script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn long_strings_keep_their_values_in_any_position() {
    let cluster = unrecorded(0).await;
    let [k, a, b, c, d] = ["k", "a", "b", "c", "d"].map(|letter| letter.repeat(300));
    let script = format!(
        "0: INSERT INTO consensus VALUES ('{k}', 0, '{a}'), ('{k}', 1, CAST('{b}' AS bytea)) RETURNING shard, '{c}' => {k}, {c}; {k}, {c}
         0: INSERT INTO consensus SELECT '{k}', 2, '{c}'::bytea WHERE (SELECT max(sequence_number) FROM consensus WHERE shard = '{k}') = 1 => INSERT 0 1
         0: INSERT INTO consensus VALUES ('{k}', 3, '{d}''') => INSERT 0 1
         0: INSERT INTO consensus VALUES ('{k}', '{a}', '') => 22P02
         0: SET bytea_output = escape; SELECT data FROM consensus WHERE shard = '{k}' => {a}; {b}; {c}; {d}\\'"
    );
    play(&mut sessions::<1>(&cluster).await, &script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_to_undoes_each_kind_of_write() {
    let cluster = unrecorded(0).await;
    let [mut session] = sessions(&cluster).await;
    let rows = "SELECT * FROM consensus ORDER BY shard, sequence_number";
    let writes = [
        "INSERT INTO consensus VALUES ('a', 2, 'c'), ('a', 3, 'd')",
        "DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 1",
        "INSERT INTO consensus VALUES ('b', 0, 'e')",
        "DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 3",
        "DELETE FROM consensus WHERE shard = 'a'",
        "INSERT INTO consensus VALUES ('a', 7, 'f')",
        "DELETE FROM consensus WHERE shard = 'b'",
    ];
    session.query("INSERT INTO consensus VALUES ('a', 0, 'a'), ('a', 1, 'b'); COMMIT; BEGIN").await;
    let mut before = Vec::new();
    for (number, write) in writes.iter().enumerate() {
        before.push(summary(&session.query(rows).await));
        let done = summary(&session.query(&format!("SAVEPOINT s{number}; {write}")).await);
        assert!(done.starts_with(&write[..6]), "{write}: {done}");
    }
    for number in (2..writes.len()).rev() {
        assert_eq!(summary(&session.query(&format!("ROLLBACK TO s{number}; {rows}")).await), before[number]);
    }
    assert_eq!(summary(&session.query(&format!("COMMIT; {rows}")).await), before[2]);
}
