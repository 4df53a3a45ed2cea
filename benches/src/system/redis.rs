use std::path::Path;
use std::process::{Child, Command, Stdio};

use bytes::Bytes;
use headwater_harness::cluster::{eventually, free_port};
use redis::aio::MultiplexedConnection;
use redis::{Client, RedisError, Value, cmd};

use super::{Failure, Reads};

const REDIS: &str = "redis-server";
const DURABLE: &str = "--appendonly yes --appendfsync always";

/// Redis with one replica and `appendfsync always`. It can still lose acknowledged writes, and its replica can be
/// stale. It is therefore only a lower bound on the cost of an in-memory log with a flush.
pub struct Redis {
    processes: Vec<Child>,
    ports: Vec<u16>,
}

impl Redis {
    /// Starts both servers, with their data in `dir`.
    pub async fn start(dir: &Path) -> Result<Redis, Failure> {
        let mut redis = Redis { processes: Vec::new(), ports: Vec::new() };
        redis.spawn(REDIS, dir, DURABLE)?;
        redis.spawn(REDIS, dir, &format!("{DURABLE} --replicaof 127.0.0.1 {}", redis.ports[0]))?;
        eventually("Redis and its replica serve", async || {
            let mut replica = redis.open(1).await.ok()?;
            let role: Value = cmd("ROLE").query_async(&mut replica).await.ok()?;
            format!("{role:?}").contains("connected").then_some(())
        })
        .await;
        Ok(redis)
    }

    /// Starts one server, without a replica or persistence, so that nothing slows its reads.
    pub async fn in_memory(dir: &Path) -> Result<Redis, Failure> {
        Redis::alone(REDIS, dir, "--appendonly no").await
    }

    /// Starts one Valkey server that flushes each write, and never rewrites its log.
    pub async fn valkey(dir: &Path) -> Result<Redis, Failure> {
        Redis::alone("valkey-server", dir, &format!("{DURABLE} --auto-aof-rewrite-percentage 0")).await
    }

    async fn alone(program: &str, dir: &Path, flags: &str) -> Result<Redis, Failure> {
        let mut redis = Redis { processes: Vec::new(), ports: Vec::new() };
        redis.spawn(program, dir, flags)?;
        eventually("Redis serves", async || redis.open(0).await.ok()).await;
        Ok(redis)
    }

    fn spawn(&mut self, program: &str, dir: &Path, flags: &str) -> Result<(), Failure> {
        let port = free_port();
        let home = dir.join(format!("redis-{port}"));
        std::fs::create_dir(&home).map_err(|e| format!("Redis: {e}"))?;
        let mut command = Command::new(program);
        command
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""])
            .args(flags.split(' '));
        command.current_dir(home).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command
            .spawn()
            .map_err(|e| format!("cannot start {program}; install the package of that name: {e}"));
        self.processes.push(process?);
        self.ports.push(port);
        Ok(())
    }

    /// The primary's address.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    /// The primary's process id.
    pub fn pid(&self) -> u32 {
        self.processes[0].id()
    }

    /// Replaces each key with a plain value, which `GET` can read.
    pub async fn set(&self, keys: &[String], value: &[u8]) -> Result<(), Failure> {
        let pairs = Vec::from_iter(keys.iter().map(|key| (key, value)));
        cmd("MSET").arg(pairs).query_async(&mut self.open(0).await?).await.map_err(failed)
    }

    async fn open(&self, which: usize) -> Result<MultiplexedConnection, Failure> {
        let client = Client::open(format!("redis://127.0.0.1:{}", self.ports[which])).map_err(failed)?;
        client.get_multiplexed_async_connection().await.map_err(failed)
    }

    pub(crate) async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        let reader = match reads {
            Reads::Primary => 0,
            Reads::Eventual => self.ports.len() - 1,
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
