//! What 1,000 clients with TLS and users cost the nodes when they start, and during a switchover.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, thread};

use benches::shard;
use benches::system::Headwater;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use headwater_client::{Client, Connection, Identity, Options, Promotion};
use headwater_harness::cluster::{Member, PATIENCE};
use headwater_protocol::Consistency;
use headwater_security::{Role, User};
use headwater_tests::kit::threads;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval_at, sleep, timeout};

use super::failover::logs;
use crate::Result;
use crate::engine::{Run, case, runtime};
use crate::network::PrivateNetwork;
use crate::servers::cluster;

pub(super) const SCENARIO: &str = "many clients";
const CLIENTS: usize = 1000;
/// How many clients connect at a time before the switchover.
const STARTING: usize = 8;
const VOTERS: usize = 3;
const USER: &str = "application";
const SECRET: &str = "the secret of the application";
/// How often each client appends and reads.
const PACE: Duration = Duration::from_secs(2);
/// How long the measurement lasts from the start of the switchover.
const OBSERVATION: Duration = Duration::from_secs(8);
/// The pause between two probes of one kind on one node.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn measure(run: &mut Run, network: &PrivateNetwork, rounds: usize) -> Result {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let cases = [2, 16].map(|ros| case(SCENARIO, format!("{ros} ROs"), rounds, ros));
    run.rounds(&cases, async |&ros, _| timeout(3 * PATIENCE, switch_over(network, ros)).await?).await
}

async fn launch(dir: &Path, ros: usize) -> Result<Headwater> {
    let tls = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let mut cluster = cluster(ros, "tcp")?.set("transport", "tcp").set("commit", "flushed 1");
    for (flag, text) in [
        ("tls-cert", tls.cert.pem()),
        ("tls-ca", tls.cert.pem()),
        ("tls-key", tls.signing_key.serialize_pem()),
        ("secret-file", "the secret of the nodes".into()),
        ("users", User::new(Role::Writer, "", SECRET).entry(USER)),
    ] {
        fs::write(dir.join(flag), text)?;
        cluster = cluster.set(flag, &dir.join(flag).to_string_lossy());
    }
    cluster.node_mut(0).set("ring-bytes", "16MiB").set("entry-bytes-max", "1MiB");
    for index in VOTERS..=ros {
        cluster.node_mut(index).set("voter", "off");
    }
    let cluster = cluster.launch().await?;
    cluster
        .rw()
        .until("all voters count", |s| s.members.nodes.iter().filter(|m| m.counts).count() == VOTERS)
        .await;
    Ok(cluster)
}

async fn switch_over(network: &PrivateNetwork, ros: usize) -> Result<Value> {
    let dir = tempfile::tempdir()?;
    let cluster = launch(dir.path(), ros).await?;
    let nodes = vec![cluster.rw().address().to_owned()];
    let connect = async |index| -> Result<Client> {
        // Like separate processes, the clients share no derived key.
        let identity = Identity::default().user(USER, SECRET).trusting(&dir.path().join("tls-ca"))?;
        let client =
            Client::connect(Options { nodes: nodes.clone(), identity, ..Options::default() }).await?;
        client.head(&shard(index), Consistency::Strong).await?;
        Ok(client)
    };
    let idle = Usage::of(&cluster, network)?;
    let clients: Vec<_> = stream::iter(0..CLIENTS).map(connect).buffered(STARTING).try_collect().await?;
    let start = Usage::of(&cluster, network)?.since(&idle, 0);

    let (calls, mut tasks) = (Arc::new(Calls::default()), JoinSet::new());
    for (index, client) in clients.into_iter().enumerate() {
        tasks.spawn(keep_calling(client, index, calls.clone()));
    }
    sleep(PACE).await;
    let operator = Client::of(Options { nodes, identity: cluster.rw().identity(), ..Options::default() });
    let (before, probes, began) = (Usage::of(&cluster, network)?, Probes::start(&cluster)?, Instant::now());
    // On a runtime of its own, the command does not wait for the clients in this process.
    let promotion = Promotion { in_order: true, ..Promotion::default() };
    let promote = move || -> Result<_> { Ok(runtime(Some(1))?.block_on(operator.promote(&promotion))?) };
    let promoted = tokio::task::spawn_blocking(promote).await??;
    let command_s = began.elapsed().as_secs_f64();
    sleep(OBSERVATION.saturating_sub(began.elapsed())).await;
    let (control, health) = probes.finish();
    let switchover = Usage::of(&cluster, network)?.since(&before, control.attempts + health.attempts);
    let statuses = join_all(cluster.nodes().iter().map(|member| member.node.status())).await;
    Ok(json!({
        "start": start, "switchover": switchover, "command_s": command_s,
        "reported_s": promoted.without_rw_ms as f64 / 1e3,
        "connections": statuses.iter().map(|status| status.connections).sum::<u64>(),
        "control": control.figures(), "health": health.figures(),
        "longest_call_s": calls.longest_ms.load(Relaxed) as f64 / 1e3,
        "rust": { "errors": calls.errors.load(Relaxed) }, "logs": logs(&cluster),
    }))
}

/// What all clients have observed. A call is an append and a strong read.
#[derive(Default)]
struct Calls {
    errors: AtomicU64,
    longest_ms: AtomicU64,
}

