//! Reads of many shards or large values: their results, their snapshot and their memory.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::TryStreamExt;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::kit::flags::PG_LISTEN;
use headwater_tests::kit::{NodeExt, with_stacks};
use tokio_postgres::error::SqlState;

use crate::persist::connect;
use crate::raw::Raw;
use crate::script::{play, sessions, summary};

/// Settings for commits of up to 2 MiB.
const FLAGS: [(&str, &str); 4] =
    [PG_LISTEN, ("ring-bytes", "8MiB"), ("entry-bytes-max", "2MiB"), ("segment-bytes", "4MiB")];

pub(crate) async fn roomy(ros: usize) -> Cluster {
    let cluster = Cluster::start_of_equals(&FLAGS, &vec!["shm"; ros]).await;
    cluster.history().waive("SQL clients write the entries");
    cluster
}

/// Inserts one row per number into `table`, with the values that `row` returns.
pub(crate) async fn load(
    address: &str,
    table: &str,
    numbers: impl Iterator<Item = usize>,
    row: fn(usize) -> String,
) {
    let client = connect(address).await;
    let lines: Vec<_> = numbers.map(|number| row(number) + "\n").collect();
    for part in lines.chunks(2_500) {
        let mut sink = std::pin::pin!(client.copy_in(&format!("COPY {table} FROM STDIN")).await.unwrap());
        futures_util::SinkExt::send(&mut sink, Bytes::from(part.concat())).await.unwrap();
        sink.finish().await.unwrap();
    }
}

