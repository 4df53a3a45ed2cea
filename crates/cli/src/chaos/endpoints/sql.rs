//! A client of the PostgreSQL endpoint. It classifies outcomes as `docs/guides/postgres.md` tells users to.

use std::collections::{HashMap, hash_map};
use std::io;

use bytes::Bytes;
use futures_util::TryStreamExt;
use headwater_client::{Cas, ClientError, Head, Scan, Truncated};
use headwater_harness::load::endpoint::Endpoint;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, Lsn, Seqno, Served, ShardName};
use headwater_security::NODE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Config, NoTls, Row, Statement};

use super::listener::{Listener, NODE_TIMEOUT_MS, Result};

const CREATE: &str =
    "INSERT INTO consensus SELECT $1, $2, $3 WHERE NOT EXISTS (SELECT * FROM consensus WHERE shard = $1)";
const APPEND: &str = "INSERT INTO consensus SELECT $1, $2, $3
    WHERE (SELECT max(sequence_number) FROM consensus WHERE shard = $1) = $4";
const TRUNCATE: &str = "DELETE FROM consensus WHERE shard = $1 AND sequence_number < $2";
const HEAD: &str =
    "SELECT sequence_number, data, lsn FROM consensus WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1";
const SCAN: &str = "SELECT sequence_number, data, lsn FROM consensus
    WHERE shard = $1 AND sequence_number >= $2 ORDER BY sequence_number";
/// The message that asks the node to start TLS.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

