//! Clients that use atomic commits, deletion, multi-shard reads, prefix watches, feeds and idempotent appends.
//!
//! Two writers send commits with conditions, appends, truncates, deletions and recreations over six shards,
//! and stale writes to deleted shards. A writer resends a commit until its outcome is definite.
//!
//! [`History::check_atomic`](crate::history::History::check_atomic) checks their calls. A history can hold one such
//! workload. The cluster must be available during [`Load::stop`], where the clients settle their last writes.

mod appender;
mod ballast;
mod consumer;
mod plan;
mod reader;
mod viewer;
mod watcher;
mod writer;

use std::sync::Arc;
use std::time::Instant;

use fastrand::Rng;
use headwater_client::{Client, ClientError, Local, Options, ReadFrom};
use headwater_protocol::ShardName;
use tokio::sync::{RwLock, mpsc, watch};

use self::consumer::Consumer;
pub use self::reader::audit;
use self::reader::{Reader, Reads};
use self::watcher::Watcher;
use self::writer::Writer;
use super::read_pace::ReadPace;
use super::{DEADLINE, Load, ask_again, identity};
use crate::cluster::Node;
use crate::history::Recorder;
use crate::history::atomic::MODELLED;
use crate::wait::{PATIENCE, connect};

const WRITERS: usize = 2;
const APPENDERS: usize = 2;

/// What each client has.
struct Context {
    recorder: Recorder,
    rng: Rng,
    stop: watch::Receiver<bool>,
    /// When this client first saw the request to stop.
    stopping_since: Option<Instant>,
    /// Held during each attempt to write. See [`Load::suspend_writes`].
    writing: Arc<RwLock<()>>,
}

impl Context {
    fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }

    /// Whether the client has tried for too long to finish its last operation.
    fn must_give_up(&mut self) -> bool {
        self.is_stopping() && self.stopping_since.get_or_insert_with(Instant::now).elapsed() > PATIENCE
    }

    /// Repeats a read until it succeeds. Returns none if the client gives up.
    async fn persist<T, F: Future<Output = Result<T, ClientError>>>(
        &mut self,
        read: impl Fn() -> F,
    ) -> Option<T> {
        while !self.must_give_up() {
            match read().await {
                Ok(response) => return Some(response),
                Err(error) => ask_again(&error).await,
            }
        }
        None
    }
}

impl Load {
    /// Adds the atomic workload: writers, idempotent appenders, a prefix watch, feeds, and readers that alternate
    /// between `nodes`. `seed` determines the operations that they choose.
    pub async fn atomic_clients(&mut self, nodes: &[&Node], seed: u64) {
        let mut rng = Rng::with_seed(seed);
        let pace = self.pace;
        // The channel closes when the last writer has ended.
        let (writer_runs, writers_run) = mpsc::channel::<()>(1);
        // The checker expects the watch to start before the first commit.
        let watcher =
            Watcher::start(self.context("watcher", &mut rng), client(nodes, ReadFrom::Replicas).await).await;
        self.clients.spawn(watcher.run(writers_run));
        for number in 0..WRITERS {
            let writer =
                Writer::new(self.context("writer", &mut rng), client(nodes, ReadFrom::Rw).await, number);
            let runs = writer_runs.clone();
            self.clients.spawn(async move {
                writer.run(pace).await;
                drop(runs);
            });
        }
        for number in 0..APPENDERS {
            let (context, client) = (self.context("appender", &mut rng), client(nodes, ReadFrom::Rw).await);
            self.clients.spawn(appender::run(context, client, number, 4 * pace));
        }
        self.atomic_readers(nodes, true, &mut rng);
        let mut feed_clients = Vec::new();
        for read_from in [ReadFrom::Replicas, ReadFrom::Rw] {
            feed_clients.push(client(nodes, read_from).await);
        }
        for starts_over in [false, true] {
            let consumer =
                Consumer::new(self.context("consumer", &mut rng), feed_clients.clone(), starts_over, pace);
            self.clients.spawn(consumer.run());
        }
    }

    /// Adds a client that reads the atomic workload's shards through views, each with its own `local` barrier.
    pub async fn view_reader(
        &mut self,
        nodes: &[&Node],
        seed: u64,
        local: impl Fn(&str) -> Local + Send + Sync + 'static,
    ) {
        let context = self.context("viewer", &mut Rng::with_seed(seed));
        let pace = ReadPace::new(self.pace, self.outage_slowdown, self.progress.clone());
        self.clients.spawn(viewer::run(
            context,
            client(nodes, ReadFrom::Replicas).await,
            Box::new(local),
            pace,
        ));
    }

    pub(super) fn atomic_readers(&mut self, nodes: &[&Node], with_meta: bool, rng: &mut Rng) {
        for reads in [Reads::SingleShard, Reads::MultiShard, Reads::Eventual] {
            self.add_atomic_reader(nodes, reads, with_meta, rng);
        }
    }

    /// Adds a client that sends only strong single-shard reads of the atomic workload's shards to `nodes`. Such reads
    /// use the shard and page timestamps of a lagging RO.
    pub fn atomic_shard_reader(&mut self, nodes: &[&Node], seed: u64) {
        self.add_atomic_reader(nodes, Reads::SingleShard, true, &mut Rng::with_seed(seed));
    }

    /// Adds a client that repeatedly fills the memory quota and frees it again. The nodes must have a small quota.
    pub async fn quota_filler(&mut self, nodes: &[&Node], seed: u64) {
        let context = self.context("quota filler", &mut Rng::with_seed(seed));
        self.clients.spawn(ballast::run(context, client(nodes, ReadFrom::Rw).await));
    }

    fn add_atomic_reader(&mut self, nodes: &[&Node], reads: Reads, with_meta: bool, rng: &mut Rng) {
        let reader = Reader::new(self.context("reader", rng), nodes, reads, with_meta);
        self.clients.spawn(reader.run(ReadPace::new(self.pace, self.outage_slowdown, self.progress.clone())));
    }

    fn context(&self, name: &str, rng: &mut Rng) -> Context {
        Context {
            recorder: self.history.recorder(name),
            rng: rng.fork(),
            stop: self.stop.subscribe(),
            stopping_since: None,
            writing: self.writing.clone(),
        }
    }
}

async fn client(nodes: &[&Node], read_from: ReadFrom) -> Client {
    let identity = identity(nodes);
    let nodes = nodes.iter().map(|node| node.address().to_owned()).collect();
    connect(Options { nodes, identity, deadline: DEADLINE, read_from, ..Options::default() }).await
}

fn shard(name: &str) -> ShardName {
    ShardName::new(&format!("{MODELLED}{name}")).expect("the name is valid")
}

/// The shard that only this writer changes.
fn private_shard(writer: usize) -> ShardName {
    shard(&format!("writer/{writer}"))
}

/// The shards that all writers change.
fn shared_shards() -> Vec<ShardName> {
    ["shared/kept-0", "shared/kept-1", "shared/temporary-0", "shared/temporary-1"].map(shard).into()
}