/// Entries, markers, tombstones and the transaction's own writes each span several pages.
#[tokio::test(flavor = "multi_thread")]
async fn pages_merge_in_key_order() {
    let cluster = roomy(0).await;
    let address = cluster.rw.pg_address().await;
    let row = |n| match n % 2 {
        0 => format!("s{n:04}\t-1\t\ns{n:04}\t0\ta\ns{n:04}\t1\tb"),
        _ => format!("s{n:04}\t{n}\tc"),
    };
    load(&address, "consensus", 0..2000, row).await;
    let mut sessions = sessions::<2>(&cluster).await;
    play(
        &mut sessions,
        "0: DELETE FROM consensus WHERE shard LIKE 's0%' => DELETE 2000
         0: DELETE FROM consensus WHERE shard = 's1500' AND sequence_number >= 0 => DELETE 2
         0: SELECT shard FROM consensus LIMIT 1 => s1000
         0: BEGIN ISOLATION LEVEL REPEATABLE READ
         0: SELECT shard FROM consensus LIMIT 1 => s1000
         1: INSERT INTO consensus VALUES ('s1999', 2000, ''), ('u', 0, '')
         0: INSERT INTO consensus VALUES ('s0001', 2, 'x'), ('s1998', 2, 'y'), ('t', -1, ''), ('t', 7, 'z')
         0: SET bytea_output = 'escape'
         0: SELECT count(*), min(shard), max(shard), max(sequence_number) FROM consensus => 2002, s0001, t, 1999
         0: SELECT * FROM consensus LIMIT 3 => s0001, 2, x; s1000, -1, ; s1000, 0, a
         0: SELECT * FROM consensus ORDER BY 1 DESC, 2 DESC LIMIT 5 => t, 7, z; t, -1, ; s1999, 1999, c; s1998, 2, y; s1998, 1, b
         0: SELECT shard, count(*) FROM consensus WHERE shard LIKE '%50_' GROUP BY 1 LIMIT 3 => s1500, 1; s1501, 1; s1502, 3
         0: SELECT count(*), min(shard), max(shard) FROM consensus WHERE shard > 's1000' AND shard <= 's1998' => 1995, s1001, s1998
         0: SELECT DISTINCT shard FROM consensus ORDER BY 1 DESC LIMIT 3 => t; s1999; s1998
         0: SELECT shard FROM consensus GROUP BY 1 ORDER BY count(*) DESC LIMIT 3 => s1998; s1000; s1002
         0: SELECT shard FROM consensus ORDER BY data DESC, sequence_number LIMIT 4 => t; s1998; s0001; s1001",
    )
    .await;
    let all = summary(&sessions[0].query("SELECT shard, sequence_number FROM consensus").await);
    let reversed = "SELECT shard, sequence_number FROM consensus ORDER BY 1 DESC, 2 DESC";
    assert_eq!(all.split("; ").count(), 2002);
    assert!(all.split("; ").eq(summary(&sessions[0].query(reversed).await).rsplit("; ")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_is_one_snapshot_while_its_shards_change() {
    list_beside_changes(roomy(1).await).await;
}

/// Every transaction of the writer keeps the totals, so only a result that mixes two states has others.
async fn list_beside_changes(cluster: Cluster) {
    let address = cluster.rw.pg_address().await;
    let [mut writer] = sessions(&cluster).await;
    let create = "CREATE TABLE o (k text PRIMARY KEY, a numeric(20,0), b numeric(20,0))";
    assert_eq!(summary(&writer.query(create).await), "CREATE TABLE");
    load(&address, "consensus", 0..12_000, |n| format!("s{n:05}\t0\t")).await;
    load(&address, "o", 0..1_000, |n| format!("k{n:03}\t0\t0")).await;
    let is_done = AtomicBool::new(false);
    let writes = async {
        for n in (0..12_000).rev().take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let sql = format!(
                "DELETE FROM consensus WHERE shard = 's{n:05}'; INSERT INTO consensus VALUES ('a{n}', 0, '');
                 UPDATE o SET a = a + 1 WHERE k = 'k000'; UPDATE o SET a = a - 1 WHERE k = 'k999'"
            );
            assert_eq!(summary(&writer.query(&sql).await), "UPDATE 1");
        }
    };
    let keys: Vec<_> = (0..1_000).map(|n| format!("'k{n:03}'")).collect();
    let named = format!("SELECT a FROM o WHERE k IN ({})", keys.join(", "));
    let pairs: Vec<_> = (7_000..12_000).map(|n| format!("a{n},s{n:05}")).collect();
    let moved = format!("SELECT count(*) FROM consensus WHERE shard = ANY('{{{}}}')", pairs.join(","));
    let reads = async {
        for node in [&cluster.rw, &cluster.ros[0]] {
            let mut reader = Raw::connect(&node.pg_address().await).await.unwrap();
            for _ in 0..3 {
                assert_eq!(summary(&reader.query("SELECT count(*) FROM consensus").await), "12000");
                assert_eq!(summary(&reader.query(&moved).await), "5000");
                for sql in ["SELECT a FROM o", &named] {
                    let values = summary(&reader.query(sql).await);
                    let values: Vec<i64> = values.split("; ").map(|value| value.parse().unwrap()).collect();
                    assert_eq!((values.len(), values.iter().sum::<i64>()), (1_000, 0));
                }
            }
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(writes, reads);
}

/// The error depends on a row, so the transaction has read that row.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_listing_is_validated_at_the_commit() {
    let cluster = roomy(0).await;
    play(
        &mut sessions::<2>(&cluster).await,
        "0: INSERT INTO consensus VALUES ('a', 0, ''), ('a', 1, '')
         0: BEGIN ISOLATION LEVEL SERIALIZABLE; SAVEPOINT s
         0: SELECT shard FROM consensus WHERE shard LIKE 'a%' ORDER BY sequence_number + 9223372036854775807 => 22003
         0: ROLLBACK TO s; INSERT INTO consensus VALUES ('b', 0, '')
         1: INSERT INTO consensus VALUES ('a', 2, '')
         0: COMMIT => 40001",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_row_arrives_whole_in_every_encoding() {
    let cluster = roomy(0).await;
    let client = connect(&cluster.rw.pg_address().await).await;
    let data: Vec<u8> = b"a\\\n\xff\t".iter().copied().cycle().take(300_005).collect();
    client.execute("INSERT INTO consensus VALUES ('a', 0, $1)", &[&data]).await.unwrap();
    let select = "SELECT shard, NULL, data, sequence_number FROM consensus";
    let row = client.query_one(select, &[]).await.unwrap();
    assert_eq!((row.get(0), row.get(1), row.get(3)), ("a", None::<&str>, 0i64));
    assert!(row.get::<_, &[u8]>(2) == data);
    let hex = format!("\\x{}", "615c0aff09".repeat(60_001));
    for (output, text) in [("hex", hex), ("escape", r"a\\\012\377\011".repeat(60_001))] {
        client.batch_execute(&format!("SET bytea_output = '{output}'")).await.unwrap();
        let messages = client.simple_query(select).await.unwrap();
        let tokio_postgres::SimpleQueryMessage::Row(row) = &messages[1] else { panic!("no row") };
        assert!(
            (0..4).map(|index| row.get(index)).eq([Some("a"), None, Some(&*text), Some("0")]),
            "{output}"
        );
        let copied = client.copy_out(&format!("COPY ({select}) TO STDOUT")).await.unwrap();
        let lines: Vec<Bytes> = copied.try_collect().await.unwrap();
        assert!(lines == [format!("a\t\\N\t{}\t0\n", text.replace('\\', r"\\"))], "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sort_holds_only_its_limit_and_fails_if_that_does_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    rw.limit_memory("rw-node", 'd', with_stacks(160)).set_flags(&FLAGS).start().await;
    let address = rw.pg_address().await;
    load(&address, "consensus", 0..30_000, |n| format!("a\t{n}\t")).await;
    let mut client = connect(&address).await;
    // A row takes about 3 KiB.
    let sorted =
        format!("SELECT sequence_number{} FROM consensus ORDER BY 0 - sequence_number", ", 1".repeat(60));
    let refused = client.query(&sorted, &[]).await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::OUT_OF_MEMORY), "{refused:?}");
    let row = client.query_one(&format!("{sorted} LIMIT 1"), &[]).await.unwrap();
    assert_eq!(row.get::<_, i64>(0), 29_999);

    // Suspended portals are charged too, and closing them frees the memory.
    let part = sorted.replace("ORDER", "WHERE shard = 'a' AND sequence_number < 1000 ORDER");
    let transaction = client.transaction().await.unwrap();
    let mut portals = Vec::new();
    let refused = loop {
        portals.push(transaction.bind(&part, &[]).await.unwrap());
        if let Err(refused) = transaction.query_portal(&portals[portals.len() - 1], 1).await {
            break refused;
        }
    };
    assert!([SqlState::OUT_OF_MEMORY, SqlState::T_R_SERIALIZATION_FAILURE].contains(refused.code().unwrap()));
    assert!(portals.len() > 2);
    transaction.rollback().await.unwrap();
    assert_eq!(client.query(&part, &[]).await.unwrap().len(), 1_000);
}
