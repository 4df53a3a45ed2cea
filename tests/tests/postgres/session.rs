//! Sessions: what ends them and what does not, who may have one, what is bounded.

use std::collections::BTreeMap;
use std::fs;

use headwater_client::Promotion;
use headwater_security::{Role, User};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, free_port};
use headwater_tests::kit::flags::PG_LISTEN;
use headwater_tests::kit::{NodeExt, connect_sql};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error};

use crate::cluster;
use crate::persist::{Persist, Wrote, connect};
use crate::raw::Raw;
use crate::script::summary;

fn code(error: &Error) -> &SqlState {
    error.code().unwrap_or_else(|| panic!("{error:?}"))
}

/// Makes the node with this name the RW.
pub(crate) async fn switch_over(cluster: &Cluster, to: &str) {
    let promotion = Promotion { to: Some(to.into()), in_order: true, ..Promotion::default() };
    cluster.settled(cluster.client().await.promote(&promotion).await.unwrap().epoch).await;
}

/// Promotes `next` while it lacks a write of `rw`, which then discards its log. The commit mode must be `local`.
pub(crate) async fn promote_with_loss(rw: &Node, next: &mut Node) {
    next.kill();
    let write = "INSERT INTO consensus VALUES ('lost', 0, '')";
    connect(&rw.pg_address().await).await.batch_execute(write).await.unwrap();
    rw.pause();
    next.start().await;
    let forced = Promotion { force: true, ..Promotion::default() };
    let epoch = next.client(PATIENCE).await.promote(&forced).await.unwrap().epoch;
    rw.resume();
    rw.until("it follows its successor", |status| status.epoch == epoch).await;
    rw.attached().await;
    assert!(rw.data_dir().join("diverged-1").is_dir());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_the_role_on_which_it_depends() {
    let cluster = Cluster::start_of_equals(&[PG_LISTEN, ("deadline", "5m")], &["shm"]).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let addresses = [cluster.rw.pg_address().await, cluster.ros[0].pg_address().await];
    let (before, after) = (Persist::connect(&addresses[0]).await, Persist::connect(&addresses[1]).await);
    assert_eq!(before.compare_and_set("a", None, b"one").await, Wrote::Committed);
    let write = "INSERT INTO consensus VALUES ('a', 1, 'two')";
    let told = async |client: &Client, to: &str| {
        let refused = client.execute(write, &[]).await.unwrap_err();
        assert_eq!(code(&refused), &SqlState::READ_ONLY_SQL_TRANSACTION);
        let hint = refused.as_db_error().unwrap().hint().unwrap_or_default().to_owned();
        assert!(hint.contains(to), "{hint}");
    };
    told(&after.client, &addresses[0]).await;

    let asks = connect(&addresses[1]).await;
    let (mut open, mut reading) =
        (Raw::connect(&addresses[0]).await.unwrap(), Raw::connect(&addresses[0]).await.unwrap());
    open.query("BEGIN; INSERT INTO consensus VALUES ('b', 0, '')").await;
    reading.query("SET headwater.consistency = 'at-least:1000000000000'").await;
    let read = reading.until_closed(Some("SELECT * FROM consensus WHERE shard = 'a'"));
    let closed = async { tokio::join!(read, open.until_closed(None), switch_over(&cluster, "ro0")) };
    let (read, open, ()) = tokio::time::timeout(PATIENCE, closed).await.expect("both sessions end");
    for messages in [read, open] {
        assert_eq!(messages.last().unwrap(), "error 57P01", "{messages:?}");
    }
    eventually("the idle session ends", async || before.client.is_closed().then_some(())).await;
    assert_eq!(after.compare_and_set("a", Some(0), b"two").await, Wrote::Committed);
    assert_eq!(asks.query_one("SHOW transaction_read_only", &[]).await.unwrap().get::<_, &str>(0), "off");

    switch_over(&cluster, "rw").await;
    eventually("the session that asked ends", async || asks.is_closed().then_some(())).await;
    assert_eq!(after.head("a").await.unwrap().data, "two");
    told(&after.client, &addresses[0]).await;
}

/// Whoever waits is told so, and whoever is idle.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_ends_sessions_gracefully() {
    let mut cluster = cluster(0).await;
    let address = cluster.rw.pg_address().await;
    let (mut idle, mut busy) = (Raw::connect(&address).await.unwrap(), Raw::connect(&address).await.unwrap());
    busy.query("SET headwater.consistency = 'at-least:1000000'").await;
    // Once it is sent it is answered, whether the node has seen it by then or not.
    let waits = busy.until_closed(Some("SELECT max(sequence_number) FROM consensus WHERE shard = 'a'"));
    let (waited, idled, ()) = tokio::join!(waits, idle.until_closed(None), async { cluster.rw.terminate() });
    for told in [waited, idled] {
        assert_eq!(told.last().map(|last| &**last), Some("error 57P01"), "{told:?}");
    }
    assert!(cluster.rw.exited().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_survives_a_cancelled_read() {
    let cluster = Cluster::start(&[PG_LISTEN, ("deadline", "5m")], &[]).await;
    let address = cluster.rw.pg_address().await;
    let mut client = Raw::connect(&address).await.unwrap();
    client.query("SET headwater.consistency = 'at-least:1000000'").await;
    let read = "SELECT max(sequence_number) FROM consensus WHERE shard = 'a'";
    client.assert_cancellable(read).await;

    // The timeout must end the read's wait. One that passes before the read starts is reported as 57014.
    client.query("SET statement_timeout = '2s'").await;
    let timed_out = tokio::time::timeout(PATIENCE, client.execute(read, &[])).await.unwrap();
    assert_eq!(timed_out[timed_out.len() - 2..], ["error 40001", "ready Idle"]);
    client.query("RESET ALL").await;
    assert_eq!(client.query(read).await[1..], ["row NULL", "done SELECT 1", "ready Idle"]);
}

/// With a list of users everybody must know his secret, and gets what his role permits.
#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_authenticated_and_authorized() {
    let dir = tempfile::tempdir().unwrap();
    let (secret, list) = (dir.path().join("secret"), dir.path().join("users.toml"));
    fs::write(&secret, "0123456789abcdef").unwrap();
    let users = BTreeMap::from([
        ("reader", User::new(Role::Reader, "", "sesame")),
        ("writer", User::new(Role::Writer, "team2/", "sesame")),
    ]);
    fs::write(&list, toml::to_string(&users).unwrap()).unwrap();
    let port = free_port();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("secret-file", secret.display())
        .set("users", list.display())
        .set("pg-listen", format!("127.0.0.1:{port}"));
    node.start().await;

    let connect = async |user: &str, password: &str| {
        let mut config = Config::new();
        config.host("127.0.0.1").port(port).user(user).password(password).dbname("any");
        let client = connect_sql(&config).await?;
        Ok::<_, Error>(client)
    };
    for (user, password) in [("reader", "Sesame"), ("nobody", "sesame"), ("node", "sesame")] {
        let refused = connect(user, password).await.map(drop).unwrap_err();
        assert_eq!(code(&refused), &SqlState::INVALID_PASSWORD, "{user}");
    }
    let (reader, writer) =
        (connect("reader", "sesame").await.unwrap(), connect("writer", "sesame").await.unwrap());
    writer.execute("INSERT INTO consensus VALUES ('team2/a', 0, '')", &[]).await.unwrap();
    reader.query_one("SELECT * FROM consensus WHERE shard = 'team2/a'", &[]).await.unwrap();
    // A marker belongs to its shard, and a whole table is what the user may access.
    let markers = "INSERT INTO consensus VALUES ('team2/b', -1, ''), ('team2/b', 5, ''), ('team2/a', 1, '')";
    assert_eq!(writer.execute(markers, &[]).await.unwrap(), 3);
    assert_eq!(writer.query("SELECT * FROM consensus", &[]).await.unwrap().len(), 4);
    for (client, denied) in [
        (&reader, "DELETE FROM consensus"),
        (&writer, "DROP TABLE consensus"),
        (&writer, "SELECT count(*) FROM consensus WHERE shard LIKE 'team1/%'"),
        (&writer, "INSERT INTO consensus VALUES ('team2/c', 0, ''), ('team1/a', -1, '')"),
        (&reader, "INSERT INTO consensus VALUES ('team2/a', 1, '')"),
        (&writer, "INSERT INTO consensus VALUES ('team1/a', 0, '')"),
        (&writer, "SELECT * FROM consensus WHERE shard = 'team1/a'"),
        (&writer, "SELECT * FROM consensus WHERE shard IN ('team2/a', 'team1/a')"),
        (&reader, "DELETE FROM consensus WHERE shard = ANY('{team2/a}')"),
        (
            &writer,
            "CREATE TABLE t (shard text, sequence_number bigint, data bytea, PRIMARY KEY (shard, sequence_number))",
        ),
    ] {
        let refused = client.query(denied, &[]).await.unwrap_err();
        assert_eq!(code(&refused), &SqlState::INSUFFICIENT_PRIVILEGE, "{denied}");
    }
}

/// A result of more than fits one answer of the node, taken in parts and whole.
#[tokio::test(flavor = "multi_thread")]
async fn large_results_arrive_complete() {
    let cluster = cluster(0).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let mut client = connect(&cluster.rw.pg_address().await).await;
    let data = vec![7u8; 16 << 10];
    let entries = (9 << 20) / data.len() as i64;
    let insert = client.prepare("INSERT INTO consensus VALUES ($1, $2, $3)").await.unwrap();
    for seqno in 0..entries {
        client.execute(&insert, &[&"large", &seqno, &data]).await.unwrap();
    }
    let scan = "SELECT sequence_number, data FROM consensus WHERE shard = 'large' AND sequence_number >= 0";
    let rows = client.query(scan, &[]).await.unwrap();
    assert!(rows.iter().map(|row| row.get::<_, i64>(0)).eq(0..entries));
    assert!(rows.iter().all(|row| row.get::<_, &[u8]>(1) == data));
    let rows = client.query(&format!("{scan} ORDER BY 1 DESC"), &[]).await.unwrap();
    assert!(rows.iter().map(|row| row.get::<_, i64>(0)).eq((0..entries).rev()));

    let transaction = client.transaction().await.unwrap();
    let portal = transaction.bind(scan, &[]).await.unwrap();
    let mut taken = Vec::new();
    loop {
        let rows = transaction.query_portal(&portal, 100).await.unwrap();
        assert!(rows.len() <= 100);
        if rows.is_empty() {
            break;
        }
        taken.extend(rows.iter().map(|row| row.get::<_, i64>(0)));
    }
    assert!(taken.into_iter().eq(0..entries));
    transaction.commit().await.unwrap();
}

/// What a client has a session keep is bounded: rows of which it has taken only the first, and settings, which go with each statement.
#[tokio::test(flavor = "multi_thread")]
async fn the_memory_of_a_sessions_portals_is_bounded() {
    let cluster = cluster(0).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let mut client = connect(&cluster.rw.pg_address().await).await;
    let insert = client.prepare("INSERT INTO consensus VALUES ('a', $1, $2)").await.unwrap();
    for seqno in 0..100i64 {
        client.execute(&insert, &[&seqno, &vec![7u8; 16 << 10]]).await.unwrap();
    }
    let sorted = "SELECT data FROM consensus WHERE shard = 'a' ORDER BY data";
    let transaction = client.transaction().await.unwrap();
    let mut portals = Vec::new();
    let refused = loop {
        portals.push(transaction.bind(sorted, &[]).await.unwrap());
        match transaction.query_portal(&portals[portals.len() - 1], 1).await {
            Ok(rows) => assert_eq!(rows.len(), 1),
            Err(refused) => break refused,
        }
        assert!(portals.len() < 100);
    };
    assert_eq!(code(&refused), &SqlState::PROGRAM_LIMIT_EXCEEDED);
    assert!(portals.len() > 10);
    transaction.rollback().await.unwrap();

    let long = format!("SET search_path = '{}'", "a".repeat(2000));
    let refused = client.batch_execute(&long).await.unwrap_err();
    assert_eq!(code(&refused), &SqlState::PROGRAM_LIMIT_EXCEEDED);
}

/// More than an entry can be is refused, and the session goes on.
#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_message_is_skipped() {
    let cluster = cluster(0).await;
    let client = connect(&cluster.rw.pg_address().await).await;
    let insert = client.prepare("INSERT INTO consensus VALUES ('a', 0, $1)").await.unwrap();
    for (bytes, expected) in
        [(17 << 10, SqlState::INVALID_PARAMETER_VALUE), (4 << 20, SqlState::PROGRAM_LIMIT_EXCEEDED)]
    {
        let refused = client.execute(&insert, &[&vec![0u8; bytes]]).await.unwrap_err();
        assert_eq!(code(&refused), &expected, "{bytes}");
    }
    let refused = client.batch_execute(&format!("SELECT '{}'", "a".repeat(4 << 20))).await.unwrap_err();
    assert_eq!(code(&refused), &SqlState::PROGRAM_LIMIT_EXCEEDED);
    assert!(client.query("SELECT DISTINCT shard FROM consensus", &[]).await.unwrap().is_empty());
}

