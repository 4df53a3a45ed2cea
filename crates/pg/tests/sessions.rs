//! Sessions on a node that keeps its shards only in memory. The package `headwater-tests` tests PostgreSQL
//! clients against real clusters.

#![allow(clippy::unwrap_used, reason = "the helpers belong to tests too")]

use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use bytes::Bytes;
use futures_util::StreamExt;
use headwater_node::config::Common;
use headwater_node::{
    Counters, Found, Handled, Host, Lookup, Operation as Request, Origin, ReadSource, Reply, Service, Write,
};
use headwater_protocol::commit::{Operation, Outcome};
use headwater_protocol::status::Role;
use headwater_protocol::{Consistency, Error, Lsn, Seqno, Served, ShardName};
use headwater_security::Wire;
use headwater_shard_log::{AsyncLog, Change, LogView, ShardLog};
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

const ENTRY_BYTES_MAX: usize = 16 << 10;

struct Node {
    log: Arc<ShardLog>,
    async_log: AsyncLog,
    /// An RO has no RW here: it knows nothing that must be the newest.
    role: Role,
    counters: Arc<Counters>,
}

impl Node {
    /// Each test has one client, so a commit's conditions always hold.
    fn commit(&self, operations: Vec<Operation>) -> Reply {
        for operation in operations {
            let (Operation::Append { shard, data } | Operation::Begin { shard, data, .. }) = operation else {
                unreachable!("no test asks for {operation:?}");
            };
            let seqno =
                self.log.bounds(shard.as_str()).map_or(Seqno::ZERO, |bounds| bounds.head.next().unwrap());
            self.log.apply(Change::Append { shard, seqno, data }, Lsn::ZERO).unwrap();
        }
        Reply::Commit(Outcome::Committed { lsn: Lsn::ZERO, effects: Vec::new() })
    }
}

impl ReadSource for Node {
    fn log(&self) -> &AsyncLog {
        &self.async_log
    }

    fn serve_now(
        &self,
        view: LogView<'_, &Lookup>,
        consistency: Consistency,
        _: Origin<'_>,
    ) -> Option<Found> {
        Some(match (self.role, consistency) {
            (Role::Ro, Consistency::Strong) => {
                Error::ReplicaBehind { applied: Lsn::ZERO, why: "it has no RW".into() }.into()
            }
            (Role::Ro, _) => view.execute(Lsn::ZERO, Served::Local).0,
            (Role::Rw, _) => view.execute(Lsn::ZERO, Served::Rw).0,
        })
    }

    async fn serve_later(self: Arc<Self>, _: Lookup, _: Consistency, _: Instant, _: Instant) -> Found {
        unreachable!("no test has a commit that makes a read wait")
    }
}

impl Service for Node {
    fn handle(self: &Arc<Self>, request: Request, origin: Origin<'_>) -> Handled {
        Handled::Now(match request {
            Request::Read(read, consistency) => {
                return read.serve(self, consistency, origin);
            }
            Request::Write(Write::Commit(commit), _) => self.commit(commit.operations),
            Request::Status => {
                let status = json!({
                    "role": self.role, "name": "", "address": "", "cluster": "", "version": "", "uptime_s": 0, "epoch": 0, "positions": {},
                    "shards": 0, "entries": 0, "data_bytes": 0, "connections": 0, "served": {}, "timed_out": 0, "strong_reads": 0, "fetches": 0,
                });
                Reply::Status(status.to_string().into())
            }
            other => unreachable!("no test asks for {other:?}"),
        })
    }

    fn attach(self: &Arc<Self>, _: Wire) {}

    fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }
}

/// Starts a node, which ends with the process; gives how to reach its door.
fn start(role: Role, log: ShardLog) -> Config {
    let (started, address) = mpsc::channel();
    std::thread::spawn(move || {
        let common = Common { http_listen: "off".into(), ..Common::new("node", "127.0.0.1:0") };
        let (host, server, doors) = Host::start(common).unwrap();
        let (door, current) = (doors.pg.unwrap(), host.current.clone());
        host.runtime.spawn(headwater_pg::listen(
            door.listener,
            &host,
            headwater_pg::Options::new(ENTRY_BYTES_MAX),
        ));
        host.runtime.spawn(async move {
            while !current.is_serving() {
                tokio::task::yield_now().await;
            }
            started.send(door.address)
        });
        let log = Arc::new(log);
        let node = Arc::new(Node { async_log: log.clone().into(), log, role, counters: Arc::default() });
        host.serve(server, node, ENTRY_BYTES_MAX, &host.stop).unwrap();
    });
    let address = address.recv().unwrap();
    let (host, port) = address.rsplit_once(':').unwrap();
    let mut config = Config::new();
    config.host(host).port(port.parse().unwrap()).user("postgres").dbname("postgres");
    config
}

