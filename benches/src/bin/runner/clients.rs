//! Connects a case's clients, and measures them. Their connections stay open between rounds.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use benches::load::{self, Schedule, Work};
use benches::system::{Connection, Reads, Stream, System};
use futures_util::future::try_join_all;
use headwater_client::{Client, Options, ReadFrom};
use headwater_harness::cluster::{Node, PATIENCE, eventually};
use serde_json::{Value, json};

use crate::blocking::BlockingReader;
use crate::results::{merged, summary};
use crate::servers::Running;
use crate::workload::{Access, Load, Worker};
use crate::{Result, process};

/// A client that reads only from this node.
pub(crate) fn client(node: &Node) -> Client {
    let (nodes, read_from) = (vec![node.address().to_owned()], ReadFrom::Named);
    Client::of(Options { nodes, deadline: PATIENCE, read_from, forward_to_rw: false, ..Options::default() })
}

/// A closed loop, with the usual warm-up.
pub(crate) fn lasting(measured: Duration) -> Schedule {
    Schedule { warmup: measured / 4, measured, rate: None }
}

/// Fails if an operation of the measurement failed.
pub(crate) fn without_errors(figures: Value) -> Result<Value> {
    match figures["first_error"].as_str() {
        Some(error) => Err(error.into()),
        None => Ok(figures),
    }
}

async fn connect(servers: &Running, access: Access, index: usize) -> Result<Connection> {
    Ok(match (access, &servers.system) {
        (Access::Primary | Access::Blocking(_), system) => system.connect(Reads::Primary).await,
        (Access::Strong, system) => system.connect(Reads::Replica).await,
        (Access::EachReplica, _) => {
            let ro = servers.cluster()?.node(1 + index % servers.setup.ros);
            Connection::to_node(ro.address(), Reads::Replica).await
        }
        (Access::Eventual, system) => system.connect(Reads::Eventual).await,
        (Access::Commit(mode), _) => servers.cluster()?.connect_with(mode).await,
        (Access::Remote, System::Postgresql(primary)) => primary.connect_remotely().await,
        (Access::Remote, _) => {
            Connection::to_node(servers.cluster()?.route().address(), Reads::Primary).await
        }
    }?)
}

/// Names of 10 bytes that no other load uses.
pub(crate) fn new_shards(count: usize) -> Arc<[String]> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    (0..count).map(|_| format!("s/{:08}", NEXT.fetch_add(1, Relaxed))).collect()
}

async fn fill(connection: &Connection, shard: &str, load: Load) -> Result<Stream> {
    let mut stream = Stream::new(connection.clone(), shard.into(), load.filled.1);
    for _ in 0..load.filled.0 {
        stream.append().await?;
    }
    stream.set_entry_bytes(load.entry_bytes);
    Ok(stream)
}

/// Writers fill their own shards. Readers wait until the replica serves theirs.
async fn workers(servers: &Running, load: Load, shards: &Arc<[String]>) -> Result<Vec<Worker>> {
    let connections =
        try_join_all((0..load.connections).map(|index| connect(servers, load.access, index))).await?;
    let worker = async |index: usize| {
        let (connection, mut streams) = (connections[index % load.connections].clone(), Vec::new());
        for shard in shards.iter().skip(index).step_by(load.clients).filter(|_| load.writes > 0) {
            streams.push(fill(&connection, shard, load).await?.into());
        }
        let (shards, streams) = (shards.clone(), streams.into());
        let mut worker = Worker { load, index, turn: index, connection, shards, streams };
        if load.writes == 0 {
            eventually("the replica serves the new shard", async || worker.step().await.ok()).await;
        }
        Ok(worker)
    };
    try_join_all((0..load.clients).map(worker)).await
}

async fn drive(workers: &[Worker], schedule: Schedule) -> Value {
    let Some(first) = workers.first() else { return Value::Null };
    let done = load::run(workers.to_vec(), Schedule { rate: first.load.rate, ..schedule }).await;
    json!({
        "reads": summary(&done.reads, done.measured), "writes": summary(&done.writes, done.measured),
        "operations": done.reads.len() + done.writes.len(), "errors": done.errors, "first_error": done.first_error,
    })
}

enum Foreground {
    Workers(Vec<Worker>),
    Blocking(BlockingReader),
}

pub(crate) struct Clients {
    foreground: Foreground,
    background: Vec<Worker>,
    pub(crate) servers: Rc<Running>,
    /// The shards of the measured load.
    pub(crate) shards: Arc<[String]>,
}

impl Clients {
    /// Creates the shards of both loads, and connects their clients.
    pub(crate) async fn connect(servers: Rc<Running>, load: Load, background: Load) -> Result<Clients> {
        let (shards, written) = (new_shards(load.shards), new_shards(background.shards));
        let background = workers(&servers, background, &written).await?;
        if load.writes == 0 {
            let primary = connect(&servers, Access::Primary, 0).await?;
            for shards in shards.chunks(256) {
                try_join_all(shards.iter().map(|shard| fill(&primary, shard, load))).await?;
            }
        }
        servers.caught_up().await;
        let shards = if shards.is_empty() { written } else { shards };
        let foreground = match load.access {
            Access::Blocking(driver) => {
                Foreground::Blocking(BlockingReader::open(&servers, driver, load, shards.clone()).await?)
            }
            _ => Foreground::Workers(workers(&servers, load, &shards).await?),
        };
        servers.caught_up().await;
        Ok(Clients { foreground, background, servers, shards })
    }

    /// Runs both loads. The figures include CPU time per operation, and the increase of the first RO's counters.
    pub(crate) async fn measure(&self, schedule: Schedule) -> Result<Value> {
        let Some(cluster) = self.servers.cluster().ok().filter(|_| self.servers.setup.ros > 0) else {
            return self.load(schedule).await;
        };
        let before = cluster.ready_ro().await?;
        let figures = self.load(schedule).await?;
        let after = cluster.node(1).status().await;
        let mut served = after.served.clone();
        served.retain(|level, count| {
            *count -= before.served.get(level).unwrap_or(&0);
            *count > 0
        });
        let counters = json!({
            "served": served, "fetches": after.fetches - before.fetches,
            "strong_reads": after.strong_reads - before.strong_reads, "lease_lost": cluster.lacks_lease(&after),
        });
        Ok(merged(figures, &counters))
    }

    async fn load(&self, schedule: Schedule) -> Result<Value> {
        let nodes = self.servers.system.nodes();
        let after_warmup = async {
            tokio::time::sleep(schedule.warmup).await;
            process::cpu_times(nodes)
        };
        let foreground = async {
            match &self.foreground {
                Foreground::Workers(workers) => Ok(drive(workers, schedule).await),
                Foreground::Blocking(reader) => reader.measure(&self.servers, schedule).await,
            }
        };
        let (foreground, background, before) =
            tokio::join!(foreground, drive(&self.background, schedule), after_warmup);
        let foreground = foreground?;
        let errors: u64 = [&foreground, &background].iter().filter_map(|load| load["errors"].as_u64()).sum();
        let figures = merged(background, &foreground);
        let operations = figures["operations"].as_f64().unwrap_or(0.0);
        let cpu = process::cpu_per_operation(&before, &process::cpu_times(nodes), operations);
        Ok(merged(figures, &json!({ "cpu_us": cpu, "errors": errors })))
    }
}
