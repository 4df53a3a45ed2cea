//! A private etcd process that can be killed, paused and restarted.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::ports::free_port;
use crate::wait::{PATIENCE, POLL_INTERVAL};

/// Flags for a single member that starts fast and grants short leases: etcd's minimum TTL is 1.5 election timeouts,
/// rounded up to seconds.
pub const FAST_TIMING: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=200"];
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
const LOG_LINES_SHOWN: usize = 20;

/// The client endpoint and the flags of each member of a new cluster on loopback.
pub fn member_flags(count: usize) -> Vec<(String, Vec<String>)> {
    let peers = Vec::from_iter((0..count).map(|_| format!("http://127.0.0.1:{}", free_port())));
    let cluster = Vec::from_iter(peers.iter().enumerate().map(|(i, peer)| format!("m{i}={peer}"))).join(",");
    let member = |(i, peer)| {
        let client = format!("127.0.0.1:{}", free_port());
        let flags = vec![
            format!("--name=m{i}"),
            format!("--initial-cluster={cluster}"),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
        ];
        (client, flags)
    };
    peers.iter().enumerate().map(member).collect()
}

/// One etcd member, running or not. Dropping it kills the process. During a panic, that also prints the end of its log.
pub struct EtcdProcess {
    dir: PathBuf,
    endpoint: String,
    flags: Vec<String>,
    process: Option<Child>,
}

impl EtcdProcess {
    /// A member whose `flags` make it serve at `endpoint`, not started yet. Its data and log go into `dir`.
    pub fn new(dir: &Path, endpoint: String, flags: Vec<String>) -> EtcdProcess {
        EtcdProcess { dir: dir.into(), endpoint, flags, process: None }
    }

    /// Its client endpoint.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Its data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("etcd")
    }

    fn log_file(&self) -> PathBuf {
        self.dir.join("etcd.log")
    }

    fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.log_file()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
    }

    /// Starts `etcd` from PATH without waiting for it.
    pub fn spawn(&mut self) -> Result<(), String> {
        let log = File::options().create(true).append(true).open(self.log_file());
        let log = log.map_err(|error| format!("cannot create {}: {error}", self.log_file().display()))?;
        let mut command = Command::new("etcd");
        command.args(&self.flags).arg("--data-dir").arg(self.data_dir());
        // A slow disk must not expire leases. Only the process is killed, never the host. Old versions ignore this.
        command.env("ETCD_UNSAFE_NO_FSYNC", "true");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.process = Some(command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                "etcd is not in PATH; install it (Debian's package etcd-server)".into()
            }
            _ => format!("cannot start etcd: {error}"),
        })?);
        Ok(())
    }

    /// Starts it, and waits until it reports that it is healthy.
    pub async fn start(&mut self) -> Result<(), String> {
        self.spawn()?;
        let began = Instant::now();
        loop {
            let health = timeout(HEALTH_TIMEOUT, self.http_get("/health")).await;
            if matches!(health, Ok(Ok(response)) if response.contains(r#""health":"true""#)) {
                return Ok(());
            }
            if !self.is_running() {
                return Err(format!("etcd exited during start-up; its log ends:\n{}", self.log_tail()));
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("etcd was not healthy within {PATIENCE:?}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The response to an HTTP request for `path`, with its header.
    pub async fn http_get(&self, path: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(&self.endpoint).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }

    /// Whether the process has started and not exited.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Kills it with `SIGKILL`, and waits until it has exited.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).expect("a child can be killed");
        }
    }

    /// Suspends it with `SIGSTOP`.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes it with `SIGCONT`.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let process = self.process.as_ref().expect("etcd runs");
        kill_process(Pid::from_child(process), signal).expect("a child can be signalled");
    }
}

impl Drop for EtcdProcess {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- the end of etcd's log\n{}", self.log_tail());
        }
    }
}