/// Compared with NULL, no row is to go.
#[tokio::test(flavor = "multi_thread")]
async fn a_delete_with_a_null_lower_bound_removes_nothing() {
    let cluster = cluster(0).await;
    cluster.history().waive("the entries are written by an unrecorded client");
    let client = connect(&cluster.rw.pg_address().await).await;
    for seqno in 0..2 {
        let insert = format!("INSERT INTO consensus VALUES ('a', {seqno}, '')");
        client.batch_execute(&insert).await.unwrap();
    }
    let delete = "DELETE FROM consensus WHERE shard = 'a' AND sequence_number >= $1 AND sequence_number < 1
        AND EXISTS (SELECT * FROM consensus WHERE shard = 'a' AND sequence_number >= 1)";
    for (from, removed) in [(None, 0), (Some(0i64), 1)] {
        assert_eq!(client.execute(delete, &[&from]).await.unwrap(), removed, "{from:?}");
    }
}

/// E3: from when an RW has stood down another may write, whoever still has a session with it.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stepped_down_rejects_strong_reads() {
    let cluster = cluster(1).await;
    cluster.history().waive("the entry is written by an unrecorded client");
    // A session that begins on an RO outlives the RW role.
    let mut raw = Raw::connect(&cluster.ros[0].pg_address().await).await.unwrap();
    switch_over(&cluster, "ro0").await;
    raw.query("INSERT INTO consensus VALUES ('a', 0, '')").await;
    raw.query("SET statement_timeout = '500ms'").await;
    let leaves = cluster.ros[0].stands_down_slowly().await;
    // A rejected write reveals nothing about the shard either.
    let answers = raw.query("INSERT INTO consensus VALUES ('a', 5, '')").await;
    assert_eq!(answers, ["error 25006", "ready Idle"]);
    let answers = raw.query("SELECT * FROM consensus WHERE shard = 'a'").await;
    // It times out waiting for the next role, or in that role.
    assert!(matches!(&*summary(&answers), "57P03" | "40001"), "{answers:?}");
    leaves.await.unwrap();
}

