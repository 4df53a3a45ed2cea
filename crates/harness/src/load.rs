//! Clients that keep writing and reading through faults, and record their calls in a history.

pub mod atomic;
pub mod endpoint;
mod application;
mod read_pace;

use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headwater_client::{Cas, ClientError, Connection, Options, ReadFrom};
use headwater_protocol::{Consistency, Error, ErrorKind, Seqno, ShardName};
use headwater_security::Identity;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, watch};
use tokio::task::JoinSet;

use self::read_pace::ReadPace;
use crate::cluster::{Cluster, Node};
use crate::history::{Client, History};
use crate::wait::{connect, eventually};

/// How long one call of these clients may take: an RW that is started again meanwhile answers within it.
const DEADLINE: Duration = Duration::from_secs(5);
/// Entries that a truncating writer leaves, and how often it cuts.
const KEPT: u64 = 32;
/// Entries that a reader scans at most.
const SCAN_LIMIT: u32 = 20;
/// The pause between two reads of a probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(25);
/// The pause of the clients whose entries have to get old.
const SLOW_PACE: Duration = Duration::from_millis(200);

/// Running clients.
pub struct Load {
    history: Arc<History>,
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
    shards: Vec<ShardName>,
    progress: Arc<Progress>,
    pace: Duration,
    outage_slowdown: u32,
    /// Writers share this lock while they have a request in flight.
    writing: Arc<RwLock<()>>,
}

/// Counts of completed operations, which tests can wait on.
#[derive(Default)]
pub struct Progress {
    committed: AtomicU64,
    strong_reads: AtomicU64,
}

impl Progress {
    /// The number of acknowledged writes.
    pub fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    /// The number of successful strong reads.
    pub fn strong_reads(&self) -> u64 {
        self.strong_reads.load(Ordering::Relaxed)
    }
}

impl Cluster {
    /// A load on `shards` shards that records in the cluster's history. It has no clients yet.
    pub fn load(&self, shards: usize) -> Load {
        Load::new(self.history().clone(), shards)
    }
}

impl Load {
    /// A load without clients. Clients added later share `shards` shards, where their writes can conflict, and record
    /// their calls in `history`. No other client may write these shards.
    pub fn new(history: Arc<History>, shards: usize) -> Load {
        let shards = (0..shards).map(|n| ShardName::new(&format!("load/{n}")).expect("the name is valid"));
        Load {
            history,
            stop: watch::Sender::new(false),
            clients: JoinSet::new(),
            shards: shards.collect(),
            progress: Arc::default(),
            pace: Duration::ZERO,
            outage_slowdown: 1,
            writing: Arc::default(),
        }
    }

    /// Makes clients added later pause for `pace` after each iteration, so that a long run's history fits in memory.
    pub fn pace(&mut self, pace: Duration) {
        self.pace = pace;
    }

    /// Makes later readers pause `factor` times as long once no write has committed for a second.
    pub fn slow_reads_during_outages(&mut self, factor: u32) {
        self.outage_slowdown = factor;
    }

    /// The recorded calls.
    pub fn history(&self) -> &Arc<History> {
        &self.history
    }

    pub(crate) fn shards(&self) -> &[ShardName] {
        &self.shards
    }

    /// The counts of completed operations.
    pub fn progress(&self) -> &Arc<Progress> {
        &self.progress
    }

    /// Waits until this many more writes are acknowledged.
    pub async fn writes(&self, more: u64) {
        self.work(more, 0).await;
    }

    /// Waits until `writes` more writes are acknowledged and `reads` more strong reads have succeeded.
    pub async fn work(&self, writes: u64, reads: u64) {
        let (committed, read) = (self.progress.committed() + writes, self.progress.strong_reads() + reads);
        let look = || {
            let done = self.progress.committed() >= committed && self.progress.strong_reads() >= read;
            std::future::ready(done.then_some(()))
        };
        eventually("the clients make progress", look).await;
    }

    /// Adds a client that writes entries of `bytes` bytes through `rw`, and truncates periodically.
    pub async fn writer(&mut self, rw: &Node, bytes: usize) {
        self.writer_of(&[rw], bytes).await;
    }

    /// Like [`Load::writer`], through whichever of `nodes` is the RW.
    pub async fn writer_of(&mut self, nodes: &[&Node], bytes: usize) {
        let name = self.clients.len();
        let shard = self.shards[name % self.shards.len()].clone();
        let options = Options {
            nodes: nodes.iter().map(|node| node.address().to_owned()).collect(),
            identity: identity(nodes),
            deadline: DEADLINE,
            read_from: ReadFrom::Named,
            forward_to_rw: false,
        };
        let client = self.history.client(connect(options).await, "the RW");
        let (progress, stop) = (self.progress.clone(), self.stop.subscribe());
        let (pace, writing) = (self.pace, self.writing.clone());
        self.clients.spawn(async move {
            let mut head = None;
            for n in 0u64.. {
                if *stop.borrow() {
                    return;
                }
                let mut data = format!("{name}/{n}/").into_bytes();
                data.resize(data.len().max(bytes), b'.');
                let in_flight = writing.read().await;
                match client.compare_and_set(&shard, head, Bytes::from(data)).await {
                    Ok(Cas::Committed(seqno, _)) => {
                        progress.committed.fetch_add(1, Ordering::Relaxed);
                        head = Some(seqno);
                        truncate(&client, &shard, seqno).await;
                    }
                    Ok(Cas::Mismatch { head: actual, .. }) => head = actual,
                    Err(error) => ask_again(&error).await,
                }
                drop(in_flight);
                rest(pace).await;
            }
        });
    }