/// A log of one shard, whose entries are those from `lo` on.
fn log_of(shard: &str, lo: u64, entries: usize, data: &Bytes) -> ShardLog {
    let log = ShardLog::new();
    let entries = std::iter::repeat_n(data.clone(), entries).collect();
    log.install(ShardName::new(shard).unwrap(), Seqno::new(lo).unwrap(), Lsn::ZERO, entries);
    log
}

async fn connect(config: &Config) -> Client {
    let (client, connection) = config.connect(NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// The first value of each row that statements give.
async fn values(client: &Client, sql: &str) -> Vec<String> {
    let messages = client.simple_query(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let value = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap().to_owned()),
        _ => None,
    };
    messages.iter().filter_map(value).collect()
}

/// Why a statement is refused.
async fn refused(client: &Client, sql: &str) -> SqlState {
    match client.simple_query(sql).await {
        Ok(answers) => panic!("{sql}: {answers:?}"),
        Err(error) => error.code().unwrap_or_else(|| panic!("{sql}: {error:?}")).clone(),
    }
}

#[tokio::test]
async fn nothing_is_read_beyond_the_last_requested_entry() {
    let client = connect(&start(Role::Rw, log_of("a", 50, 51, &Bytes::new()))).await;
    for (condition, expected) in [
        ("sequence_number = 3", vec![]),
        ("sequence_number BETWEEN 0 AND 10", vec![]),
        ("sequence_number <= 52", vec!["50", "51", "52"]),
        ("sequence_number BETWEEN 99 AND 200", vec!["99", "100"]),
    ] {
        let sql = format!("SELECT sequence_number FROM consensus WHERE shard = 'a' AND {condition}");
        assert_eq!(values(&client, &sql).await, expected, "{condition}");
    }
}

const COLUMNS: &str =
    "(shard text, sequence_number bigint, data bytea, PRIMARY KEY (shard, sequence_number))";

#[tokio::test]
async fn reset_restores_the_startup_settings() {
    let mut config = start(Role::Rw, ShardLog::new());
    let client = connect(config.options("--search_path=s")).await;
    for reset in ["RESET search_path", "SET search_path TO DEFAULT", "RESET ALL", "DISCARD ALL"] {
        values(&client, "SET search_path = public").await;
        values(&client, reset).await;
        assert_eq!(values(&client, "SHOW search_path").await, ["s"], "{reset}");
    }
    assert_eq!(refused(&client, "RESET nothing").await, SqlState::UNDEFINED_OBJECT);
}

#[tokio::test]
async fn a_prepared_statement_follows_the_search_path() {
    let client = connect(&start(Role::Rw, ShardLog::new())).await;
    let table = format!("CREATE SCHEMA \"Tenant\"; CREATE TABLE \"Tenant\".consensus {COLUMNS}");
    values(&client, &table).await;
    let insert = client.prepare("INSERT INTO consensus VALUES ($1, 0, '')").await.unwrap();
    client.execute(&insert, &[&"first"]).await.unwrap();
    values(&client, "SET search_path TO \"Tenant\", public").await;
    client.execute(&insert, &[&"second"]).await.unwrap();
    assert_eq!(values(&client, "SELECT DISTINCT shard FROM public.consensus").await, ["first"]);
    assert_eq!(values(&client, "SELECT DISTINCT shard FROM \"Tenant\".consensus").await, ["second"]);
    // As a text it is one schema, whatever is in it.
    for (path, shown) in [("'Tenant'", "\"Tenant\""), ("Tenant, 'a, b'", "tenant, \"a, b\"")] {
        let sql = format!("SET search_path = {path}; SHOW search_path");
        assert_eq!(values(&client, &sql).await, [shown]);
    }
}

/// PgBouncer gives the session to somebody else then.
#[tokio::test]
async fn only_discard_all_forgets_prepared_statements() {
    let client = connect(&start(Role::Rw, ShardLog::new())).await;
    let prepared = client.prepare("SELECT 1").await.unwrap();
    values(&client, "RESET ALL").await;
    client.query_one(&prepared, &[]).await.unwrap();
    values(&client, "DISCARD ALL").await;
    let gone = client.query_one(&prepared, &[]).await.unwrap_err();
    assert_eq!(gone.code(), Some(&SqlState::INVALID_SQL_STATEMENT_NAME));
}

#[tokio::test]
async fn a_read_only_transaction_writes_nothing() {
    let client = connect(&start(Role::Rw, ShardLog::new())).await;
    let insert = "INSERT INTO consensus VALUES ('a', 0, '')";
    let create = format!("CREATE TABLE IF NOT EXISTS t {COLUMNS}");
    for (begin, end) in [
        ("BEGIN READ ONLY", "ROLLBACK"),
        ("START TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY", "ROLLBACK"),
        ("BEGIN; SET TRANSACTION READ ONLY", "ROLLBACK"),
        ("SET default_transaction_read_only = true", "RESET default_transaction_read_only"),
        (
            "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY",
            "SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE",
        ),
    ] {
        for write in [insert, &create] {
            values(&client, begin).await;
            assert_eq!(values(&client, "SHOW transaction_read_only").await, ["on"], "{begin}");
            assert_eq!(refused(&client, write).await, SqlState::READ_ONLY_SQL_TRANSACTION, "{begin}");
            // The session goes on: it is not the node that takes no writes.
            values(&client, end).await;
            assert_eq!(values(&client, "SHOW transaction_read_only").await, ["off"], "{end}");
        }
    }
    values(&client, "SET default_transaction_read_only = on").await;
    values(&client, &format!("BEGIN READ WRITE; {insert}; COMMIT")).await;
}

/// What asyncpg sends before its pool gives a connection to somebody else.
#[tokio::test]
async fn cleanup_statements_for_unsupported_features_succeed() {
    let client = connect(&start(Role::Rw, ShardLog::new())).await;
    let clear = "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;";
    assert_eq!(values(&client, clear).await, [""]);
}

/// Here every answer is there at once, so that nobody waits for anything but the client.
#[tokio::test]
async fn a_result_can_be_cancelled_while_it_is_sent() {
    const ENTRIES: usize = 10_000;
    let data = vec![7; ENTRY_BYTES_MAX].into();
    let config = start(Role::Rw, log_of("a", 0, ENTRIES, &data));
    let client = connect(&config).await;
    let scan = "SELECT data FROM consensus WHERE shard = 'a'";
    let mut rows = pin!(client.query_raw(scan, Vec::<String>::new()).await.unwrap());
    // A cancel request that arrives before the statement starts has no effect.
    rows.next().await.unwrap().unwrap();
    let mut stream = TcpStream::connect(("127.0.0.1", config.get_ports()[0])).await.unwrap();
    client.cancel_token().cancel_query_raw(&mut stream, NoTls).await.unwrap();
    // The node closes this connection once it has handled the request.
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    let refused = loop {
        if let Err(error) = rows.next().await.expect("it ends by an error") {
            break error;
        }
    };
    assert_eq!(refused.code(), Some(&SqlState::QUERY_CANCELED));
    client.query_one("SELECT 1", &[]).await.unwrap();
}

#[tokio::test]
async fn weak_reads_need_no_other_node() {
    let tables = Bytes::from_static(br#"{"schemas":[],"tables":[["public","t"]]}"#);
    let client = connect(&start(Role::Ro, log_of("@pg/tables", 0, 1, &tables))).await;
    let read = "SELECT DISTINCT shard FROM t";
    assert_eq!(refused(&client, read).await, SqlState::T_R_SERIALIZATION_FAILURE);
    let built_in = "SELECT DISTINCT shard FROM consensus";
    assert_eq!(refused(&client, built_in).await, SqlState::T_R_SERIALIZATION_FAILURE);
    values(&client, "SET headwater.consistency = eventual").await;
    assert_eq!(values(&client, read).await, [""; 0]);
    assert_eq!(values(&client, "SELECT name FROM headwater_tables").await, ["consensus", "t"]);
}

#[tokio::test]
async fn a_corrupt_catalog_is_reported_with_its_remedy() {
    let client = connect(&start(Role::Rw, log_of("@pg/tables", 0, 1, &"{".into()))).await;
    let error = client.simple_query("SELECT DISTINCT shard FROM consensus").await.unwrap_err();
    let error = error.as_db_error().unwrap();
    assert_eq!(error.code(), &SqlState::DATA_CORRUPTED);
    assert!(error.hint().unwrap().contains("headwater append @pg/tables"), "{error}");
    assert_eq!(values(&client, "SELECT 1").await, ["1"]);
}
