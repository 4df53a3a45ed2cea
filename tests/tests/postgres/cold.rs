//! SQL across memory and history files.

use std::fs;
use std::ops::Range;

use headwater_protocol::status::HistoryStatus;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::flags::PG_LISTEN;

use crate::persist::connect;
use crate::raw::Raw;
use crate::script::{from_format_1, play, sessions, summary};

const QUOTA: (&str, &str) = ("memory-quota", "128KiB");
const BEGIN: &str = "0: BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";

async fn evicting(transports: &[&str]) -> Cluster {
    let cluster = Cluster::start_of_equals(&[PG_LISTEN, QUOTA], transports).await;
    cluster.history().waive("SQL clients write the entries");
    cluster
}

async fn session(node: &Node) -> [Raw; 1] {
    [Raw::connect(&node.pg_address().await).await.unwrap()]
}

async fn history(node: &Node) -> HistoryStatus {
    node.status().await.history.unwrap()
}

async fn result([session]: &mut [Raw; 1], sql: &str) -> String {
    let messages = session.query(sql).await;
    assert!(
        !messages.iter().any(|message| message.starts_with("error")),
        "{sql:.200}: {}",
        summary(&messages)
    );
    summary(&messages)
}

/// Appends entries of `bytes` to the shards. Three entries of each share an LSN.
async fn fill(cluster: &Cluster, shards: &[&str], seqnos: Range<u64>, bytes: usize) {
    let mut writer = session(&cluster.rw).await;
    for seqnos in Vec::from_iter(seqnos).chunks(3) {
        let rows = shards
            .iter()
            .flat_map(|shard| seqnos.iter().map(move |n| format!("('{shard}', {n}, '{n:bytes$}')")));
        result(&mut writer, &format!("INSERT INTO consensus VALUES {}", Vec::from_iter(rows).join(", ")))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_equal_those_of_a_node_that_evicts_nothing() {
    let old = ["a", "b", "idle", "old"]
        .into_iter()
        .flat_map(|shard| (0..5).map(|n| (shard.into(), format!("{n:500}"))));
    let cluster = from_format_1(&[QUOTA], old).await;
    let mut resident = cluster.ro("resident", cluster.rw.address(), "tcp");
    resident.set(PG_LISTEN.0, PG_LISTEN.1).set("evict-above", "off").start().await;
    resident.attached().await;
    fill(&cluster, &["a", "b", "idle"], 5..50, 500).await;
    fill(&cluster, &["a", "b"], 50..300, 500).await;
    let (mut cold, mut hot) = (session(&cluster.rw).await, session(&resident).await);
    let script = "
        0: INSERT INTO consensus VALUES ('a', -1, '')
        0: DELETE FROM consensus WHERE shard = 'b' AND sequence_number < 33";
    play(&mut cold, script).await;

    let mut queries = Vec::new();
    let mut conditions = Vec::from(
        ["lsn IS NULL", "lsn IS NOT NULL", "shard = 'b' AND sequence_number >= 0"].map(String::from),
    );
    let commits = "SELECT lsn, commit_time FROM consensus WHERE shard = 'a' AND commit_step = 0";
    for (index, commit) in result(&mut hot, commits).await.split("; ").enumerate() {
        let (lsn, time) = commit.split_once(", ").unwrap();
        queries.push(format!("SELECT shard, sequence_number FROM consensus WHERE lsn = {lsn}"));
        if index % 45 == 9 {
            conditions.extend([
                format!("lsn > {lsn}"),
                format!("lsn < {lsn} AND sequence_number BETWEEN 20 AND 200"),
                format!("commit_time <= '{time}'"),
            ]);
        }
    }
    assert_eq!(queries.len(), 99);
    for condition in conditions {
        let from = format!("FROM consensus WHERE {condition}");
        queries.extend([
            format!("SELECT *, lsn, commit_step, commit_time {from}"),
            format!("SELECT * {from} ORDER BY shard DESC, sequence_number DESC LIMIT 200"),
            format!("SELECT * {from} ORDER BY lsn, commit_step, sequence_number, shard LIMIT 7"),
            format!("SELECT shard, count(*), max(lsn) {from} GROUP BY shard"),
        ]);
    }
    for sql in queries {
        assert!(result(&mut cold, &sql).await == result(&mut hot, &sql).await, "{sql}");
    }
    assert!(history(&cluster.rw).await.entries > 350 && history(&resident).await.entries == 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn r8_snapshots_outlast_appends_of_ten_times_the_quota() {
    let cluster = evicting(&["tcp"]).await;
    let queries = [
        "SELECT *, lsn FROM consensus WHERE shard = 'p/a' ORDER BY sequence_number DESC LIMIT 1",
        "SELECT shard, count(*), max(lsn) FROM consensus WHERE shard IN ('p/b', 'p/new') GROUP BY 1",
        "SELECT * FROM consensus WHERE shard LIKE 'p/%' AND lsn > 0",
    ];
    let (mut writer, mut snapshots) = (session(&cluster.rw).await, Vec::new());
    for seqnos in [0..1, 1..2, 2..9, 9..40, 40..41, 41..70] {
        fill(&cluster, &["p/a", "p/b", "p/c"], seqnos, 500).await;
        if snapshots.is_empty() {
            fill(&cluster, &["p/cut", "p/recreated"], 0..5, 500).await;
            let script = "
                0: DELETE FROM consensus WHERE shard = 'p/cut' AND sequence_number < 2
                0: DELETE FROM consensus WHERE shard = 'p/recreated'";
            play(&mut writer, script).await;
        }
        let expected = result(&mut writer, &queries.join("; ")).await;
        for node in cluster.nodes() {
            let mut reader = session(node).await;
            play(&mut reader, BEGIN).await;
            snapshots.push((reader, expected.clone()));
        }
    }
    fill(&cluster, &["p/cut", "p/recreated"], 5..20, 500).await;
    fill(&cluster, &["p/new"], 0..20, 500).await;
    fill(&cluster, &["p/a", "p/b", "p/c"], 70..300, 1000).await;
    let read = async {
        for (index, (reader, expected)) in snapshots.iter_mut().enumerate() {
            assert!(result(reader, &queries.join("; ")).await == *expected, "snapshot {index}");
            // Each commit extends all three shards.
            let heads =
                "SELECT count(*), max(lsn) FROM consensus WHERE shard <= 'p/c' AND lsn > 0 GROUP BY shard";
            let heads = result(&mut writer, heads).await;
            assert!(
                matches!(Vec::from_iter(heads.split("; "))[..], [a, b, c] if a == b && b == c),
                "{heads}"
            );
        }
    };
    tokio::join!(read, fill(&cluster, &["p/a", "p/b", "p/c"], 300..510, 1000));
    for node in cluster.nodes() {
        assert!(history(node).await.entries > 1400);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_writes_and_reads_of_removed_rows_still_conflict() {
    let cluster = evicting(&[]).await;
    let mut both: [Raw; 2] = sessions(&cluster).await;
    let shards = ["grown", "seen", "unseen"];
    fill(&cluster, &shards, 0..30, 500).await;
    let count = "SELECT count(*) FROM consensus WHERE shard";
    let lsn = summary(&both[1].query("SELECT max(lsn) FROM consensus WHERE sequence_number = 11").await);
    play(&mut both, &format!("{BEGIN}; {count} = 'seen'; SAVEPOINT s")).await;
    fill(&cluster, &shards, 30..130, 1000).await;
    let script = format!(
        "1: DELETE FROM consensus WHERE shard IN ('seen', 'unseen') AND sequence_number < 10
         0: {count} = 'seen' AND lsn > {lsn} => 18
         0: {count} = 'seen' AND lsn >= {lsn} => 40001
         0: ROLLBACK TO s; {count} = 'unseen' => 40001
         0: ROLLBACK TO s; {count} = 'grown' => 30
         0: DELETE FROM consensus WHERE shard = 'grown'; COMMIT => 40001"
    );
    play(&mut both, &script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_portal_reads_the_files_only_as_far_as_it_is_fetched() {
    const BYTES: u64 = 4_000;
    let cluster = evicting(&[]).await;
    fill(&cluster, &["a"], 0..600, BYTES as usize).await;
    let mut client = connect(&cluster.rw.pg_address().await).await;
    let transaction = client.transaction().await.unwrap();
    // A descending scan first has to find out how many entries fit.
    for (order, factor) in [("ASC", 1.2), ("DESC", 2.5)] {
        let sql = format!("SELECT data FROM consensus WHERE shard = 'a' ORDER BY sequence_number {order}");
        let before = history(&cluster.rw).await.read_bytes;
        let (portal, mut rows) = (transaction.bind(&sql, &[]).await.unwrap(), Vec::new());
        for count in [200, 0] {
            rows.extend(transaction.query_portal(&portal, count).await.unwrap());
            let read = (history(&cluster.rw).await.read_bytes - before) / BYTES;
            assert!(
                (0.5..factor).contains(&(read as f64 / rows.len() as f64)),
                "{order}: {read} for {}",
                rows.len()
            );
        }
        if order == "DESC" {
            rows.reverse();
        }
        let seqnos =
            rows.iter().map(|row| str::from_utf8(row.get(0)).unwrap().trim().parse::<u64>().unwrap());
        assert!(seqnos.eq(0..600), "{order}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_unreadable_files_fail_only_the_statements_that_need_them() {
    let cluster = evicting(&[]).await;
    let mut both: [Raw; 2] = sessions(&cluster).await;
    fill(&cluster, &["a"], 0..3, 500).await;
    play(&mut both, &format!("{BEGIN}; SAVEPOINT s")).await;
    fill(&cluster, &["a"], 3..100, 3000).await;
    let (dir, away) = (cluster.rw.data_dir().join("history"), cluster.dir.path().join("away"));
    fs::rename(&dir, &away).unwrap();
    let client = connect(&cluster.rw.pg_address().await).await;
    let error = client.query("SELECT * FROM consensus", &[]).await.unwrap_err();
    assert!(error.as_db_error().unwrap().message().contains("cannot read its history"), "{error:?}");
    let script = "
        0: SELECT count(*) FROM consensus => 40001
        1: SELECT data FROM consensus WHERE shard = 'a' AND sequence_number = 0 => 40001
        1: SELECT count(*) FROM consensus => 100
        1: WITH expected AS (SELECT sequence_number FROM consensus WHERE shard = 'a' AND sequence_number = 0 \
           FOR KEY SHARE) INSERT INTO consensus SELECT 'a', 1, '' FROM expected => 23505";
    play(&mut both, script).await;
    // An eviction may have created the directory again.
    fs::create_dir_all(&dir).unwrap();
    for file in fs::read_dir(&away).unwrap().map(Result::unwrap) {
        fs::rename(file.path(), dir.join(file.file_name())).unwrap();
    }
    play(&mut both, "0: ROLLBACK TO s; SELECT count(*) FROM consensus => 3").await;
    assert_eq!(client.query("SELECT * FROM consensus", &[]).await.unwrap().len(), 100);
}
