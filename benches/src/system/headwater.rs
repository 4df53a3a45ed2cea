//! Native connections to a Headwater cluster.

use std::time::Duration;

use bytes::Bytes;
use headwater_client::Identity;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{CommitMode, Consistency, Seqno, ShardName};

use super::{Failure, Headwater, Reads};

const DEADLINE: Duration = Duration::from_secs(30);

impl Headwater {
    /// Opens a connection to the RW, whose appends request this commit mode.
    pub async fn connect_with(&self, commit: CommitMode) -> Result<super::Connection, Failure> {
        let connection = self.connect(Reads::Primary).await?;
        Ok(super::Connection::Headwater(Connection { commit: Some(commit), ..connection }))
    }

    /// Where PostgreSQL's clients reach the RW.
    pub(crate) fn pg(&self) -> Result<String, Failure> {
        self.nodes()[0].listeners.pg.clone().ok_or_else(|| "Headwater has no PostgreSQL listener".into())
    }

    /// Opens a connection.
    pub async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        let reader = match reads {
            Reads::Primary => self.rw(),
            Reads::Replica | Reads::Eventual => {
                self.ros().next().ok_or("Headwater: there is no RO to read from")?
            }
        };
        Connection::open(&self.rw().identity(), self.rw().address(), reader.address(), reads).await
    }
}

#[derive(Clone)]
pub struct Connection {
    rw: headwater_client::Connection,
    reader: headwater_client::Connection,
    consistency: Consistency,
    /// `None` is the cluster's default.
    commit: Option<CommitMode>,
}

fn name(shard: &str) -> Result<ShardName, Failure> {
    ShardName::new(shard).map_err(|e| e.to_string())
}

fn seqno(number: u64) -> Result<Seqno, Failure> {
    Seqno::new(number).map_err(|e| e.to_string())
}

impl Connection {
    pub(crate) async fn open(
        identity: &Identity,
        writer: &str,
        reader: &str,
        reads: Reads,
    ) -> Result<Connection, Failure> {
        let open = async |address| {
            headwater_client::Connection::open_as(identity, address, DEADLINE)
                .await
                .map_err(|e| e.to_string())
        };
        let rw = open(writer).await?;
        let reader = if reader == writer { rw.clone() } else { open(reader).await? };
        let consistency = if reads == Reads::Eventual { Consistency::Eventual } else { Consistency::Strong };
        Ok(Connection { rw, reader, consistency, commit: None })
    }

    pub async fn compare_and_set(
        &self,
        shard: &str,
        expected: Option<u64>,
        data: &Bytes,
    ) -> Result<bool, Failure> {
        let expected = expected.map(seqno).transpose()?;
        let request =
            Request::CompareAndSet { shard: name(shard)?, expected, data: data.clone(), commit: self.commit };
        match self.rw.call(request, DEADLINE).await.map_err(|e| e.to_string())? {
            Response::Committed { .. } => Ok(true),
            Response::Mismatch { .. } => Ok(false),
            other => Err(format!("unexpected response to a compare-and-set: {other:?}")),
        }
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