    /// Adds a client that alternates strong head reads and scans on `node`.
    pub async fn reader(&mut self, node: &Node) {
        self.reader_of(node, Consistency::Strong).await;
    }

    /// Like [`Load::reader`], at the given consistency level.
    pub async fn reader_of(&mut self, node: &Node, consistency: Consistency) {
        let shards = self.shards.clone();
        let client = node.client(DEADLINE).await;
        let (progress, stop) = (self.progress.clone(), self.stop.subscribe());
        let mut pace = ReadPace::new(self.pace, self.outage_slowdown, self.progress.clone());
        self.clients.spawn(async move {
            for shard in shards.iter().cycle() {
                if *stop.borrow() {
                    return;
                }
                match read(&client, shard, consistency).await {
                    Ok(reads) if consistency == Consistency::Strong => {
                        progress.strong_reads.fetch_add(reads, Ordering::Relaxed);
                    }
                    Ok(_) => {}
                    Err(error) => ask_again(&error).await,
                }
                pace.pause().await;
            }
        });
    }

    /// Adds a shard with one slow writer, and a reader on each node. Its entries remain for at least six seconds, which
    /// is long enough to be archived and offloaded.
    pub async fn slow_shard(&mut self, nodes: &[&Node]) {
        let shard = ShardName::new("load/slow").expect("the name is valid");
        let others = (replace(&mut self.shards, vec![shard]), replace(&mut self.pace, SLOW_PACE));
        self.writer_of(nodes, 300).await;
        for node in nodes {
            self.reader(node).await;
        }
        (self.shards, self.pace) = others;
    }

    /// Waits for the writes in flight, and holds back new ones until the result is dropped.
    pub async fn suspend_writes(&self) -> OwnedRwLockWriteGuard<()> {
        self.writing.clone().write_owned().await
    }

    /// Records strong reads from `node` until the result is dropped. Each read uses a new connection, so no
    /// check in the client can hide a node that serves another history.
    pub(crate) fn probe(&self, node: &Node) -> JoinSet<()> {
        let (address, identity, shards) = (node.address().to_owned(), node.identity(), self.shards.clone());
        let recorder = self.history.recorder(node.name());
        let mut pace = ReadPace::new(PROBE_INTERVAL, self.outage_slowdown, self.progress.clone());
        let mut probe = JoinSet::new();
        probe.spawn(async move {
            for shard in shards.iter().cycle() {
                if let Ok(connection) = Connection::open_as(&identity, &address, DEADLINE).await {
                    let read = connection.head(shard, Consistency::Strong, DEADLINE);
                    // The node may refuse. The history checks every response.
                    let _ = recorder.head(shard, Consistency::Strong, read).await;
                }
                pace.pause().await;
            }
        });
        probe
    }

    /// Stops each client after its current iteration, and returns the history.
    pub async fn stop(mut self) -> Arc<History> {
        self.stop.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client does not panic");
        }
        self.history
    }
}

/// The credentials that the nodes of one cluster share.
fn identity(nodes: &[&Node]) -> Identity {
    nodes.first().map(|node| node.identity()).unwrap_or_default()
}

/// Where the writer that committed `head` truncates, if that is due.
fn cut_after(head: Seqno) -> Option<Seqno> {
    let is_due = head.get() > KEPT && head.get().is_multiple_of(KEPT / 2);
    is_due.then(|| Seqno::new(head.get() - KEPT).expect("it is below a seqno"))
}

async fn truncate(client: &Client, shard: &ShardName, head: Seqno) {
    if let Some(cut) = cut_after(head) {
        // Whatever comes of it is recorded.
        let _ = client.truncate(shard, cut).await;
    }
}

async fn read(client: &Client, shard: &ShardName, consistency: Consistency) -> Result<u64, ClientError> {
    let head = client.head(shard, consistency).await?;
    client.scan(shard, Seqno::ZERO, 10 * KEPT as u32, consistency).await?;
    let Some(entry) = head.entry else { return Ok(2) };
    let near = Seqno::new(entry.seqno.get().saturating_sub(3)).expect("it is below a seqno");
    client.scan(shard, near, SCAN_LIMIT, consistency).await?;
    Ok(3)
}

async fn rest(pace: Duration) {
    if !pace.is_zero() {
        tokio::time::sleep(pace).await;
    }
}

/// Whether an injected fault can cause this error.
pub fn is_retryable(error: &ClientError) -> bool {
    let has_no_rw = matches!(error, ClientError::Refused(Error::NotWritable { .. }));
    error.is_transient() || has_no_rw || error.kind() == ErrorKind::Indeterminate
}

/// A client whose node is away gives it a moment, so that it does not fill the history with refusals.
async fn ask_again(error: &ClientError) {
    assert!(is_retryable(error), "unexpected error in a load client: {error}");
    tokio::time::sleep(Duration::from_millis(5)).await;
}
