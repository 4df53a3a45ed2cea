//! Replays what Materialize's consensus and timestamp oracle send. Materialize itself is not run.

use futures_util::future::join_all;
use headwater_tests::kit::{NodeExt, connect_sql};
use headwater_tests::postgresql::PostgreSql;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config};

use crate::copy::{documented, shell};
use crate::raw::Raw;
use crate::script::{COLUMNS, play, sessions, summary, unrecorded};

const ORACLE: &str = "(timeline text NOT NULL, read_ts DECIMAL(20,0) NOT NULL, write_ts DECIMAL(20,0) NOT NULL, PRIMARY KEY(timeline))";

/// It tries CockroachDB's options first, and takes 42601 or 22023 to mean PostgreSQL.
async fn create(client: &Client, schema: &str, table: &str, columns: &str) {
    let create = format!(
        "CREATE SCHEMA IF NOT EXISTS {schema} AUTHORIZATION \"materialize\"; CREATE TABLE IF NOT EXISTS {table} {columns}"
    );
    let zone = format!("ALTER TABLE {table} CONFIGURE ZONE USING gc.ttlseconds = 600");
    let probe = format!("{create} WITH (sql_stats_automatic_collection_enabled = false); {zone};");
    assert_eq!(client.batch_execute(&probe).await.unwrap_err().code(), Some(&SqlState::SYNTAX_ERROR));
    client.batch_execute(&create).await.unwrap();
}

fn documented_url(host: &str, schema: &str) -> String {
    let guide = include_str!("../../../docs/guides/postgres-migration.md");
    let documented = guide.lines().find(|line| line.starts_with(&format!("postgres://materialize@{host}:")));
    url::Url::parse(documented.unwrap()).unwrap().as_str().replace("consensus", schema)
}

