//! A client as Materialize's persist is one: a statement for each operation, prepared once, its parameters' types left to the server.

use std::time::Duration;

use bytes::Bytes;
use headwater_client::{Cas, ClientError, Head, Scan};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Consistency, Entry, Error, Lsn, Seqno, Served, ShardName};
use headwater_tests::history::Recorder;
use headwater_tests::kit::connect_sql;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Row, Statement};

/// What a write came to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wrote {
    Committed,
    Mismatch,
}

pub(crate) struct Persist {
    pub client: Client,
    head: Statement,
    scan: Statement,
    compare_and_set: Statement,
    first: Statement,
    truncate: Statement,
}

/// A connection; it ends with its client.
pub(crate) async fn connect(address: &str) -> Client {
    let (host, port) = address.rsplit_once(':').unwrap();
    let mut config = Config::new();
    config.host(host).port(port.parse().unwrap()).user("postgres").dbname("postgres");
    config.connect_timeout(Duration::from_secs(60));
    connect_sql(&config).await.unwrap()
}

impl Persist {
    pub(crate) async fn connect(address: &str) -> Persist {
        let client = connect(address).await;
        client
            .batch_execute("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED")
            .await
            .unwrap();
        let prepare = async |sql| client.prepare(sql).await.unwrap();
        let head = prepare(
            "SELECT sequence_number, data FROM consensus WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1",
        );
        let scan = prepare(
            "SELECT sequence_number, data FROM consensus
             WHERE shard = $1 AND sequence_number >= $2 ORDER BY sequence_number ASC LIMIT $3",
        );
        let compare_and_set = prepare(
            "WITH expected_row AS (
                 SELECT sequence_number FROM consensus WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE
             )
             INSERT INTO consensus (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected_row",
        );
        let first = prepare(
            "INSERT INTO consensus (shard, sequence_number, data) SELECT v.shard, v.sequence_number, v.data
             FROM (VALUES ($1::text, -1::bigint, ''::bytea), ($1::text, $2::bigint, $3::bytea))
                 AS v (shard, sequence_number, data)
             WHERE NOT EXISTS (SELECT * FROM consensus WHERE shard = $1)",
        );
        let truncate = prepare(
            "DELETE FROM consensus WHERE shard = $1 AND sequence_number >= 0 AND sequence_number < $2
             AND EXISTS (SELECT * FROM consensus WHERE shard = $1 AND sequence_number >= $2)",
        );
        let (head, scan, compare_and_set, first, truncate) =
            (head.await, scan.await, compare_and_set.await, first.await, truncate.await);
        Persist { client, head, scan, compare_and_set, first, truncate }
    }

    pub(crate) async fn compare_and_set(&self, shard: &str, expected: Option<i64>, data: &[u8]) -> Wrote {
        let inserted = match expected {
            Some(expected) => {
                self.client.execute(&self.compare_and_set, &[&shard, &(expected + 1), &data, &expected]).await
            }
            None => self.client.execute(&self.first, &[&shard, &0i64, &data]).await,
        };
        match inserted {
            Ok(0) => Wrote::Mismatch,
            Ok(_) => Wrote::Committed,
            Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => Wrote::Mismatch,
            Err(error) => panic!("{error:?}"),
        }
    }

    pub(crate) async fn head(&self, shard: &str) -> Option<Entry> {
        self.client.query_opt(&self.head, &[&shard]).await.unwrap().as_ref().map(entry)
    }

    pub(crate) async fn scan(&self, shard: &str, from: i64, limit: i64) -> Vec<Entry> {
        let rows = self.client.query(&self.scan, &[&shard, &from, &limit]).await.unwrap();
        rows.iter().map(entry).collect()
    }

    /// How many entries were removed.
    pub(crate) async fn truncate(&self, shard: &str, cut: i64) -> u64 {
        self.client.execute(&self.truncate, &[&shard, &cut]).await.unwrap()
    }

    /// What the session's newest answer reflects.
    async fn lsn(&self) -> Lsn {
        let row = self.client.query_one("SHOW headwater.lsn", &[]).await.unwrap();
        Lsn::new(row.get::<_, &str>(0).parse().unwrap())
    }

    /// [`Persist::compare_and_set`], recorded. A mismatch says no more than that nothing was written, and is recorded as that.
    pub(crate) async fn write(
        &self,
        history: &Recorder,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: &Bytes,
    ) -> Wrote {
        let call = async {
            let number = expected.map(|expected| expected.get() as i64);
            match self.compare_and_set(shard.as_str(), number, data).await {
                Wrote::Committed => Ok(Cas::Committed(
                    expected.map_or(Seqno::ZERO, |seqno| seqno.next().unwrap()),
                    self.lsn().await,
                )),
                Wrote::Mismatch => Err(ClientError::Refused(Error::Overloaded("another was first".into()))),
            }
        };
        match history.compare_and_set(shard, expected, data, call).await {
            Ok(_) => Wrote::Committed,
            Err(_) => Wrote::Mismatch,
        }
    }

    /// All entries from `from` on, recorded as a strong read.
    pub(crate) async fn read(&self, history: &Recorder, shard: &ShardName, from: Seqno) -> Vec<Entry> {
        let call = async {
            let entries = self.scan(shard.as_str(), from.get() as i64, i64::MAX).await;
            let reflects = Reflects { lsn: self.lsn().await, served: Served::Waited };
            Ok(Scan { entries, more: false, reflects })
        };
        history.scan(shard, from, Consistency::Strong, call).await.unwrap().entries
    }

    /// The head, recorded as a strong read.
    pub(crate) async fn newest(&self, history: &Recorder, shard: &ShardName) -> Option<Entry> {
        let call = async {
            let entry = self.head(shard.as_str()).await;
            Ok(Head { entry, reflects: Reflects { lsn: self.lsn().await, served: Served::Waited } })
        };
        history.head(shard, Consistency::Strong, call).await.unwrap().entry
    }
}

fn entry(row: &Row) -> Entry {
    let seqno = Seqno::new(row.get::<_, i64>("sequence_number") as u64).unwrap();
    Entry { seqno, data: row.get::<_, Vec<u8>>("data").into() }
}
