//! What is compared: each system started anew, as it is shipped, and one way to ask all of them the same.

mod etcd;
mod headwater;
mod postgresql;
mod redis;
mod route;
mod stream;

use bytes::Bytes;

pub use etcd::Etcd;
pub use headwater::{Headwater, Transport};
pub use postgresql::{Isolation, Postgresql, Standby};
pub use redis::Redis;
pub use route::Route;
pub use stream::Stream;

/// Why something was not done. The text names the system.
pub type Failure = String;

/// A system that runs. Dropped, it is stopped, and its files are removed.
pub enum System {
    /// Headwater, by its native protocol.
    Headwater(Headwater),
    /// PostgreSQL, or Headwater by PostgreSQL's protocol.
    Postgresql(Postgresql),
    /// etcd.
    Etcd(Etcd),
    /// Redis.
    Redis(Redis),
}

/// Where reads go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reads {
    /// To whom writes go.
    Primary,
    /// To a replica, and as strong as the primary's.
    Replica,
    /// To a replica that may answer what is old.
    Eventual,
}

/// One connection. Clones share it; what they ask is in flight at the same time.
#[derive(Clone)]
pub enum Connection {
    /// Headwater, by its native protocol.
    Headwater(headwater::Connection),
    /// PostgreSQL, or Headwater by PostgreSQL's protocol.
    Postgresql(postgresql::Connection),
    /// etcd.
    Etcd(Box<etcd::Connection>),
    /// Redis.
    Redis(redis::Connection),
}

impl System {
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

impl Connection {
    /// Connects to one Headwater node, and sends it every request.
    pub async fn to_node(address: &str, reads: Reads) -> Result<Connection, Failure> {
        headwater::Connection::open(address, address, reads).await.map(Connection::Headwater)
    }

    /// Appends an entry if `expected` is the head, or the shard is new and it is none. False if another was quicker.
    pub async fn compare_and_set(
        &self,
        shard: &str,
        expected: Option<u64>,
        data: &Bytes,
    ) -> Result<bool, Failure> {
        match self {
            Connection::Headwater(connection) => connection.compare_and_set(shard, expected, data).await,
            Connection::Postgresql(connection) => connection.compare_and_set(shard, expected, data).await,
            Connection::Etcd(connection) => connection.compare_and_set(shard, expected, data).await,
            Connection::Redis(connection) => connection.compare_and_set(shard, expected, data).await,
        }
    }

    /// The head's number.
    pub async fn head(&self, shard: &str) -> Result<Option<u64>, Failure> {
        match self {
            Connection::Headwater(connection) => connection.head(shard).await,
            Connection::Postgresql(connection) => connection.head(shard).await,
            Connection::Etcd(connection) => connection.head(shard).await,
            Connection::Redis(connection) => connection.head(shard).await,
        }
    }

    /// How many entries there are from `from` on, `limit` at most, with their data.
    pub async fn scan(&self, shard: &str, from: u64, limit: u32) -> Result<usize, Failure> {
        match self {
            Connection::Headwater(connection) => connection.scan(shard, from, limit).await,
            Connection::Postgresql(connection) => connection.scan(shard, from, limit).await,
            Connection::Etcd(connection) => connection.scan(shard, from, limit).await,
            Connection::Redis(connection) => connection.scan(shard, from, limit).await,
        }
    }

    /// Removes what is below `cut`.
    pub async fn truncate(&self, shard: &str, cut: u64) -> Result<(), Failure> {
        match self {
            Connection::Headwater(connection) => connection.truncate(shard, cut).await,
            Connection::Postgresql(connection) => connection.truncate(shard, cut).await,
            Connection::Etcd(connection) => connection.truncate(shard, cut).await,
            Connection::Redis(connection) => connection.truncate(shard, cut).await,
        }
    }
}
