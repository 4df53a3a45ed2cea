use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_harness::cluster::eventually;
use headwater_tests::postgresql::PostgreSql;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Config, NoTls, Statement};

use super::{Dirs, Failure, Headwater, Reads, Route};

/// The isolation level of writes, which also selects their statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Locks the previous row with `FOR KEY SHARE`; the primary key rejects a competing append.
    ReadCommitted,
    /// Compares the head, and relies on the database to detect conflicts.
    Serializable,
}

/// Whether commits wait for a synchronous standby.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standby {
    /// No standby.
    None,
    /// One standby, with `synchronous_commit = remote_apply`.
    RemoteApply,
}

/// PostgreSQL, or Headwater's PostgreSQL endpoint.
pub struct Postgresql {
    server: Server,
    isolation: Isolation,
}

enum Server {
    Own { primary: PostgreSql, standbys: Vec<PostgreSql>, route: Route },
    Headwater(Headwater),
}

const TABLE: &str = "CREATE TABLE consensus (shard text NOT NULL, sequence_number bigint NOT NULL, data bytea NOT NULL, \
    PRIMARY KEY (shard, sequence_number))";

impl Postgresql {
    /// Starts PostgreSQL with the package's default settings, except for those of connections.
    pub async fn start(dir: &Path, isolation: Isolation) -> Result<Postgresql, Failure> {
        Postgresql::with_delay(Dirs::shared(dir), isolation, Standby::None, Duration::ZERO).await
    }

    /// The standby and remote clients are `round_trip` away from the primary.
    pub async fn with_delay(
        dirs: Dirs<'_>,
        isolation: Isolation,
        standby: Standby,
        round_trip: Duration,
    ) -> Result<Postgresql, Failure> {
        let primary = PostgreSql::durable(dirs.primary).await;
        let route = Route::new(primary.address(), round_trip)?;
        let client = Postgresql::client(primary.address()).await?;
        let standbys = match standby {
            Standby::None => Vec::new(),
            Standby::RemoteApply => vec![primary.standby_via(dirs.replicas, route.address()).await],
        };
        if !standbys.is_empty() {
            let query = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync' \
                AND current_setting('synchronous_commit') = 'remote_apply'";
            eventually("the standby is synchronous", async || client.query_opt(query, &[]).await.ok()?).await;
        }
        let system = Postgresql { server: Server::Own { primary, standbys, route }, isolation };
        client.batch_execute(TABLE).await.map_err(failed)?;
        Ok(system)
    }

    /// Starts a primary and two standbys. A commit waits until either standby has flushed it, as with `flushed 1`.
    pub async fn with_quorum(dirs: Dirs<'_>) -> Result<Postgresql, Failure> {
        let primary = PostgreSql::durable(dirs.primary).await;
        let standbys = vec![primary.standby(dirs.replicas).await, primary.standby(dirs.replicas).await];
        let client = Postgresql::client(primary.address()).await?;
        for statement in [
            "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'",
            "ALTER SYSTEM SET synchronous_commit = on",
            "SELECT pg_reload_conf()",
        ] {
            client.batch_execute(statement).await.map_err(failed)?;
        }
        let query = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum' \
            HAVING count(*) = 2 AND current_setting('synchronous_commit') = 'on'";
        eventually("both standbys are in the quorum", async || client.query_opt(query, &[]).await.ok()?)
            .await;
        client.batch_execute(TABLE).await.map_err(failed)?;
        let route = Route::Direct(primary.address().into());
        Ok(Postgresql {
            server: Server::Own { primary, standbys, route },
            isolation: Isolation::ReadCommitted,
        })
    }

    pub(super) fn headwater(&self) -> Option<&Headwater> {
        match &self.server {
            Server::Headwater(headwater) => Some(headwater),
            Server::Own { .. } => None,
        }
    }

    /// Uses Headwater through its PostgreSQL endpoint, with the same statements.
    pub fn door(headwater: Headwater) -> Postgresql {
        Postgresql { server: Server::Headwater(headwater), isolation: Isolation::ReadCommitted }
    }

    async fn client(address: &str) -> Result<Client, Failure> {
        let (host, port) = address.rsplit_once(':').ok_or("PostgreSQL: the address has no port")?;
        let mut config = Config::new();
        config.host(host).port(port.parse().map_err(|_| "PostgreSQL: the port is not a number")?);
        config.user("postgres").dbname("postgres");
        let (client, connection) = config.connect(NoTls).await.map_err(failed)?;
        // It ends with the client; what goes wrong the client's calls say.
        tokio::spawn(connection);
        Ok(client)
    }

