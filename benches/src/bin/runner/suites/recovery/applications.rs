//! Clients with default options that keep writing and reading, whatever fails.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use benches::shard;
use benches::system::Headwater;
use etcd_client::KvClient;
use futures_util::future::join_all;
use headwater_client::{Client, Consistency, Options};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::sleep;
use tokio_postgres::NoTls;

use crate::Result;

/// The pause after each cycle of a write and a strong read.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause between the writes that measure an outage.
const PACE: Duration = Duration::from_millis(10);
const POOL_SIZE: usize = 50;
const PYTHON: &str = include_str!("application.py");

/// When a cycle ended, or why it failed.
type Cycle = std::result::Result<Instant, String>;

/// Dropping it stops the client.
pub(super) struct Application {
    cycles: UnboundedReceiver<Cycle>,
    /// The cycles that [`Application::succeeds_after`] has received.
    successes: Vec<Instant>,
    errors: Vec<String>,
    process: Option<Child>,
}

enum Driver {
    /// Each cycle is only a write.
    Writer(Client),
    Rust(Client),
    /// Each cycle uses all of these addresses.
    Http(Vec<String>),
    /// Each cycle uses all connections.
    Sql(Vec<Pooled>),
}

struct Pooled {
    url: String,
    client: Option<tokio_postgres::Client>,
}

/// Every node's address, as a client's seeds.
pub(super) fn addresses(cluster: &Headwater) -> Vec<String> {
    cluster.nodes().iter().map(|member| member.node.address().to_owned()).collect()
}

impl Application {
    fn new(cycles: UnboundedReceiver<Cycle>, process: Option<Child>) -> Application {
        Application { cycles, successes: Vec::new(), errors: Vec::new(), process }
    }

    /// A Rust client that only appends.
    pub(super) async fn writer(nodes: Vec<String>) -> Result<Application> {
        Ok(Driver::Writer(Client::connect(Options { nodes, ..Options::default() }).await?).start())
    }

    /// Starts each put without waiting for the previous one, so that no timeout adds to etcd's outage.
    pub(super) fn etcd(client: KvClient) -> Application {
        let (ended, cycles) = unbounded_channel();
        tokio::spawn(async move {
            let mut puts = tokio::task::JoinSet::new();
            while !ended.is_closed() {
                let (mut client, ended) = (client.clone(), ended.clone());
                puts.spawn(async move {
                    let put = client.put("benchmark", "entry", None).await;
                    let _ = ended.send(put.map(|_| Instant::now()).map_err(|error| error.to_string()));
                });
                sleep(PACE).await;
            }
        });
        Application::new(cycles, None)
    }

    pub(super) async fn rust(nodes: Vec<String>) -> Result<Application> {
        Ok(Driver::Rust(Client::connect(Options { nodes, ..Options::default() }).await?).start())
    }

    pub(super) fn http(addresses: Vec<String>) -> Application {
        Driver::Http(addresses).start()
    }

    /// The connections try the hosts in different orders, so they spread over those that accept writes.
    pub(super) fn sql_pool(mut hosts: Vec<String>) -> Application {
        let pool = (0..POOL_SIZE).map(|_| {
            hosts.rotate_left(1);
            let url = format!("postgres://bench@{}/bench?target_session_attrs=read-write", hosts.join(","));
            Pooled { url, client: None }
        });
        Driver::Sql(pool.collect()).start()
    }

    pub(super) fn python(interpreter: &Path, nodes: &[String]) -> Result<Application> {
        let mut command = Command::new(interpreter);
        command.args(["-c", PYTHON, &PAUSE.as_secs_f64().to_string()]).args(nodes).stdout(Stdio::piped());
        let mut process = command.spawn().map_err(|error| format!("{}: {error}", interpreter.display()))?;
        let output = BufReader::new(process.stdout.take().expect("its output is a pipe"));
        let (ended, cycles) = unbounded_channel();
        std::thread::spawn(move || {
            let cycle = |line: String| if line.is_empty() { Ok(Instant::now()) } else { Err(line) };
            output.lines().all(|line| line.is_ok_and(|line| ended.send(cycle(line)).is_ok()))
        });
        Ok(Application::new(cycles, Some(process)))
    }

    /// The time from `since` until two more cycles have succeeded. The first may have made its write earlier.
    pub(super) async fn succeeds_after(&mut self, since: Instant) -> Result<Duration> {
        let mut has_succeeded = false;
        loop {
            match self.cycles.recv().await.ok_or("a client has exited")? {
                Ok(ended) => {
                    self.successes.push(ended);
                    if ended >= since && std::mem::replace(&mut has_succeeded, true) {
                        return Ok(ended - since);
                    }
                }
                Err(error) => self.errors.push(error),
            }
        }
    }

    /// The counts of cycles up to the last [`Application::succeeds_after`], and the longest time between two successes
    /// that ends after `since`.
    pub(super) fn figures(&self, since: Instant) -> Value {
        let pairs = self.successes.windows(2).filter(|pair| pair[1] >= since);
        let pause = pairs.map(|pair| pair[1] - pair[0]).max();
        json!({
            "pause_s": pause.map(|pause| pause.as_secs_f64()), "successes": self.successes.len(),
            "errors": self.errors.len(), "first_error": self.errors.first(),
        })
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

impl Driver {
    fn start(mut self) -> Application {
        let (ended, cycles) = unbounded_channel();
        let pause = if matches!(self, Driver::Writer(_)) { PACE } else { PAUSE };
        tokio::spawn(async move {
            while !ended.is_closed() {
                let _ = ended.send(self.cycle().await.map(|()| Instant::now()).map_err(|e| e.to_string()));
                sleep(pause).await;
            }
        });
        Application::new(cycles, None)
    }

    async fn cycle(&mut self) -> Result {
        match self {
            Driver::Writer(client) => Ok(client.append(&shard(0), "entry".into()).await.map(drop)?),
            Driver::Rust(client) => {
                client.append(&shard(1), "entry".into()).await?;
                client.head(&shard(1), Consistency::Strong).await?;
                Ok(())
            }
            Driver::Http(addresses) => {
                join_all(addresses.iter().cloned().map(http_cycle)).await.into_iter().collect()
            }
            Driver::Sql(pool) => join_all(pool.iter_mut().map(Pooled::cycle)).await.into_iter().collect(),
        }
    }
}

async fn http_cycle(address: String) -> Result {
    for method in ["POST", "GET"] {
        let (mut stream, mut response) = (TcpStream::connect(&address).await?, String::new());
        let request =
            format!("{method} /v1/shards/http HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        if !response.starts_with("HTTP/1.1 200") {
            return Err(response.into());
        }
    }
    Ok(())
}

impl Pooled {
    /// Replaces the connection only if the server has closed it.
    async fn cycle(&mut self) -> Result {
        let client = match self.client.take().filter(|client| !client.is_closed()) {
            Some(client) => client,
            None => {
                let (client, connection) = tokio_postgres::connect(&self.url, NoTls).await?;
                tokio::spawn(connection);
                client
            }
        };
        let (client, shard) = (self.client.insert(client), fastrand::u64(..));
        client.batch_execute(&format!("INSERT INTO consensus VALUES ('{shard}', 0, 'entry')")).await?;
        Ok(client
            .batch_execute(&format!("SELECT max(sequence_number) FROM consensus WHERE shard = '{shard}'"))
            .await?)
    }
}
