//! The hidden columns `lsn`, `commit_step` and `commit_time`.

use std::time::{Duration, SystemTime};

use headwater_tests::kit::NodeExt;
use headwater_tests::postgresql::PostgreSql;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use crate::persist::connect;
use crate::raw::Raw;
use crate::script::{COLUMNS, from_format_1, play, sessions, summary, unrecorded};

const ALL: &str = "shard, sequence_number, lsn, commit_step, commit_time";

#[tokio::test]
async fn every_node_reports_the_lsn_and_time_of_the_commit() {
    let cluster = unrecorded(1).await;
    let [mut writer] = sessions(&cluster).await;
    let start = SystemTime::now() - Duration::from_millis(1);
    writer.query("INSERT INTO consensus VALUES ('a', 0, ''), ('a', 1, '')").await;
    let during = start..=SystemTime::now();
    let lsn: i64 = summary(&writer.query("SHOW headwater.lsn").await).parse().unwrap();
    for node in cluster.nodes() {
        let client = connect(&node.pg_address().await).await;
        let sql = "SELECT lsn, commit_step, commit_time FROM consensus WHERE commit_time >= $1 AND lsn = $2";
        let rows = client.query(sql, &[&start, &lsn]).await.unwrap();
        let found =
            rows.iter().map(|row| (row.get(0), row.get(1), during.contains(&row.get::<_, SystemTime>(2))));
        assert_eq!(Vec::from_iter(found), [(lsn, 0i32, true), (lsn, 1, true)]);
    }
}

/// PostgreSQL gets the same values in ordinary columns.
#[tokio::test]
async fn queries_match_postgresql_with_older_entries_markers_and_uncommitted_rows() {
    let catalog = ("@pg/tables", r#"{"schemas":[],"tables":[["public","t"]]}"#);
    let older = [catalog, ("@pg/public.t/a", ""), ("@pg/public.t/old", "")]
        .map(|(shard, data)| (shard.into(), data.into()));
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), from_format_1(&[], older));
    let [ours] = sessions(&cluster).await;
    let mut both = [ours, Raw::connect(postgresql.address()).await.unwrap()];
    let script = "
        0: INSERT INTO t VALUES ('b', -1, ''), ('b', 5, '')
        0: INSERT INTO t VALUES ('a', 1, '')
        0: INSERT INTO t VALUES ('a', 2, ''), ('a', 3, ''), ('b', 6, '')
        0: INSERT INTO t VALUES ('a', 4, '')
        0: SELECT shard, sequence_number FROM t WHERE lsn IS NULL => a, 0; b, -1; old, 0
        1: SET TIME ZONE 'UTC'
        1: CREATE TABLE t (shard text, sequence_number int8, lsn int8, commit_step int4, commit_time timestamptz, data bytea)";
    play(&mut both, script).await;
    let rows = summary(&both[0].query(&format!("SELECT {ALL} FROM t")).await);
    let rows: Vec<Vec<_>> = rows.split("; ").map(|row| row.split(", ").collect()).collect();
    for row in &rows {
        assert_eq!(
            summary(&both[1].execute("INSERT INTO t VALUES ($1, $2, $3, $4, $5)", row).await),
            "INSERT 0 1"
        );
    }
    let (lsn, time) = (rows[2][2], rows[2][4]);
    let mut conditions = Vec::from(
        [
            "sequence_number >= 0",
            "sequence_number < 4",
            "lsn IS NULL",
            "lsn IS NOT NULL",
            "lsn > NULL",
            "lsn < NULL",
            "lsn IS NULL AND lsn > 0",
            "commit_step BETWEEN 1 AND 2",
            "commit_time < 'infinity'",
        ]
        .map(String::from),
    );
    for test in ["<", "<=", "=", ">=", ">"] {
        conditions.extend([format!("lsn {test} {lsn}"), format!("'{time}' {test} commit_time")]);
    }
    let queries = [
        (ALL, "ORDER BY 1, 2"),
        (ALL, "ORDER BY 1 DESC, 2 DESC LIMIT 1"),
        (ALL, "ORDER BY 1, 2 DESC"),
        (ALL, "ORDER BY 1, 2 LIMIT 2"),
        ("lsn", "ORDER BY lsn DESC LIMIT 2"),
        ("lsn, commit_step", "ORDER BY 1, 2 LIMIT 2"),
        ("lsn, commit_step", "ORDER BY 1 DESC, 2 DESC LIMIT 2"),
        ("lsn, commit_step", "ORDER BY 1, 2 DESC LIMIT 2"),
        ("shard, sequence_number", "ORDER BY lsn, commit_step DESC, 1, 2"),
        ("coalesce(lsn + 1, 0)", "ORDER BY commit_time DESC NULLS LAST, lsn NULLS FIRST"),
        ("max(sequence_number)", ""),
        ("max(lsn), count(*), min(sequence_number), count(DISTINCT shard)", ""),
        ("shard, count(*)", "GROUP BY 1 ORDER BY 1"),
        (
            "shard, count(*), count(lsn), min(lsn), max(commit_step), min(commit_time)",
            "GROUP BY 1 ORDER BY 1",
        ),
    ];
    for setup in
        ["SELECT 1", "BEGIN; INSERT INTO t (shard, sequence_number, data) VALUES ('a', 5, ''), ('c', 0, '')"]
    {
        same(&mut both, setup).await;
        same(&mut both, "COPY (SELECT lsn, commit_time FROM t ORDER BY 1) TO STDOUT").await;
        same(&mut both, "SELECT lsn FROM t WHERE shard = 'old' AND sequence_number >= 0").await;
        for shards in ["", "shard = 'a' AND", "shard IN ('b', 'old') AND"] {
            for condition in &conditions {
                for (outputs, rest) in queries {
                    same(&mut both, &format!("SELECT {outputs} FROM t WHERE {shards} {condition} {rest}"))
                        .await;
                }
            }
        }
    }
    let times = "SELECT max(commit_time), '2026-07-01T01:02:03.450Z'::timestamptz,
                 timestamp with time zone '1880-01-01 00:00:00.0000019 -03:30', '-infinity'::timestamptz FROM t";
    for zone in ["'europe/berlin'", "'Asia/Kathmandu'", "-7", "5.5", "'GMT-02:00'", "'+03:30'"] {
        same(&mut both, &format!("SET TIME ZONE {zone}; {times}")).await;
    }
    assert_eq!(both[0].execute(times, &[]).await, both[1].execute(times, &[]).await);
}

