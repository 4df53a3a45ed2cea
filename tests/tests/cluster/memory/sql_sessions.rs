//! What SQL sessions parse, prepare and buffer stays within the memory for clients.

use futures_util::SinkExt;
use futures_util::future::join_all;
use headwater_tests::kit::{NodeExt, shard as name, with_stacks};
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error, NoTls, SimpleQueryMessage};

use super::*;

async fn limited(dir: &Path, mib: u64, entry_bytes_max: &str) -> Node {
    let mut rw = rw(dir);
    rw.limit_memory("rw-node", 'd', with_stacks(mib));
    rw.set("ring-bytes", "64MiB").set("segment-bytes", "64MiB").set("entry-bytes-max", entry_bytes_max);
    rw.set("pg-listen", "127.0.0.1:0").start().await;
    rw
}

/// A session, and the task that returns the error with which the node ends it.
async fn session(node: &Node) -> (Client, JoinHandle<Result<(), Error>>) {
    let url = format!("postgres://me@{}/any", node.pg_address().await);
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    (client, tokio::spawn(connection))
}

fn assert_out_of_memory(error: &Error) {
    assert_eq!(error.code(), Some(&SqlState::OUT_OF_MEMORY), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_runs_in_the_memory_of_one_statement() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 96, "2MiB").await;
    let (client, _) = session(&rw).await;
    let messages = client.simple_query(&"SELECT 1;".repeat(10_000)).await.unwrap();
    let rows = messages.iter().filter(|message| matches!(message, SimpleQueryMessage::Row(_)));
    assert_eq!(rows.count(), 10_000);

    // One statement whose tree does not fit is refused before it is built.
    let rows = "((SELECT 1), (SELECT 1), (SELECT 1)),".repeat(9_000);
    let insert = format!("INSERT INTO consensus VALUES {rows} ('a', 0, '')");
    assert_out_of_memory(&client.batch_execute(&insert).await.unwrap_err());
    client.batch_execute("INSERT INTO consensus VALUES ('a', 0, '')").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_writes_fit_in_512_mib() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 512 - 24, "16MiB").await;
    let (client, _) = session(&rw).await;
    let rows: Vec<_> = (0..9_999).map(|number| format!("('rows/{number}', 0, '\\x00'::bytea)")).collect();
    client.batch_execute(&format!("INSERT INTO consensus VALUES {}", rows.join(", "))).await.unwrap();
    let digits = "ab".repeat(16 << 20);
    client.batch_execute(&format!("INSERT INTO consensus VALUES ('a', 0, '\\x{digits}')")).await.unwrap();
    assert_eq!(rw.status().await.shards, 10_000);
    let data = client.query_one("SELECT data FROM consensus WHERE shard = 'a'", &[]).await.unwrap();
    assert!(data.get::<_, &[u8]>(0) == vec![0xab; 16 << 20]);
}

#[tokio::test(flavor = "multi_thread")]
async fn savepoints_are_charged_with_their_settings() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 96, "2MiB").await;
    let (client, _) = session(&rw).await;
    client.batch_execute(&format!("BEGIN; SET search_path = {}", ["a"; 90].join(","))).await.unwrap();
    let savepoints = "SAVEPOINT s; SET jit = on;".repeat(3_000);
    assert_out_of_memory(&client.batch_execute(&savepoints).await.unwrap_err());
    // A session at its limit can still free its memory.
    client.batch_execute("ROLLBACK; BEGIN; SAVEPOINT s; COMMIT").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_session_that_holds_the_most_is_closed_for_a_smaller_one() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 96, "16MiB").await;
    let (large, closed) = session(&rw).await;
    large.batch_execute("BEGIN; INSERT INTO consensus VALUES ('uncommitted', 0, '')").await.unwrap();
    let (insert, mut prepared) =
        (format!("INSERT INTO consensus VALUES ('a', 0, '{}')", "x".repeat(LARGE)), Vec::new());
    let refused = loop {
        match large.prepare(&insert).await {
            Ok(statement) => prepared.push(statement),
            Err(error) => break error,
        }
    };
    assert_out_of_memory(&refused);

    let (small, _) = session(&rw).await;
    let lines: Bytes = (0..2_000).map(|number| format!("s{number}\t0\tx\n")).collect::<String>().into();
    let copy = async || {
        let mut sink = std::pin::pin!(small.copy_in("COPY consensus FROM STDIN").await?);
        sink.send(lines.clone()).await?;
        sink.finish().await
    };
    // The large session has a grace period, during which the small one receives 40001.
    eventually("the small session gets the memory", async || match copy().await {
        Ok(rows) => Some(rows),
        Err(error) => {
            assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE), "{error:?}");
            None
        }
    })
    .await;
    assert_out_of_memory(&closed.await.unwrap().unwrap_err());
    assert_eq!(rw.status().await.shards, 2_000);
}

async fn copy_rows(client: &Client, lines: impl Iterator<Item = String>) {
    let mut sink = std::pin::pin!(client.copy_in("COPY consensus FROM STDIN").await.unwrap());
    sink.send(Bytes::from(lines.collect::<String>())).await.unwrap();
    sink.finish().await.unwrap();
}