/// Connects with the documented URL, whose first host is an RO here.
async fn connect(ro: &str, rw: &str, schema: &str) -> Client {
    let mut url = documented_url("rw", schema);
    let (host, port) = rw.rsplit_once(':').unwrap();
    url = url.replace("rw:7700", ro).replace("host=ro-1&port=7701", &format!("host={host}&port={port}"));
    let config: Config = url.parse().unwrap();
    let client = connect_sql(&config).await.unwrap();
    client
        .batch_execute("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        .await
        .unwrap();
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn consensus_can_be_dropped_and_recreated() {
    let cluster = unrecorded(1).await;
    let client =
        connect(&cluster.ros[0].pg_address().await, &cluster.rw.pg_address().await, "consensus").await;
    create(&client, "consensus", "consensus", COLUMNS).await;
    let first =
        client.prepare("INSERT INTO consensus VALUES ('key', -1, ''), ('key', 0, 'abc')").await.unwrap();
    let head = "SELECT sequence_number, data FROM consensus WHERE shard = 'key' ORDER BY sequence_number DESC LIMIT 1";
    let head = client.prepare(head).await.unwrap();
    for _ in 0..3 {
        assert!(client.query_opt(&head, &[]).await.unwrap().is_none());
        assert_eq!(client.execute(&first, &[]).await.unwrap(), 2);
        assert_eq!(client.query_one(&head, &[]).await.unwrap().get::<_, i64>(0), 0);
        client.batch_execute("DROP TABLE consensus").await.unwrap();
        create(&client, "consensus", "consensus", COLUMNS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oracle_gives_each_timestamp_once_and_keeps_no_history() {
    const WRITERS: u64 = 6;
    const ROUNDS: u64 = 25;
    // Above the range of `bigint`.
    const START: u64 = u64::MAX - 1000;
    let cluster = unrecorded(1).await;
    let client =
        connect(&cluster.ros[0].pg_address().await, &cluster.rw.pg_address().await, "tsoracle").await;
    let exists = "SELECT EXISTS (SELECT * FROM information_schema.tables WHERE table_name = 'timestamp_oracle' AND table_schema = CURRENT_SCHEMA);";
    assert!(!client.query_one(exists, &[]).await.unwrap().get::<_, bool>("exists"));
    create(&client, "tsoracle", "timestamp_oracle", ORACLE).await;
    assert!(client.query_one(exists, &[]).await.unwrap().get::<_, bool>("exists"));

    let write = async |mut raw: Raw| {
        raw.query("SET search_path = tsoracle; SET default_transaction_isolation = serializable").await;
        let start = START.to_string();
        let open = "INSERT INTO timestamp_oracle (timeline, read_ts, write_ts) VALUES ($1, $2, $3) ON CONFLICT (timeline) DO NOTHING;";
        assert!(
            summary(&raw.execute(open, &["EpochMilliseconds", &start, &start]).await).starts_with("INSERT")
        );
        let mut timestamps = Vec::new();
        for _ in 0..ROUNDS {
            let next = "UPDATE timestamp_oracle SET write_ts = GREATEST(write_ts+1, 5) WHERE timeline = 'EpochMilliseconds' RETURNING write_ts;";
            let timestamp = summary(&raw.query(next).await);
            let apply = "UPDATE timestamp_oracle SET write_ts = GREATEST(write_ts, $2), read_ts = GREATEST(read_ts, $2) WHERE timeline = $1;";
            assert_eq!(summary(&raw.execute(apply, &["EpochMilliseconds", &timestamp]).await), "UPDATE 1");
            let read = summary(
                &raw.query("SELECT read_ts FROM timestamp_oracle WHERE timeline = 'EpochMilliseconds';")
                    .await,
            );
            timestamps.push(timestamp.parse::<u64>().unwrap());
            assert!(read.parse::<u64>().unwrap() >= timestamp.parse().unwrap());
        }
        timestamps
    };
    let mut timestamps = join_all(sessions::<{ WRITERS as usize }>(&cluster).await.map(write)).await.concat();
    timestamps.sort_unstable();
    let last = START + WRITERS * ROUNDS;
    assert!(timestamps.into_iter().eq(START + 1..=last));
    assert_eq!(cluster.rw.status().await.entries, 2, "one of the catalog, and one of the timeline");
    let all =
        "BEGIN; SELECT timeline, GREATEST(read_ts, write_ts) as ts FROM tsoracle.timestamp_oracle; COMMIT";
    play(&mut sessions::<1>(&cluster).await, &format!("0: {all} => EpochMilliseconds, {last}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guide_moves_both_tables_from_their_schemas() {
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), unrecorded(0));
    let theirs = postgresql.address();
    let ours = &*cluster.rw.pg_address().await;
    let layout = format!(
        "CREATE SCHEMA consensus; CREATE TABLE consensus.consensus {COLUMNS};
         CREATE SCHEMA tsoracle; CREATE TABLE tsoracle.timestamp_oracle {ORACLE};
         INSERT INTO consensus.consensus SELECT 's' || s, n, CASE n WHEN -1 THEN '' ELSE 'state'::bytea END
         FROM generate_series(0, 3) s, generate_series(-1, 9) n WHERE n = -1 OR n BETWEEN s AND s + 2;
         INSERT INTO tsoracle.timestamp_oracle VALUES ('EpochMilliseconds', 7, 18446744073709551615)"
    );
    crate::persist::connect(theirs).await.batch_execute(&layout).await.unwrap();
    // One part ends with the marker of a truncated shard.
    shell(&documented(3).replace("1000", "5"), theirs, ours).await;
    for (schema, query, expected) in [
        ("consensus", "SELECT count(*) FROM consensus", "16"),
        ("tsoracle", "SELECT * FROM timestamp_oracle", "EpochMilliseconds|7|18446744073709551615"),
    ] {
        let url = documented_url("balancer", schema).replace("balancer:7700", ours);
        assert_eq!(shell(&format!("psql -XAtc '{query}' '{url}'"), theirs, ours).await.trim(), expected);
    }
}