    pub(crate) async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        match (&self.server, reads) {
            (Server::Headwater(headwater), Reads::Primary) => self.open(&headwater.pg()?).await,
            (Server::Own { primary, .. }, Reads::Primary) => self.open(primary.address()).await,
            (Server::Own { standbys, .. }, _) if !standbys.is_empty() => {
                self.open(standbys[0].address()).await
            }
            _ => Err("PostgreSQL: there is no standby to read from".into()),
        }
    }

    /// Connects to the primary across the delayed link.
    pub async fn connect_remotely(&self) -> Result<super::Connection, Failure> {
        let Server::Own { route, .. } = &self.server else {
            return Err("PostgreSQL: no delayed link".into());
        };
        self.open(route.address()).await.map(super::Connection::Postgresql)
    }

    async fn open(&self, address: &str) -> Result<Connection, Failure> {
        let client = Postgresql::client(address).await?;
        if self.isolation == Isolation::Serializable {
            let level = "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE";
            client.batch_execute(level).await.map_err(failed)?;
        }
        let write = match self.isolation {
            Isolation::ReadCommitted => {
                "WITH expected AS (SELECT sequence_number FROM consensus WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE) \
                 INSERT INTO consensus (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected"
            }
            Isolation::Serializable => {
                "INSERT INTO consensus (shard, sequence_number, data) SELECT $1, $2, $3 WHERE (SELECT sequence_number FROM consensus \
                 WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1) = $4"
            }
        };
        let prepare = async |sql: &str| client.prepare(sql).await.map_err(failed);
        Ok(Connection(Arc::new(Prepared {
            first: prepare(
                "INSERT INTO consensus (shard, sequence_number, data) VALUES ($1, -1, ''), ($1, $2, $3)",
            )
            .await?,
            write: prepare(write).await?,
            head: prepare(
                "SELECT sequence_number, data FROM consensus WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1",
            )
            .await?,
            scan: prepare(
                "SELECT sequence_number, data FROM consensus WHERE shard = $1 AND sequence_number >= $2 ORDER BY sequence_number ASC \
                 LIMIT $3",
            )
            .await?,
            truncate: prepare(
                "DELETE FROM consensus WHERE shard = $1 AND sequence_number >= 0 AND sequence_number < $2 AND EXISTS (SELECT * FROM \
                 consensus WHERE shard = $1 AND sequence_number >= $2)",
            )
            .await?,
            client,
        })))
    }
}

fn failed(error: tokio_postgres::Error) -> Failure {
    format!("PostgreSQL: {}", error.as_db_error().map_or_else(|| error.to_string(), ToString::to_string))
}

#[derive(Clone)]
pub struct Connection(Arc<Prepared>);

struct Prepared {
    client: Client,
    first: Statement,
    write: Statement,
    head: Statement,
    scan: Statement,
    truncate: Statement,
}

fn int8(number: u64) -> i64 {
    number.cast_signed()
}

impl Connection {
    pub(crate) async fn compare_and_set(
        &self,
        shard: &str,
        expected: Option<u64>,
        data: &Bytes,
    ) -> Result<bool, Failure> {
        let (Prepared { client, first, write, .. }, data) = (&*self.0, &data[..]);
        loop {
            let written = match expected {
                None => client.execute(first, &[&shard, &0_i64, &data]).await,
                Some(head) => {
                    let parameters: [&(dyn ToSql + Sync); 4] = [&shard, &int8(head + 1), &data, &int8(head)];
                    client.execute(write, &parameters).await
                }
            };
            match written {
                Ok(rows) => return Ok(rows > 0),
                Err(error) => match error.code().map(|state| state.code()) {
                    Some("23505") => return Ok(false),
                    // It did not happen, and may the next time.
                    Some("40001") => {}
                    _ => return Err(failed(error)),
                },
            }
        }
    }

    pub(crate) async fn head(&self, shard: &str) -> Result<Option<u64>, Failure> {
        loop {
            match self.0.client.query_opt(&self.0.head, &[&shard]).await {
                Ok(row) => return Ok(row.map(|row| row.get::<_, i64>(0).cast_unsigned())),
                Err(error) if error.code().is_some_and(|state| state.code() == "40001") => {}
                Err(error) => return Err(failed(error)),
            }
        }
    }

    pub(crate) async fn scan(&self, shard: &str, from: u64, limit: u32) -> Result<usize, Failure> {
        let parameters: [&(dyn ToSql + Sync); 3] = [&shard, &int8(from), &i64::from(limit)];
        Ok(self.0.client.query(&self.0.scan, &parameters).await.map_err(failed)?.len())
    }

    pub(crate) async fn truncate(&self, shard: &str, cut: u64) -> Result<(), Failure> {
        loop {
            match self.0.client.execute(&self.0.truncate, &[&shard, &int8(cut)]).await {
                Ok(_) => return Ok(()),
                Err(error) if error.code().is_some_and(|state| state.code() == "40001") => {}
                Err(error) => return Err(failed(error)),
            }
        }
    }
}