/// Runs a write in many transactions that are refused or roll back, and then alone. Returns its number of rows.
async fn run_concurrently(rw: &Node, sessions: usize, write: &str) -> u64 {
    let (script, mut clients) = (format!("BEGIN; {write}; ROLLBACK"), Vec::new());
    for _ in 0..sessions {
        clients.push(session(rw).await.0);
    }
    for result in join_all(clients.iter().map(|client| client.batch_execute(&script))).await {
        let code = result.as_ref().err().map(|error| error.code().map(SqlState::code));
        assert!(matches!(code, None | Some(Some("40001" | "53200"))), "{result:?}");
    }
    session(rw).await.0.execute(write, &[]).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_deletes_are_charged_while_they_run() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 128, "2MiB").await;
    let (first, _) = session(&rw).await;
    for part in 0..9 {
        copy_rows(&first, (0..1000).map(|number| format!("s/{part}/{number}\t0\tx\n"))).await;
    }
    assert_eq!(run_concurrently(&rw, 60, "DELETE FROM consensus WHERE shard LIKE 's/%'").await, 9000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_portal_is_charged_for_what_it_keeps() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 256, "2MiB").await;
    let (mut client, _) = session(&rw).await;
    let transaction = client.transaction().await.unwrap();
    copy_rows(transaction.client(), (0..2000).map(|seqno| format!("a\t{seqno}\t{seqno:0500}\n"))).await;
    let mut portals = Vec::new();
    // Each keeps about 1 MiB or nothing: its parameter, the uncommitted rows, and two of those rows.
    for (column, order, parameter_bytes, mib) in [
        ("shard", "", 1 << 20, 1),
        ("data", "", 0, 1),
        ("data", "ORDER BY sequence_number DESC LIMIT 2", 0, 0),
    ] {
        let query = format!("SELECT {column}, $1::bytea FROM consensus WHERE shard = 'a' {order}");
        transaction.batch_execute("SELECT 1").await.unwrap();
        let before = memory(&rw).await.client_bytes;
        let portal = transaction.bind(&query, &[&vec![7u8; parameter_bytes]]).await.unwrap();
        assert_eq!(transaction.query_portal(&portal, 1).await.unwrap().len(), 1);
        // The buffers of the messages are free after another round trip.
        transaction.batch_execute("SELECT 1").await.unwrap();
        // The socket's send queue stays charged until the node measures it again.
        let charged = async || Some((memory(&rw).await.client_bytes + MIB / 2 - before) / MIB);
        let charged =
            eventually("the row is freed", async || charged().await.filter(|now| *now <= mib)).await;
        assert_eq!(charged, mib, "{query}");
        portals.push(portal);
    }
    let rest = transaction.query_portal(&portals[2], 0).await.unwrap();
    assert_eq!(
        Vec::from_iter(rest.iter().map(|row| row.get::<_, &[u8]>(0))),
        [format!("{:0500}", 1998).as_bytes()]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn large_statements_that_wait_for_the_log_do_not_block_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.set("pg-listen", "127.0.0.1:0").set("deadline", "600s").start().await;
    ro.attached().await;
    let literal = "x".repeat(MIB as usize);
    for waiting in 1..=3 {
        let (client, _) = session(&ro).await;
        client.batch_execute("SET headwater.consistency = 'at-least:999999999999'").await.unwrap();
        let query = format!("SELECT '{literal}' FROM t");
        tokio::spawn(async move { client.batch_execute(&query).await });
        // A statement's tree takes several times the memory of its text.
        let is_parsed = async || (memory(&ro).await.client_bytes > waiting * 4 * MIB).then_some(());
        eventually("the statement is parsed", is_parsed).await;
    }
    let ((client, _), query) = (session(&ro).await, format!("SELECT '{literal}'"));
    let row = tokio::time::timeout(PATIENCE, client.query_one(&query, &[])).await.unwrap().unwrap();
    assert!(row.get::<_, &str>(0) == literal);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_drops_of_empty_tables_are_charged_while_they_run() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 96, "2MiB").await;
    let schema = "s".repeat(63);
    let tables = Vec::from_iter((0..1500).map(|number| (&schema, format!("t{number:062}"))));
    let catalog = serde_json::json!({ "schemas": [schema], "tables": tables }).to_string();
    rw.direct().await.compare_and_set(&name("@pg/tables"), None, catalog.into(), PATIENCE).await.unwrap();
    run_concurrently(&rw, 100, &format!("DROP SCHEMA {schema} CASCADE")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_query_is_charged_for_its_pattern() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 256, "2MiB").await;
    let (client, _) = session(&rw).await;
    let query = "SELECT n.nspname FROM pg_namespace n WHERE n.nspname !~ $1";
    for pattern in ["a".repeat(2 << 20), "()".repeat(1000)] {
        let error = client.query(query, &[&pattern]).await.unwrap_err();
        assert_out_of_memory(&error);
    }
    assert_eq!(client.query(query, &[&"(a)".repeat(300)]).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_query_is_charged_for_its_parameters_and_operands() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited(dir.path(), 96, "2MiB").await;
    let ((client, _), mut statements) = (session(&rw).await, Vec::new());
    for (operands, types) in [(1, 15_000), (2500, 1)] {
        let operands = vec!["$1"; operands].join(",");
        let query = format!("SELECT n.nspname FROM pg_namespace n WHERE n.nspname IN ({operands})");
        let before = memory(&rw).await.client_bytes;
        for _ in 0..20 {
            statements.push(client.prepare_typed(&query, &vec![Type::TEXT; types]).await.unwrap());
        }
        assert!(memory(&rw).await.client_bytes > before + MIB, "{types} types");
    }
}
