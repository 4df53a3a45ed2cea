//! Clients with default options that keep writing and reading, whatever fails.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use benches::shard;
use futures_util::future::join_all;
use headwater_client::{Client, Consistency, Options};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::sleep;
use tokio_postgres::NoTls;

use crate::Result;

/// The pause after each cycle of a write and a strong read.
const PAUSE: Duration = Duration::from_millis(50);
const POOL_SIZE: usize = 50;
const PYTHON: &str = include_str!("../../../../../../client/python/benches/resume.py");

/// Dropping it stops the client.
pub(super) struct Application {
    /// When each successful cycle ended.
    cycles: UnboundedReceiver<Instant>,
    process: Option<Child>,
}

enum Driver {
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

impl Application {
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
            output.lines().all(|line| line.is_ok() && ended.send(Instant::now()).is_ok())
        });
        Ok(Application { cycles, process: Some(process) })
    }

    /// The time from `since` until two more cycles have succeeded. The first may have made its write earlier.
    pub(super) async fn succeeds_after(&mut self, since: Instant) -> Result<Duration> {
        let mut has_succeeded = false;
        loop {
            let ended = self.cycles.recv().await.ok_or("a client has exited")?;
            if ended >= since && std::mem::replace(&mut has_succeeded, true) {
                return Ok(ended - since);
            }
        }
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
        tokio::spawn(async move {
            while !ended.is_closed() {
                if self.cycle().await.is_ok() {
                    let _ = ended.send(Instant::now());
                }
                sleep(PAUSE).await;
            }
        });
        Application { cycles, process: None }
    }

    async fn cycle(&mut self) -> Result {
        match self {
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