type Parameters<'a> = &'a [&'a (dyn ToSql + Sync)];

pub(super) struct Client {
    listener: Listener,
    session: Option<Session>,
}

struct Session {
    client: tokio_postgres::Client,
    prepared: HashMap<&'static str, Statement>,
}

impl Endpoint for Client {
    async fn compare_and_set(
        &mut self,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: &Bytes,
    ) -> Result<Cas> {
        let seqno = expected.and_then(Seqno::next).unwrap_or_default();
        let (name, next, data) = (shard.as_str(), seqno.get().cast_signed(), &data[..]);
        let (_, inserted) = match expected {
            Some(_) => self.run(APPEND, &[&name, &next, &data, &(next - 1)]).await?,
            None => self.run(CREATE, &[&name, &next, &data]).await?,
        };
        if inserted > 0 {
            return Ok(Cas::Committed(seqno, self.commit_lsn().await?));
        }
        // SQL does not report the head. Heads only grow, so a later one must differ from `expected` too.
        let head = self.head(shard).await.map_err(|error| self.listener.unwritten(error))?;
        Ok(Cas::Mismatch { head: head.entry.map(|entry| entry.seqno), lsn: head.reflects.lsn })
    }

    async fn truncate(&mut self, shard: &ShardName, cut: Seqno) -> Result<Truncated> {
        let (_, removed) = self.run(TRUNCATE, &[&shard.as_str(), &cut.get().cast_signed()]).await?;
        Ok(Truncated { removed, lsn: self.commit_lsn().await? })
    }

    async fn head(&mut self, shard: &ShardName) -> Result<Head> {
        let Scan { mut entries, reflects, .. } = self.select(HEAD, &[&shard.as_str()]).await?;
        Ok(Head { entry: entries.pop(), reflects })
    }

    async fn scan(&mut self, shard: &ShardName, from: Seqno) -> Result<Scan> {
        self.select(SCAN, &[&shard.as_str(), &from.get().cast_signed()]).await
    }
}

impl Client {
    pub(super) fn new(listener: Listener) -> Client {
        Client { listener, session: None }
    }

    /// The history needs a write's LSN. If the session ends first, the write is recorded as unknown.
    async fn commit_lsn(&mut self) -> Result<Lsn> {
        let (rows, _) = self.run("SHOW headwater.lsn", &[]).await.map_err(|error| match error {
            ClientError::Unreachable { why, .. } => self.listener.unknown(why),
            error => error,
        })?;
        let lsn = rows.first().and_then(|row| row.try_get::<_, &str>(0).ok()?.parse().ok());
        lsn.map(Lsn::new).ok_or_else(|| self.listener.unexpected("headwater.lsn is not a number"))
    }

    /// The result reflects the LSN of its last row. The session's LSN can be later than the query's snapshot.
    async fn select(&mut self, sql: &'static str, parameters: Parameters<'_>) -> Result<Scan> {
        let (mut entries, mut lsn) = (Vec::new(), Lsn::ZERO);
        for row in self.run(sql, parameters).await?.0 {
            let entry;
            (entry, lsn) =
                parse(&row).ok_or_else(|| self.listener.unexpected(format!("invalid row {row:?}")))?;
            entries.push(entry);
        }
        Ok(Scan { entries, more: false, reflects: Reflects { lsn, served: Served::Waited } })
    }

    /// Returns a statement's rows, and how many it affected. Only a call that follows a failed one opens a new session.
    async fn run(&mut self, sql: &'static str, parameters: Parameters<'_>) -> Result<(Vec<Row>, u64)> {
        let listener = &self.listener;
        let mut session = match self.session.take() {
            Some(session) if session.client.is_closed() => {
                return Err(listener.refused("the session has ended"));
            }
            Some(session) => session,
            None => listener.in_time(connect(listener)).await.map_err(|error| listener.unwritten(error))?,
        };
        // A session outlives an error, but not a timeout.
        let result = listener.in_time(async { Ok(session.run(sql, parameters).await) }).await?;
        self.session = Some(session);
        result.map_err(|error| classify(listener, &error))
    }
}

impl Session {
    async fn run(
        &mut self,
        sql: &'static str,
        parameters: Parameters<'_>,
    ) -> std::result::Result<(Vec<Row>, u64), tokio_postgres::Error> {
        let statement = match self.prepared.entry(sql) {
            hash_map::Entry::Occupied(prepared) => prepared.into_mut(),
            hash_map::Entry::Vacant(slot) => slot.insert(self.client.prepare(sql).await?),
        };
        let mut rows = Box::pin(self.client.query_raw(&*statement, parameters.to_vec()).await?);
        Ok((rows.as_mut().try_collect().await?, rows.rows_affected().unwrap_or_default()))
    }
}

async fn connect(listener: &Listener) -> Result<Session> {
    let mut config = Config::new();
    config.user(NODE).options(format!("-c statement_timeout={NODE_TIMEOUT_MS}"));
    let stream = async {
        let mut socket = listener.connect().await?;
        if let Some(credentials) = &listener.credentials {
            config.password(&credentials.secret);
            socket.write_all(&SSL_REQUEST).await?;
            if socket.read_u8().await? != b'S' {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the node does not offer TLS"));
            }
        }
        listener.secure(socket).await
    };
    let stream = stream.await.map_err(|error| listener.broken(&error))?;
    let (client, connection) =
        config.connect_raw(stream, NoTls).await.map_err(|error| classify(listener, &error))?;
    tokio::spawn(connection);
    Ok(Session { client, prepared: HashMap::new() })
}

fn classify(listener: &Listener, error: &tokio_postgres::Error) -> ClientError {
    let Some(error) = error.as_db_error() else {
        return if error.is_closed() { listener.unknown(error) } else { listener.broken(error) };
    };
    let why = format!("{} {}", error.code().code(), error.message());
    match error.code().code() {
        "40003" | "57P01" => listener.unknown(why),
        "23505" | "40001" | "53100" | "57014" | "57P03" => listener.refused(why),
        _ => listener.unexpected(why),
    }
}

fn parse(row: &Row) -> Option<(Entry, Lsn)> {
    let number = |column| u64::try_from(row.try_get::<_, i64>(column).ok()?).ok();
    let data = row.try_get::<_, Vec<u8>>("data").ok()?.into();
    Some((Entry { seqno: Seqno::new(number("sequence_number")?).ok()?, data }, Lsn::new(number("lsn")?)))
}