/// The sum overflows in a row that the query does not need.
#[tokio::test]
async fn a_page_reads_at_most_its_limit_from_each_shard() {
    let cluster = unrecorded(0).await;
    let max = i64::MAX;
    let select = format!("SELECT shard, sequence_number + {max} FROM consensus WHERE");
    let script = format!(
        "0: INSERT INTO consensus VALUES ('b', 0, '')
         0: INSERT INTO consensus VALUES ('a', 0, ''), ('a', 1, ''), ('b', 1, '')
         0: {select} lsn > 0 ORDER BY lsn, commit_step LIMIT 2 => 22003
         0: {select} lsn > 0 ORDER BY lsn, commit_step LIMIT 1 => b, {max}
         0: INSERT INTO consensus VALUES ('c', -1, ''), ('c', 1, '')
         0: {select} commit_step >= 0 ORDER BY shard, sequence_number LIMIT 1 => a, {max}
         0: {select} commit_step >= 0 LIMIT 1 => a, {max}"
    );
    play(&mut sessions::<1>(&cluster).await, &script).await;
}

#[tokio::test]
async fn the_last_day_and_leap_seconds_match_postgresql() {
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), unrecorded(0));
    let [ours] = sessions(&cluster).await;
    let mut both = [ours, Raw::connect(postgresql.address()).await.unwrap()];
    same(&mut both, &format!("CREATE TABLE t {COLUMNS}; SET TIME ZONE -7")).await;
    for time in [
        "2016-12-31 23:59:60+00",
        "20161231T120060.5Z",
        "2016-12-31 23:59:59.60-01",
        "9999-12-31 23:59:59+00",
        "9999-12-31 23:59:59.999999-07",
        "0001-01-01 07:00:00+00",
    ] {
        same(&mut both, &format!("SELECT count(*), '{time}'::timestamptz FROM t")).await;
    }
}