/// A write that nobody can say anything of is no mismatch.
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_outcome_is_reported_as_unknown() {
    // It waits for an RO, and there is none. Reads would fail too if that were the default.
    let insert = "INSERT INTO consensus VALUES ('a', 0, '')";
    let in_block = format!("BEGIN; SET LOCAL synchronous_commit = remote_write; {insert}; COMMIT");
    for (default, sql) in [("received 1", insert), ("local", &in_block)] {
        let cluster = Cluster::start(&[PG_LISTEN, ("commit", default), ("deadline", "200ms")], &[]).await;
        cluster.history().waive("the entry is written by an unrecorded client");
        let mut raw = Raw::connect(&cluster.rw.pg_address().await).await.unwrap();
        let answers = raw.query(sql).await;
        assert_eq!(answers[answers.len() - 2..], ["error 40003", "ready Idle"], "{answers:?}");
    }
}

/// Whoever watches the node sees how it does for them, too.
#[tokio::test(flavor = "multi_thread")]
async fn sql_requests_count_in_the_nodes_statistics() {
    let cluster = cluster(1).await;
    cluster.history().waive("the entry is written by an unrecorded client");
    let mut rw = Raw::connect(&cluster.rw.pg_address().await).await.unwrap();
    let mut ro = Raw::connect(&cluster.ros[0].pg_address().await).await.unwrap();
    let write = "INSERT INTO consensus VALUES ('a', 0, '')";
    assert_eq!(ro.query(write).await, ["error 25006", "ready Idle"]);
    assert_eq!(rw.query(write).await, ["done INSERT 0 1", "ready Idle"]);
    rw.query("SELECT * FROM consensus WHERE shard = 'a'").await;
    let status = cluster.rw.status().await;
    for timing in ["read", "write"] {
        assert!(status.timings[timing].counts.iter().sum::<u64>() > 0, "{timing}: {:?}", status.timings);
    }
    assert_eq!(cluster.ros[0].status().await.errors["not-writable"], 1);
}

/// Whoever does not say who he is gets neither time nor memory.
#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_connections_time_out() {
    let cluster = cluster(0).await;
    let address = cluster.rw.pg_address().await;
    let silent = async {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap_or(0), 0);
    };
    // It says that a gigabyte follows.
    let boastful = async {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(&[0x3f, 0xff, 0xff, 0xff, 0, 3, 0, 0]).await.unwrap();
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        assert!(answer.starts_with(b"E") || answer.is_empty(), "{answer:?}");
    };
    let left = tokio::time::timeout(PATIENCE, async { tokio::join!(silent, boastful) });
    left.await.expect("both are left");
}
