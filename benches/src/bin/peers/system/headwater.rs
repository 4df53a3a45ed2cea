use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use headwater_client::Cas;
use headwater_harness::cluster::find_program;
use headwater_protocol::{Consistency, Seqno, ShardName};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Failure, Reads};

const DEADLINE: Duration = Duration::from_secs(30);

/// By which transport the ROs follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transport {
    Shm,
    Tcp,
}

/// An RW and two ROs, with default settings.
pub(crate) struct Headwater {
    process: Child,
    /// It ends when nobody listens to it any more.
    _out: BufReader<ChildStdout>,
    nodes: Value,
}

impl Headwater {
    pub(crate) fn start(dir: &Path, transport: Transport) -> Result<Headwater, Failure> {
        let program =
            find_program("headwater").ok_or("headwater is not built: cargo build --release --bins")?;
        let transport = match transport {
            Transport::Shm => "shm",
            Transport::Tcp => "tcp",
        };
        let mut command = Command::new(program);
        command.args(["demo", "--hold", "--seconds", "0", "--json", "--transport", transport]);
        let mut process = command
            .env("TMPDIR", dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|e| format!("Headwater: {e}"))?;
        let mut out = BufReader::new(process.stdout.take().ok_or("Headwater has no output")?);
        // The nodes' addresses come before anything else.
        let mut line = String::new();
        out.read_line(&mut line).map_err(|e| format!("Headwater: {e}"))?;
        let nodes =
            serde_json::from_str(&line).map_err(|e| format!("Headwater does not start: {line:?}, {e}"))?;
        let headwater = Headwater { process, _out: out, nodes };
        headwater.address("/rw/native").map(|_| headwater)
    }

    fn address(&self, of: &str) -> Result<String, Failure> {
        let address = self.nodes.pointer(of).and_then(Value::as_str);
        address.map(str::to_owned).ok_or_else(|| format!("Headwater has no {of}: {}", self.nodes))
    }

    /// Where PostgreSQL's clients reach the RW.
    pub(crate) fn pg(&self) -> Result<String, Failure> {
        self.address("/rw/pg")
    }

    /// The processes of the nodes, the RW first.
    pub(crate) async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        let open = async |address: String| {
            headwater_client::Connection::open(&address, DEADLINE).await.map_err(|e| e.to_string())
        };
        let rw = open(self.address("/rw/native")?).await?;
        let reader = match reads {
            Reads::Primary => rw.clone(),
            Reads::Replica | Reads::Eventual => open(self.address("/ros/0/native")?).await?,
        };
        let consistency = if reads == Reads::Eventual { Consistency::Eventual } else { Consistency::Strong };
        Ok(Connection { rw, reader, consistency })
    }
}

impl Drop for Headwater {
    fn drop(&mut self) {
        // In order, so that its nodes go too.
        if let Some(pid) = Pid::from_raw(self.process.id().cast_signed()) {
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = self.process.wait();
    }
}

#[derive(Clone)]
pub(crate) struct Connection {
    rw: headwater_client::Connection,
    reader: headwater_client::Connection,
    consistency: Consistency,
}

fn name(shard: &str) -> Result<ShardName, Failure> {
    ShardName::new(shard).map_err(|e| e.to_string())
}

fn seqno(number: u64) -> Result<Seqno, Failure> {
    Seqno::new(number).map_err(|e| e.to_string())
}

impl Connection {
    pub(crate) async fn compare_and_set(
        &self,
        shard: &str,
        expected: Option<u64>,
        data: &Bytes,
    ) -> Result<bool, Failure> {
        let expected = expected.map(seqno).transpose()?;
        let written = self.rw.compare_and_set(&name(shard)?, expected, data.clone(), DEADLINE).await;
        Ok(matches!(written.map_err(|e| e.to_string())?, Cas::Committed(..)))
    }

    pub(crate) async fn head(&self, shard: &str) -> Result<Option<u64>, Failure> {
        let head = self.reader.head(&name(shard)?, self.consistency, DEADLINE).await;
        Ok(head.map_err(|e| e.to_string())?.entry.map(|entry| entry.seqno.get()))
    }

    pub(crate) async fn scan(&self, shard: &str, from: u64, limit: u32) -> Result<usize, Failure> {
        let scan = self.reader.scan(&name(shard)?, seqno(from)?, limit, self.consistency, DEADLINE).await;
        Ok(scan.map_err(|e| e.to_string())?.entries.len())
    }

    pub(crate) async fn truncate(&self, shard: &str, cut: u64) -> Result<(), Failure> {
        self.rw.truncate(&name(shard)?, seqno(cut)?, DEADLINE).await.map(drop).map_err(|e| e.to_string())
    }

    /// The number that comes next after `from`, once a replica shows it.
    pub(crate) async fn watch(&self, shard: &str, from: u64) -> Result<headwater_client::Watch, Failure> {
        self.reader.watch(&name(shard)?, seqno(from)?).await.map_err(|e| e.to_string())
    }
}
