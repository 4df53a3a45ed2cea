//! Launches the systems under comparison, and gives them a common client interface.

mod cluster;
mod etcd;
mod headwater;
mod postgresql;
mod redis;
mod route;
mod stream;

use std::path::Path;

use bytes::Bytes;
use headwater_harness::cluster::Member;
use tempfile::TempDir;

pub use cluster::{Headwater, program};
pub use etcd::Etcd;
pub use postgresql::{Isolation, Postgresql, Standby};
pub use redis::Redis;
pub use route::Route;
pub use stream::Stream;

/// An error message.
pub type Failure = String;

/// The parent directories of a replicated system's data. They may be the same.
#[derive(Clone, Copy, Debug)]
pub struct Dirs<'a> {
    /// For the node that accepts writes.
    pub primary: &'a Path,
    /// For the other nodes.
    pub replicas: &'a Path,
}

impl<'a> Dirs<'a> {
    /// Puts every node in `dir`.
    pub fn shared(dir: &'a Path) -> Dirs<'a> {
        Dirs { primary: dir, replicas: dir }
    }

    /// Creates a temporary directory in each, the primary's first.
    pub fn create(self) -> Result<[TempDir; 2], Failure> {
        let create = |parent: &Path| {
            TempDir::new_in(parent)
                .map_err(|e| format!("cannot create a directory in {}: {e}", parent.display()))
        };
        Ok([create(self.primary)?, create(self.replicas)?])
    }
}

/// A running system. Dropping it stops its processes.
pub enum System {
    /// Headwater, over its native protocol.
    Headwater(Headwater),
    /// PostgreSQL, or Headwater's PostgreSQL endpoint.
    Postgresql(Postgresql),
    /// etcd.
    Etcd(Etcd),
    /// Redis.
    Redis(Redis),
}

/// Where reads go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reads {
    /// The node that accepts writes.
    Primary,
    /// A replica, with the same consistency as the primary.
    Replica,
    /// A replica, which may return stale data.
    Eventual,
}

/// A connection. Clones share it, and their requests can be in flight concurrently.
#[derive(Clone)]
pub enum Connection {
    /// Headwater, over its native protocol.
    Headwater(headwater::Connection),
    /// PostgreSQL, or Headwater's PostgreSQL endpoint.
    Postgresql(postgresql::Connection),
    /// etcd.
    Etcd(Box<etcd::Connection>),
    /// Redis.
    Redis(redis::Connection),
}

impl System {
    /// Headwater's nodes, the RW first. Empty for the other systems.
    pub fn nodes(&self) -> &[Member] {
        match self {
            System::Headwater(system) => system.nodes(),
            System::Postgresql(system) => system.headwater().map_or(&[], Headwater::nodes),
            System::Etcd(_) | System::Redis(_) => &[],
        }
    }

    /// Opens a connection.
    pub async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        Ok(match self {
            System::Headwater(system) => Connection::Headwater(system.connect(reads).await?),
            System::Postgresql(system) => Connection::Postgresql(system.connect(reads).await?),
            System::Etcd(system) => Connection::Etcd(system.connect(reads).await?.into()),
            System::Redis(system) => Connection::Redis(system.connect(reads).await?),
        })
    }
}

// etcd's futures are boxed: they are so large that moving them would slow the calls to every system.
impl Connection {
    /// Connects to one Headwater node, and sends it every request.
    pub async fn to_node(address: &str, reads: Reads) -> Result<Connection, Failure> {
        headwater::Connection::open(&Default::default(), address, address, reads)
            .await
            .map(Connection::Headwater)
    }

    /// Appends an entry if the head is `expected`; `None` expects a new shard. Returns false on a mismatch.
    pub async fn compare_and_set(
        &self,
        shard: &str,
        expected: Option<u64>,
        data: &Bytes,
    ) -> Result<bool, Failure> {
        match self {
            Connection::Headwater(connection) => connection.compare_and_set(shard, expected, data).await,
            Connection::Postgresql(connection) => connection.compare_and_set(shard, expected, data).await,
            Connection::Etcd(connection) => Box::pin(connection.compare_and_set(shard, expected, data)).await,
            Connection::Redis(connection) => connection.compare_and_set(shard, expected, data).await,
        }
    }

    /// The head's seqno.
    pub async fn head(&self, shard: &str) -> Result<Option<u64>, Failure> {
        match self {
            Connection::Headwater(connection) => connection.head(shard).await,
            Connection::Postgresql(connection) => connection.head(shard).await,
            Connection::Etcd(connection) => Box::pin(connection.head(shard)).await,
            Connection::Redis(connection) => connection.head(shard).await,
        }
    }

    /// Reads up to `limit` entries with their data, starting at `from`, and returns their number.
    pub async fn scan(&self, shard: &str, from: u64, limit: u32) -> Result<usize, Failure> {
        match self {
            Connection::Headwater(connection) => connection.scan(shard, from, limit).await,
            Connection::Postgresql(connection) => connection.scan(shard, from, limit).await,
            Connection::Etcd(connection) => Box::pin(connection.scan(shard, from, limit)).await,
            Connection::Redis(connection) => connection.scan(shard, from, limit).await,
        }
    }

    /// Removes the entries below `cut`.
    pub async fn truncate(&self, shard: &str, cut: u64) -> Result<(), Failure> {
        match self {
            Connection::Headwater(connection) => connection.truncate(shard, cut).await,
            Connection::Postgresql(connection) => connection.truncate(shard, cut).await,
            Connection::Etcd(connection) => Box::pin(connection.truncate(shard, cut)).await,
            Connection::Redis(connection) => connection.truncate(shard, cut).await,
        }
    }
}
