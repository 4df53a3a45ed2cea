//! Describes a group of clients as data, and carries out their operations on any system.

use std::sync::Arc;

use benches::load::{Kind, Work};
use benches::system::{Connection, Failure, Stream};
use headwater_protocol::{CommitMode, Consistency};
use tokio::sync::Mutex;

pub(crate) const SCAN_ENTRIES: u32 = 10;

/// Where the clients' reads go. Writes go to the primary.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Access {
    Primary,
    /// The primary, with writes in this commit mode.
    Commit(CommitMode),
    /// The primary, from the replica's side of the link.
    Remote,
    Strong,
    /// Strong reads, with the connections spread over all ROs.
    EachReplica,
    Eventual,
    /// Requests that bypass the client libraries.
    Blocking(Driver),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Driver {
    /// Batches of pre-encoded requests to the first RO, or to Redis across the link.
    Pipeline { depth: usize, consistency: Consistency },
    /// The same over HTTP, with one request in flight on each connection. Node 0 is the primary.
    Http { call: Call, node: usize },
    /// One embedded replica on the setup's transport, with a thread for each client.
    Embedded { read_lease: bool },
    /// A `DashMap`, with a thread for each client.
    Map,
    /// An embedded replica for each client, which follows the RW and serves no reads.
    Followers,
}

/// An HTTP request.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Call {
    Head,
    RawHead,
    AuthenticatedHead,
    Append,
    /// A linearizable read of a single key.
    EtcdRange,
}

/// How a client chooses a shard. It writes only its own shards, and takes the nearest of those.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Pick {
    /// Its own, in turn.
    Own,
    Uniform,
    /// The nth about 1/n times as often as the first.
    Skewed,
}

#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) clients: usize,
    pub(crate) connections: usize,
    pub(crate) access: Access,
    /// Operations per second over all clients. `None` is a closed loop.
    pub(crate) rate: Option<f64>,
    /// The number of new shards. With 0, the clients read the shards of the background load.
    pub(crate) shards: usize,
    pub(crate) pick: Pick,
    /// The number and size of each shard's entries before the measurement.
    pub(crate) filled: (u32, usize),
    pub(crate) entry_bytes: usize,
    /// Whether writers truncate their shards, to keep 32 to 64 entries.
    pub(crate) is_bounded: bool,
    /// Percentages of the operations. The rest are head reads.
    pub(crate) writes: usize,
    pub(crate) truncates: usize,
    pub(crate) scans: usize,
}

/// Clients that each have a connection and a shard, and read its head strongly on a replica.
pub(crate) const fn readers(clients: usize, entry_bytes: usize) -> Load {
    Load {
        clients,
        connections: clients,
        access: Access::Strong,
        rate: None,
        shards: clients,
        pick: Pick::Own,
        filled: (1, entry_bytes),
        entry_bytes,
        is_bounded: false,
        writes: 0,
        truncates: 0,
        scans: 0,
    }
}

/// Clients that each have a connection and a shard, and append to it with compare-and-sets.
pub(crate) const fn writers(clients: usize, entry_bytes: usize) -> Load {
    Load { access: Access::Primary, writes: 100, is_bounded: true, ..readers(clients, entry_bytes) }
}

/// Background writes. Their rate is fixed, because a closed loop would write more beside slower readers.
pub(crate) const fn background(per_s: f64) -> Load {
    Load { rate: Some(per_s), ..writers(8, 256) }
}

/// No clients.
pub(crate) const IDLE: Load = writers(0, 0);

/// One client. Clones share its streams, so that a later round continues them.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) load: Load,
    pub(crate) index: usize,
    pub(crate) turn: usize,
    pub(crate) connection: Connection,
    pub(crate) shards: Arc<[String]>,
    /// Writes the shards `index`, `index + clients` and so on. Empty if the load only reads.
    pub(crate) streams: Arc<[Mutex<Stream>]>,
}

impl Work for Worker {
    type Error = Failure;

    async fn step(&mut self) -> Result<Kind, Failure> {
        let (Load { clients, pick, writes, truncates, scans, .. }, shards) = (self.load, self.shards.len());
        self.turn += 1;
        // 61 is coprime to 100, so each hundred turns have the exact percentages, well mixed.
        let operation = if pick == Pick::Own { self.turn * 61 % 100 } else { fastrand::usize(..100) };
        let number = match pick {
            Pick::Own => (self.index + self.turn % self.streams.len().max(1) * clients) % shards,
            Pick::Uniform => fastrand::usize(..shards),
            Pick::Skewed => (shards as f64).powf(fastrand::f64()) as usize - 1,
        };
        let (shard, stream) = (&self.shards[number], self.streams.get(number / clients));
        if operation < writes + truncates {
            let mut stream = stream.ok_or("the client has no shard to write")?.lock().await;
            return if operation >= writes {
                self.connection.truncate(&stream.shard, stream.head.unwrap_or(0)).await.map(|()| Kind::Chore)
            } else if self.load.is_bounded {
                stream.step().await
            } else {
                stream.append().await.map(|()| Kind::Write)
            };
        }
        let is_complete = match stream {
            _ if operation >= writes + truncates + scans => self.connection.head(shard).await?.is_some(),
            None => self.connection.scan(shard, 0, SCAN_ENTRIES).await? == SCAN_ENTRIES as usize,
            Some(stream) => {
                let from = stream.lock().await.head.unwrap_or(0).saturating_sub(u64::from(SCAN_ENTRIES) - 1);
                self.connection.scan(shard, from, SCAN_ENTRIES).await? > 0
            }
        };
        is_complete.then_some(Kind::Read).ok_or_else(|| format!("{shard} lacks entries"))
    }
}
