use std::path::Path;
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use headwater_harness::cluster::{eventually, free_port};
use redis::aio::MultiplexedConnection;
use redis::{Client, RedisError, Value, cmd};

use super::{Failure, Reads};

/// Redis with one replica and `appendfsync always`. It can still lose acknowledged writes, and its replica can be
/// stale. It is therefore only a lower bound on the cost of an in-memory log with a flush.
pub struct Redis {
    processes: [Child; 2],
    ports: [u16; 2],
}

impl Redis {
    /// Starts both servers, with their data in `dir`.
    pub async fn start(dir: &Path) -> Result<Redis, Failure> {
        let ports = [free_port(), free_port()];
        let start = |port: u16, primary: Option<u16>| {
            let home = dir.join(format!("redis-{port}"));
            std::fs::create_dir(&home).map_err(|e| format!("Redis: {e}"))?;
            let mut command = Command::new("redis-server");
            command.current_dir(home).args([
                "--port",
                &port.to_string(),
                "--bind",
                "127.0.0.1",
                "--save",
                "",
            ]);
            command.args(["--appendonly", "yes", "--appendfsync", "always"]);
            if let Some(primary) = primary {
                command.args(["--replicaof", "127.0.0.1", &primary.to_string()]);
            }
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            command.spawn().map_err(|e| format!("cannot start Redis (Debian package redis-server): {e}"))
        };
        let processes = [start(ports[0], None)?, start(ports[1], Some(ports[0]))?];
        let redis = Redis { processes, ports };
        eventually("Redis and its replica serve", async || {
            let mut replica = redis.open(1).await.ok()?;
            let role: Value = cmd("ROLE").query_async(&mut replica).await.ok()?;
            format!("{role:?}").contains("connected").then_some(())
        })
        .await;
        Ok(redis)
    }

    async fn open(&self, which: usize) -> Result<MultiplexedConnection, Failure> {
        let client = Client::open(format!("redis://127.0.0.1:{}", self.ports[which])).map_err(failed)?;
        client.get_multiplexed_async_connection().await.map_err(failed)
    }

    pub(crate) async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        let reader = match reads {
            Reads::Primary => 0,
            Reads::Eventual => 1,
            Reads::Replica => return Err("Redis: a replica cannot serve strong reads".into()),
        };
        Ok(Connection { primary: self.open(0).await?, reader: self.open(reader).await? })
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

fn failed(error: RedisError) -> Failure {
    format!("Redis: {error}")
}

#[derive(Clone)]
pub struct Connection {
    primary: MultiplexedConnection,
    reader: MultiplexedConnection,
}

/// A shard is a Redis stream. Its ids start at 1 and must increase, which is the closest to a compare-and-set
/// without a script.
fn id(number: u64) -> String {
    format!("{}-0", number + 1)
}

impl Connection {
    pub(crate) async fn compare_and_set(
        &self,
        shard: &str,
        expected: Option<u64>,
        data: &Bytes,
    ) -> Result<bool, Failure> {
        let id = id(expected.map_or(0, |head| head + 1));
        let added = cmd("XADD")
            .arg(shard)
            .arg(id)
            .arg("d")
            .arg(&data[..])
            .query_async::<Value>(&mut self.primary.clone())
            .await;
        match added {
            Ok(_) => Ok(true),
            Err(error) if error.to_string().contains("equal or smaller") => Ok(false),
            Err(error) => Err(failed(error)),
        }
    }

    pub(crate) async fn head(&self, shard: &str) -> Result<Option<u64>, Failure> {
        let mut command = cmd("XREVRANGE");
        command.arg(shard).arg("+").arg("-").arg("COUNT").arg(1);
        let found: Vec<(String, Value)> =
            command.query_async(&mut self.reader.clone()).await.map_err(failed)?;
        Ok(found.first().and_then(|(id, _)| id.split_once('-')?.0.parse::<u64>().ok()).map(|id| id - 1))
    }

    pub(crate) async fn scan(&self, shard: &str, from: u64, limit: u32) -> Result<usize, Failure> {
        let mut command = cmd("XRANGE");
        command.arg(shard).arg(id(from)).arg("+").arg("COUNT").arg(limit);
        let found: Vec<Value> = command.query_async(&mut self.reader.clone()).await.map_err(failed)?;
        Ok(found.len())
    }

    pub(crate) async fn truncate(&self, shard: &str, cut: u64) -> Result<(), Failure> {
        let mut command = cmd("XTRIM");
        command.arg(shard).arg("MINID").arg(id(cut));
        command.query_async::<Value>(&mut self.primary.clone()).await.map(drop).map_err(failed)
    }
}