#[tokio::test]
async fn a_parameter_without_a_time_zone_gets_a_hint() {
    let cluster = unrecorded(0).await;
    let client = connect(&cluster.rw.pg_address().await).await;
    for declared in [Type::TIMESTAMP, Type::DATE] {
        let sql = "SELECT * FROM consensus WHERE commit_time > $1";
        let error = client.prepare_typed(sql, &[declared]).await.unwrap_err();
        assert!(error.as_db_error().unwrap().hint().unwrap().contains("timestamptz"));
    }
}

async fn same([ours, theirs]: &mut [Raw; 2], sql: &str) {
    let (found, expected) = tokio::join!(ours.query(sql), theirs.query(sql));
    assert_eq!(found, expected, "{sql}");
    assert!(!found.iter().any(|message| message.starts_with("error")), "{sql}: {found:?}");
}

#[tokio::test]
async fn they_are_read_only_and_yield_to_other_names() {
    let cluster = unrecorded(0).await;
    let mut session: [Raw; 1] = sessions(&cluster).await;
    let script = format!(
        "0: CREATE TABLE t {COLUMNS}; CREATE TABLE o (k text PRIMARY KEY, a numeric(20,0), b numeric(20,0))
         0: INSERT INTO t VALUES ('a', 0, ''); INSERT INTO o VALUES ('k', 1, 2)
         0: SELECT shard AS lsn FROM t GROUP BY lsn ORDER BY lsn => a
         0: SELECT lsn FROM t GROUP BY shard => 42803
         0: SELECT count(DISTINCT lsn) FROM t => 0A000
         0: COPY t (lsn, commit_time) TO STDOUT => COPY 1
         0: UPDATE o SET a = 3; SELECT a, lsn FROM o => 3, NULL
         0: SELECT *, commit_step FROM o WHERE k = 'k' => k, 3, 2, 0
         0: SELECT k, count(lsn) FROM o WHERE lsn > 0 GROUP BY k => k, 1

         0: INSERT INTO t (shard, sequence_number, data, lsn) VALUES ('a', 1, '', 1) => 428C9
         0: COPY t (shard, commit_time) FROM STDIN => 428C9
         0: UPDATE o SET lsn = 1 => 428C9
         0: UPDATE o SET a = lsn => 0A000
         0: UPDATE o SET a = 1 WHERE lsn = 1 => 0A000
         0: DELETE FROM t WHERE lsn = 1 => 0A000
         0: DELETE FROM t WHERE shard = 'a' AND EXISTS (SELECT * FROM t WHERE shard = 'a' AND lsn = 1) => 0A000
         0: INSERT INTO t SELECT 'a', 1, '' WHERE (SELECT max(sequence_number) FROM t WHERE shard = 'a' AND lsn = 1) = 0 => 0A000
         0: INSERT INTO t VALUES ('a', 1, '') RETURNING lsn => 0A000
         0: INSERT INTO t VALUES ('a', 1, '') RETURNING 'infinity'::timestamptz => 0A000

         0: SELECT * FROM t WHERE commit_time > '2026-01-01 00:00' => 22007
         0: SET DateStyle = German; SET DateStyle = DMY; SELECT commit_time FROM t => 0A000
         0: SET TIME ZONE 'Nowhere'; INSERT INTO t VALUES ('a', 1, ''); SELECT commit_time FROM t => 22023
         0: SET TIME ZONE DEFAULT; SELECT count(*), '2026-01-01 01:00+01'::timestamptz FROM t => 1, 2026-01-01 00:00:00+00"
    );
    play(&mut session, &script).await;

    let client = connect(&cluster.rw.pg_address().await).await;
    let prepared = client.prepare("SELECT lsn FROM t").await.unwrap();
    let script = "
        0: DROP TABLE t; CREATE TABLE t (shard text, lsn bigint, data bytea, PRIMARY KEY (shard, lsn))
        0: INSERT INTO t (shard, lsn, data) VALUES ('a', 0, '')
        0: SELECT lsn, commit_step FROM t WHERE lsn = 0 => 0, 0";
    play(&mut session, script).await;
    assert_eq!(
        client.query(&prepared, &[]).await.unwrap_err().code(),
        Some(&SqlState::FEATURE_NOT_SUPPORTED)
    );
}
