//! Runs a reader that needs no async runtime on its own thread.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use benches::load::Schedule;
use benches::system::{Route, System};
use benches::workers::payload;
use headwater_harness::cluster::Node;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::Result;
use crate::embedded::Embedded;
use crate::in_process::{BATCH, Threads};
use crate::pipeline::{Pipeline, Protocol};
use crate::process::CpuTimer;
use crate::results::merged;
use crate::servers::Running;
use crate::workload::{Driver, Load};

type Command = (Duration, oneshot::Sender<Result<Value>>);

/// Joins the thread when it is dropped, so that the reader closes before its servers do.
struct Joiner(Option<thread::JoinHandle<()>>);

impl Drop for Joiner {
    fn drop(&mut self) {
        self.0.take().map(thread::JoinHandle::join);
    }
}

pub(crate) struct BlockingReader {
    /// Dropped first, which ends the thread.
    commands: mpsc::Sender<Command>,
    _thread: Joiner,
}

impl BlockingReader {
    /// Opens a reader of `shards`, which Headwater and etcd must already have. Redis gets them as plain keys.
    pub(crate) async fn open(
        servers: &Running,
        driver: Driver,
        load: Load,
        shards: Arc<[String]>,
    ) -> Result<Self> {
        let transport = servers.setup.transport;
        let rw = || servers.cluster().map(|cluster| cluster.route().address().to_owned());
        match (driver, &servers.system) {
            (Driver::Pipeline { depth, .. }, System::Redis(redis)) => {
                redis.set(&shards, &payload(load.entry_bytes)).await?;
                let route = Route::new(&redis.address(), servers.setup.delay)?;
                let pipeline =
                    Pipeline::open(route.address(), Protocol::redis(load.entry_bytes), load, depth, &shards)?;
                Self::spawn(|| Ok((pipeline, route)), |(pipeline, _), duration| pipeline.run(duration)).await
            }
            (Driver::Pipeline { depth, consistency }, _) => {
                let ro = servers.cluster()?.node(1).address();
                let pipeline = Pipeline::open(ro, Protocol::Head(consistency), load, depth, &shards)?;
                Self::spawn(|| Ok(pipeline), Pipeline::run).await
            }
            (Driver::Http { call, node }, system) => {
                let address = match system {
                    System::Etcd(etcd) => etcd.check_roles().await.map(|()| etcd.address(node))?,
                    _ => {
                        system.nodes()[node].listeners.http.as_ref().ok_or("the node has no HTTP listener")?
                    }
                };
                let pipeline =
                    Pipeline::open(address, Protocol::http(call, load.entry_bytes), load, 1, &shards)?;
                Self::spawn(|| Ok(pipeline), Pipeline::run).await
            }
            (Driver::Embedded { read_lease }, _) => {
                let batch = if read_lease || transport == "shm" { BATCH } else { 1 };
                let (rw, threads) = (rw()?, Threads::new(load, &shards, batch)?);
                let open = move || Embedded::open(&rw, transport, read_lease);
                Self::spawn(open, move |replica, duration| threads.read_replica(replica, duration)).await
            }
            (Driver::Map, _) => {
                let threads = Threads::new(load, &shards, BATCH)?;
                let map = shards.iter().map(|shard| (shard.clone(), payload(load.entry_bytes))).collect();
                Self::spawn(|| Ok(map), move |map, duration| threads.read_map(map, duration)).await
            }
            (Driver::Followers, _) => {
                let rw = rw()?;
                let open = move || (0..load.clients).map(|_| Embedded::open(&rw, transport, false)).collect();
                let follow = |_: &mut Vec<Embedded>, duration| {
                    thread::sleep(duration);
                    Ok(json!({}))
                };
                Self::spawn(open, follow).await
            }
        }
    }

    /// The reader is opened, run and dropped outside the async runtime.
    async fn spawn<R>(
        open: impl FnOnce() -> Result<R> + Send + 'static,
        run: impl Fn(&mut R, Duration) -> Result<Value> + Send + 'static,
    ) -> Result<Self> {
        let (commands, received) = mpsc::channel::<Command>();
        let thread = thread::spawn(move || {
            let mut reader = open();
            for (duration, response) in received {
                let reader = reader.as_mut().map_err(|e| e.to_string().into());
                let _ = response.send(reader.and_then(|reader| run(reader, duration)));
            }
        });
        let reader = BlockingReader { commands, _thread: Joiner(Some(thread)) };
        reader.run(Duration::ZERO).await?;
        Ok(reader)
    }

    async fn run(&self, duration: Duration) -> Result<Value> {
        let (response, received) = oneshot::channel();
        self.commands.send((duration, response))?;
        received.await.map_err(|_| "the reader panicked")?
    }

    /// The reader's figures, and the CPU time of each server process, the primary first.
    pub(crate) async fn measure(&self, servers: &Running, schedule: Schedule) -> Result<Value> {
        let pids = match &servers.system {
            System::Redis(redis) => vec![redis.pid()],
            System::Etcd(etcd) => etcd.pids(),
            system => system.nodes().iter().map(|member| &member.node).map(Node::pid).collect(),
        };
        self.run(schedule.warmup).await?;
        let (began, timers) =
            (Instant::now(), pids.into_iter().map(CpuTimer::start).collect::<Result<Vec<_>>>()?);
        let figures = self.run(schedule.measured).await?;
        let elapsed = began.elapsed().as_secs_f64() * 1e6;
        let cpu = timers.iter().map(CpuTimer::micros).collect::<Result<Vec<_>>>()?;
        Ok(merged(figures, &json!({ "servers_cpu_us": cpu, "elapsed_us": elapsed })))
    }
}
