use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use headwater_client::{Cas, ClientError, Connection};
use headwater_harness::bench::load::{self, Kind, Measured, Schedule, Work};
use headwater_harness::cluster::Cluster;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, ShardName};

/// Clients that are measured, each with a connection to either node.
const CLIENTS: usize = 64;
/// Clients that only write, where there are some.
const STREAMS: usize = 8;
/// What they write together, a second, whoever reads: as fast as they can would be more beside slow reads than beside fast ones.
const STREAMS_PER_S: f64 = 2000.0;
/// Each client writes as many of them as any other, and reads all.
const SHARDS: usize = 64 * CLIENTS;
const ENTRY_BYTES: usize = 256;
const DEADLINE: Duration = Duration::from_secs(30);

/// What the nodes of tests have smaller than those of users.
const SETTINGS: [(&str, &str); 4] =
    [("ring-bytes", "64MiB"), ("segment-bytes", "16MiB"), ("entry-bytes-max", "1MiB"), ("lease", "500ms")];

/// How an RO reads strongly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Contender {
    /// By which transport it follows, and fetches timestamps.
    pub(crate) transport: &'static str,
    pub(crate) name: &'static str,
    /// What it leaves out, as `ro-node-ablations` takes it.
    pub(crate) left_out: &'static str,
    /// What its clients ask for.
    pub(crate) consistency: Consistency,
}

/// What the clients do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    /// Of a hundred things that a client does.
    pub(crate) writes: u32,
    pub(crate) reach: Reach,
}

/// Which shards they do it to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    /// All alike.
    Uniform,
    /// The nth about 1/n times as often as the first.
    Skewed,
    /// Half of them are read only, and the other half is written by others.
    Apart,
}

/// An RW and one RO.
pub(crate) struct Pair {
    cluster: Cluster,
    clients: Vec<Client>,
}

struct Shard {
    name: ShardName,
    /// As its one writer knows it.
    head: AtomicU64,
}

#[derive(Clone)]
struct Client {
    number: usize,
    rw: Connection,
    ro: Connection,
    shards: Arc<[Shard]>,
    data: Bytes,
    consistency: Consistency,
    writes: u32,
    reach: Reach,
}

impl Pair {
    /// Starts both with every shard written once; the timestamp table has so many slots for shards, and for pages.
    pub(crate) async fn start(contender: Contender, slots: (u32, u32)) -> Result<Pair, ClientError> {
        let (shard_slots, page_slots) = (slots.0.to_string(), slots.1.to_string());
        let table = [("shard-slots", &*shard_slots), ("page-slots", &*page_slots)];
        let mut cluster = Cluster::start(&[&SETTINGS[..], &table].concat(), &[]).await;
        let mut ro = cluster.ro("ro", cluster.rw.address(), contender.transport);
        // The RW's disk is not to wait for the RO's flushes.
        ro.run("ro-node-ablations").set("data-dir", "none").set_variable("LEFT_OUT", contender.left_out);
        ro.start().await;
        ro.attached().await;

        let shard = |number| Shard { name: benches::shard(number), head: AtomicU64::new(0) };
        let shards: Arc<[Shard]> = (0..SHARDS).map(shard).collect();
        let client = async |number| {
            let rw = Connection::open(cluster.rw.address(), DEADLINE).await?;
            let ro = Connection::open(ro.address(), DEADLINE).await?;
            let data = vec![b'x'; ENTRY_BYTES].into();
            let (shards, consistency) = (shards.clone(), contender.consistency);
            let client =
                Client { number, rw, ro, shards, data, consistency, writes: 0, reach: Reach::Uniform };
            for shard in client.shards.iter().skip(number).step_by(CLIENTS) {
                client.rw.compare_and_set(&shard.name, None, client.data.clone(), DEADLINE).await?;
            }
            Ok::<_, ClientError>(client)
        };
        let clients = try_join_all((0..CLIENTS).map(client)).await?;
        cluster.ros.push(ro);
        Ok(Pair { cluster, clients })
    }

    /// What the RO says of itself.
    pub(crate) async fn status(&self) -> NodeStatus {
        self.cluster.ros[0].status().await
    }

    /// Has the clients work.
    pub(crate) async fn run(&self, workload: Workload, seconds: f64) -> Measured {
        let Workload { writes, reach, .. } = workload;
        let clients =
            |writes| self.clients.iter().map(move |client| Client { writes, reach, ..client.clone() });
        let measured = Duration::from_secs_f64(seconds);
        let schedule = Schedule { warmup: measured / 4, measured, rate: None };
        let readers = load::run(clients(writes).collect(), schedule);
        if reach != Reach::Apart {
            return readers.await;
        }
        let at_a_rate = Schedule { rate: Some(STREAMS_PER_S), ..schedule };
        let streams = load::run(clients(100).take(STREAMS).collect(), at_a_rate);
        let (readers, streams) = tokio::join!(readers, streams);
        Measured { writes: streams.writes, ..readers }
    }
}

impl Work for Client {
    type Error = ClientError;

    async fn step(&mut self) -> Result<Kind, ClientError> {
        let writes = fastrand::u32(..100) < self.writes;
        let place = match self.reach {
            Reach::Uniform => fastrand::usize(..SHARDS),
            Reach::Skewed => (SHARDS as f64).powf(fastrand::f64()) as usize - 1,
            Reach::Apart => fastrand::usize(..SHARDS / 2) + if writes { SHARDS / 2 } else { 0 },
        };
        if !writes {
            self.ro.head(&self.shards[place].name, self.consistency, DEADLINE).await?;
            return Ok(Kind::Read);
        }
        // The nearest of its own.
        let shard = &self.shards[place - place % CLIENTS + self.number];
        let head = benches::seqno(shard.head.load(Relaxed));
        let known =
            match self.rw.compare_and_set(&shard.name, Some(head), self.data.clone(), DEADLINE).await? {
                Cas::Committed(seqno, ..) => Some(seqno),
                // An earlier answer was lost.
                Cas::Mismatch { head, .. } => head,
            };
        shard.head.store(known.map_or(0, |head| head.get()), Relaxed);
        Ok(Kind::Write)
    }
}
