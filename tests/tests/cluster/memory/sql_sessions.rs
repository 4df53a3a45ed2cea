//! What SQL sessions parse, prepare and buffer stays within the memory for clients.

use futures_util::SinkExt;
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, NoTls, SimpleQueryMessage};

use super::*;

async fn limited(dir: &Path, mib: u64, entry_bytes_max: &str) -> Node {
    let mut rw = rw(dir);
    limit(&mut rw, "rw-node", 'd', with_stacks(mib));
    rw.set("ring-bytes", "64MiB").set("segment-bytes", "64MiB").set("entry-bytes-max", entry_bytes_max);
    rw.set("pg-listen", "127.0.0.1:0").start().await;
    rw
}

/// A session, and the task that returns the error with which the node ends it.
async fn session(node: &Node) -> (Client, JoinHandle<Result<(), Error>>) {
    let url = format!("postgres://me@{}/any", node.status().await.doors.pg.unwrap());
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