async fn keep_calling(client: Client, index: usize, calls: Arc<Calls>) {
    let (shard, offset) = (shard(index), PACE.mul_f64(index as f64 / CLIENTS as f64));
    let mut ticks = interval_at((Instant::now() + offset).into(), PACE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let began = Instant::now();
        let call = async {
            client.append(&shard, "entry".into()).await?;
            client.head(&shard, Consistency::Strong).await
        };
        if let Err(error) = call.await
            && calls.errors.fetch_add(1, Relaxed) == 0
        {
            eprintln!("{SCENARIO}: the first failed call: {error}");
        }
        calls.longest_ms.fetch_max(began.elapsed().as_millis() as u64, Relaxed);
    }
}

/// Running totals over all nodes.
struct Usage {
    accepted: u64,
    cpu: Duration,
    /// The CPU time of each node's `listener` thread.
    listeners: Vec<Duration>,
}

impl Usage {
    fn of(cluster: &Headwater, network: &PrivateNetwork) -> Result<Usage> {
        Ok(Usage {
            accepted: network.accepted_connections()?,
            cpu: cluster.nodes().iter().map(|member| member.node.processor_time()).sum(),
            listeners: cluster.nodes().iter().map(listener_time).collect::<Result<_>>()?,
        })
    }

    /// The figures since `before`. The handshakes exclude those of the `probes`.
    fn since(&self, before: &Usage, probes: u64) -> Value {
        let listeners =
            self.listeners.iter().zip(&before.listeners).map(|(to, from)| to.saturating_sub(*from));
        json!({
            "handshakes": (self.accepted - before.accepted).saturating_sub(probes),
            "cpu_s": (self.cpu - before.cpu).as_secs_f64(),
            "listeners_s": listeners.clone().sum::<Duration>().as_secs_f64(),
            "busiest_listener_s": listeners.max().unwrap_or_default().as_secs_f64(),
        })
    }
}

fn listener_time(member: &Member) -> Result<Duration> {
    let mut nanos = 0;
    for thread in threads::named(member.node.pid(), &["listener"]) {
        // The runtime's threads for blocking calls have the same name, and may have exited.
        if let Ok(times) = fs::read_to_string(format!("/proc/{thread}/schedstat")) {
            nanos += times.split(' ').next().unwrap_or_default().parse::<u64>()?;
        }
    }
    Ok(Duration::from_nanos(nanos))
}

/// Probes the voters from a thread of its own, so that no probe waits for the clients in this process.
struct Probes {
    stop: watch::Sender<()>,
    thread: thread::JoinHandle<(Waits, Waits)>,
}

impl Probes {
    fn start(cluster: &Headwater) -> Result<Probes> {
        let voters = &cluster.nodes()[..VOTERS];
        let native = Vec::from_iter(voters.iter().map(|member| member.node.address().to_owned()));
        let http = Vec::from_iter(voters.iter().filter_map(|member| member.listeners.http.clone()));
        let (identity, runtime) = (cluster.rw().identity(), runtime(Some(1))?);
        let (stop, stopped) = watch::channel(());
        // A control command also opens a connection, and is served by the same thread as a status request.
        let status = async move |address: &str| {
            Connection::open_as(&identity, address, PATIENCE).await?.status(PATIENCE).await?;
            Ok(())
        };
        let probe = async move {
            tokio::join!(Waits::of(&native, &stopped, status), Waits::of(&http, &stopped, check_liveness))
        };
        Ok(Probes { stop, thread: thread::spawn(move || runtime.block_on(probe)) })
    }

    /// The waits for a status, and for `/livez`.
    fn finish(self) -> (Waits, Waits) {
        drop(self.stop);
        tokio::task::block_in_place(|| self.thread.join()).expect("the probes do not panic")
    }
}

async fn check_liveness(address: &str) -> Result {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut response).await?;
    if response.contains("\nalive") { Ok(()) } else { Err(response.into()) }
}

/// The durations of one kind of probe. A node that changes its role refuses some at once.
struct Waits {
    attempts: u64,
    succeeded: Vec<Duration>,
}

impl Waits {
    async fn of(
        addresses: &[String],
        stopped: &watch::Receiver<()>,
        probe: impl AsyncFn(&str) -> Result,
    ) -> Waits {
        let repeat = async |address: &String| {
            let mut waits = Vec::new();
            while stopped.has_changed().is_ok() {
                let began = Instant::now();
                waits.push(probe(address).await.ok().map(|()| began.elapsed()));
                sleep(PROBE_PAUSE).await;
            }
            waits
        };
        let waits = join_all(addresses.iter().map(repeat)).await.concat();
        Waits { attempts: waits.len() as u64, succeeded: waits.into_iter().flatten().collect() }
    }

    fn figures(mut self) -> Value {
        self.succeeded.sort();
        let millis = |wait: Option<&Duration>| wait.map(|wait| wait.as_secs_f64() * 1e3);
        json!({
            "median_ms": millis(self.succeeded.get(self.succeeded.len() / 2)),
            "longest_ms": millis(self.succeeded.last()),
            "failed": self.attempts - self.succeeded.len() as u64,
        })
    }
}
