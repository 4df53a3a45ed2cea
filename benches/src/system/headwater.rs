use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use headwater_client::Cas;
use headwater_harness::cluster::LocalCluster;
use headwater_protocol::{Consistency, Seqno, ShardName};

use super::{Failure, Reads};

const DEADLINE: Duration = Duration::from_secs(30);

/// The ROs' transport.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transport {
    /// Shared memory.
    Shm,
    /// TCP on loopback.
    Tcp,
}

/// An RW and two ROs, with default settings.
pub struct Headwater(LocalCluster);

impl Headwater {
    /// Starts the nodes, with their data in `dir`.
    pub async fn start(dir: &Path, transport: Transport) -> Result<Headwater, Failure> {
        let transport = match transport {
            Transport::Shm => "shm",
            Transport::Tcp => "tcp",
        };
        let cluster = LocalCluster::start(dir, "peers", &[("ro-1", transport), ("ro-2", transport)]).await;
        cluster.map(Headwater).map_err(|e| format!("Headwater: {e}"))
    }

    /// Where PostgreSQL's clients reach the RW.
    pub(crate) fn pg(&self) -> Result<String, Failure> {
        self.0.rw().listeners.pg.clone().ok_or_else(|| "Headwater has no PostgreSQL listener".into())
    }

    /// Opens a connection.
    pub async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        let reader = if reads == Reads::Primary { self.0.rw() } else { &self.0.ros()[0] };
        Connection::open(self.0.rw().node.address(), reader.node.address(), reads).await
    }
}

#[derive(Clone)]
pub struct Connection {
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
    pub(crate) async fn open(writer: &str, reader: &str, reads: Reads) -> Result<Connection, Failure> {
        let open = async |address| {
            headwater_client::Connection::open(address, DEADLINE).await.map_err(|e| e.to_string())
        };
        let rw = open(writer).await?;
        let reader = if reader == writer { rw.clone() } else { open(reader).await? };
        let consistency = if reads == Reads::Eventual { Consistency::Eventual } else { Consistency::Strong };
        Ok(Connection { rw, reader, consistency })
    }

    pub async fn compare_and_set(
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

    /// Watches a shard on the node that serves this connection's reads, starting at seqno `from`.
    pub async fn watch(&self, shard: &str, from: u64) -> Result<headwater_client::Watch, Failure> {
        self.reader.watch(&name(shard)?, seqno(from)?).await.map_err(|e| e.to_string())
    }
}
