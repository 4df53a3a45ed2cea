//! One node as a process.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use headwater_client::{ClientError, Options, ReadFrom};
use headwater_protocol::frame::{CLIENT, opening};
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::status::{NodeStatus, ReadLeaseState};
use headwater_protocol::{Epoch, Lsn};
use headwater_security::Identity;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::error::LaunchError;
use super::programs::find_program;
use crate::history::{Client, Connection, History};
use crate::ports::free_port;
use crate::wait::{PATIENCE, POLL_INTERVAL, connect, eventually};

/// Lines of a node's log that a failed test shows.
const LOG_LINES_SHOWN: usize = 60;

/// The addresses of the RW's and the ROs' RDMA devices, from `RDMA_ADDRESSES`, which `scripts/soft-roce` sets. Returns
/// `None` if the variable is unset.
pub fn rdma_addresses() -> Option<(String, String)> {
    let all = std::env::var("RDMA_ADDRESSES").ok()?;
    let (rw, ros) = all.split_once(',').expect("RDMA_ADDRESSES has two addresses, or more");
    Some((rw.into(), ros.split(',').next().expect("split yields an item").into()))
}

/// One node's process, running or not.
///
/// - Its address stays the same across restarts.
/// - Its clients and connections record their calls in its cluster's history, or else in the node's own.
/// - Dropping it kills the process. During a panic, that also prints the end of its log.
pub struct Node {
    name: String,
    program: &'static str,
    /// The directory of `program`, if it is not this build's.
    programs: Option<PathBuf>,
    dir: PathBuf,
    address: String,
    flags: BTreeMap<&'static str, OsString>,
    variables: BTreeMap<&'static str, OsString>,
    open_files: Option<u32>,
    process: Option<Child>,
    history: Arc<History>,
}

impl Node {
    /// An RW, not started yet. Its cluster has the commit mode `local` and no elections, so that its epochs change only when a
    /// test causes that; see [`Node::with_default_failover`].
    pub fn rw(dir: &Path, name: &str) -> Node {
        let mut node = Node::new("rw-node", dir, name);
        node.set("commit", "local").set("election-timeout", "off");
        if let Some((address, _)) = rdma_addresses() {
            node.set("rdma", address);
        }
        node
    }

    /// An RO of the RW at `rw`, not started yet. `transport`: `auto`, `shm`, `verbs` or `tcp`.
    pub fn ro(dir: &Path, name: &str, rw: &str, transport: &str) -> Node {
        let mut node = Node::new("ro-node", dir, name);
        node.set("rw", rw).set("transport", transport).set("election-timeout", "off");
        if let Some((_, address)) = rdma_addresses() {
            node.set("rdma", address);
        }
        node
    }

    /// A node that another host runs, at `address`.
    pub fn elsewhere(address: &str) -> Node {
        let mut node = Node::with_defaults("", Path::new(""), address);
        node.address = address.into();
        node
    }

    /// Another program with this node's directory and history, not started yet. It gets the cluster's credentials,
    /// but its own clients need none.
    pub fn companion(&self, program: &'static str, name: &str) -> Node {
        let mut companion = Node::new(program, &self.dir, name);
        for (from, to) in [("secret-file", "cluster-secret-file"), ("tls-ca", "cluster-tls-ca")] {
            companion.flags.extend(self.flags.get(from).map(|path| (to, path.clone())));
        }
        companion.record_in(&self.history);
        companion
    }

    /// Sets the listen address for the next start, and allows unauthenticated clients on it.
    pub fn listen_at(&mut self, address: &str) {
        // It may be one that other hosts reach: in a network of the test's own.
        self.set("anonymous", "on").set_address(address);
    }

    /// Sets the listen address for the next start.
    pub(super) fn set_address(&mut self, address: &str) {
        self.set("listen", address);
        self.address = address.into();
    }

    /// A node for tests: a fixed address, and a small ring and segments so that they wrap and roll over.
    /// The lease is the default one; a shorter lease expires spuriously on a busy machine.
    fn new(program: &'static str, dir: &Path, name: &str) -> Node {
        let mut node = Node::with_defaults(program, dir, name);
        let address = format!("127.0.0.1:{}", free_port());
        node.set("listen", &address)
            // Another test's node may be at the port that it would take.
            .set("pg-listen", "off")
            .set("http-listen", "off")
            .set("ring-bytes", "256KiB")
            .set("entry-bytes-max", "16KiB")
            .set("segment-bytes", "64KiB");
        node.address = address;
        node
    }

    /// A node with default settings and its data in `dir/<name>`. It listens on ephemeral ports, so its
    /// address is known only after [`Node::read_address`].
    pub(super) fn with_defaults(program: &'static str, dir: &Path, name: &str) -> Node {
        let mut node = Node {
            name: name.into(),
            program,
            programs: None,
            dir: dir.into(),
            address: String::new(),
            flags: BTreeMap::new(),
            variables: BTreeMap::new(),
            open_files: None,
            process: None,
            history: Arc::default(),
        };
        node.flags.insert("ready-file", node.ready_file().into());
        node.flags.insert("data-dir", dir.join(name).into());
        node.set("listen", "127.0.0.1:0").set("name", name);
        node
    }

    /// Takes the address of a serving node from its ready file.
    pub(super) fn read_address(&mut self) -> Result<(), LaunchError> {
        let file = self.ready_file();
        self.address = fs::read_to_string(&file).map_err(LaunchError::file("read", &file))?.trim().into();
        Ok(())
    }

    /// Sets a flag, for the next start.
    pub fn set(&mut self, flag: &'static str, value: impl ToString) -> &mut Node {
        self.flags.insert(flag, value.to_string().into());
        self
    }

    /// Removes a flag, for the next start.
    pub fn unset(&mut self, flag: &str) -> &mut Node {
        self.flags.remove(flag);
        self
    }

    /// Restores the default sizes and lease, for measurements.
    pub fn as_shipped(mut self) -> Node {
        for flag in ["ring-bytes", "entry-bytes-max", "segment-bytes", "lease"] {
            self.flags.remove(flag);
        }
        self
    }

    /// Restores the default commit mode and elections, from the next start on.
    pub fn with_default_failover(&mut self) -> &mut Node {
        self.unset("commit").unset("election-timeout")
    }

    /// Sets an environment variable, for the next start.
    pub fn set_variable(&mut self, name: &'static str, value: impl Into<OsString>) -> &mut Node {
        self.variables.insert(name, value.into());
        self
    }

    /// Limits its open files, from the next start on.
    pub fn limit_open_files(&mut self, open_files: u32) {
        self.open_files = Some(open_files);
    }

    /// Records the calls of its future clients in `history`. All nodes that share a history must serve the same log.
    pub fn record_in(&mut self, history: &Arc<History>) -> &mut Node {
        self.history = history.clone();
        self
    }

    /// The history in which its clients, and those of the rest of its cluster, record their calls.
    pub fn history(&self) -> &Arc<History> {
        &self.history
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs it as `ro-node` from the next start on. With an empty data directory, it joins the cluster of the RW at
    /// `rw`. Its existing data may still make it the RW.
    pub fn join(&mut self, rw: &str) {
        self.program = "ro-node";
        self.set("rw", rw);
    }

    /// Sets the program for the next start. It must accept the flags of `rw-node` or `ro-node`.
    pub fn run(&mut self, program: &'static str) -> &mut Node {
        self.program = program;
        self
    }

    /// Takes its program from `dir`, from the next start on. `None` selects this build's.
    pub(super) fn run_from(&mut self, dir: Option<&Path>) {
        self.programs = dir.map(Path::to_owned);
    }

    /// Its data directory.
    pub fn data_dir(&self) -> PathBuf {
        PathBuf::from(&self.flags["data-dir"])
    }

    /// The file that it creates once it serves. The next start removes the file.
    pub fn ready_file(&self) -> PathBuf {
        self.dir.join(format!("{}.ready", self.name))
    }

    fn log_file(&self) -> PathBuf {
        self.dir.join(format!("{}.log", self.name))
    }

    /// Its log output, from all its runs.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_file()).unwrap_or_default()
    }

    pub(super) fn log_tail(&self, lines_max: usize) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(lines_max)..].join("\n")
    }

    /// Starts the process without waiting for it.
    pub fn spawn(&mut self) {
        self.try_spawn().unwrap_or_else(|error| panic!("{error}"));
    }

    pub(super) fn try_spawn(&mut self) -> Result<(), LaunchError> {
        assert!(self.process.is_none(), "{} is already running", self.name);
        let _ = fs::remove_file(self.ready_file());
        let log = File::options().create(true).append(true).mode(0o644).open(self.log_file());
        let log = log.map_err(LaunchError::file("create", &self.log_file()))?;
        let program = match &self.programs {
            Some(dir) => dir.join(self.program),
            None => find_program(self.program).ok_or(LaunchError::Missing(self.program))?,
        };
        let mut command = Command::new(&program);
        if let Some(open_files) = self.open_files {
            command = Command::new("sh");
            command.args(["-c", &format!("ulimit -n {open_files} && exec \"$0\" \"$@\"")]);
            command.arg(&program);
        }
        for (flag, value) in &self.flags {
            command.arg(format!("--{flag}")).arg(value);
        }
        command.args(self.peers_for_bootstrap().into_iter().flat_map(|peers| ["--peers", peers]));
        // What is set for nodes of another cluster is not meant for this one.
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("HEADWATER_") {
                command.env_remove(variable);
            }
        }
        command.envs(&self.variables);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        // A Ctrl-C in the terminal is for this process, which then ends its nodes.
        command.process_group(0);
        self.process = Some(command.spawn().map_err(LaunchError::file("start", &program))?);
        Ok(())
    }

    /// Its own address, if it would otherwise listen for seconds before it bootstraps (F1). An empty `peers` keeps that wait.
    fn peers_for_bootstrap(&self) -> Option<&str> {
        let has_files = |dir: &OsString| fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some());
        let would_listen = self.program.starts_with("rw-node")
            && !["peers", "config"].iter().any(|flag| self.flags.contains_key(flag))
            && !["HEADWATER_PEERS", "HEADWATER_CONFIG"].iter().any(|name| self.variables.contains_key(name))
            && !self.flags.get("data-dir").is_some_and(has_files);
        let listen = self.flags.get("listen")?.to_str()?;
        let is_fixed = listen.parse().is_ok_and(|at: SocketAddr| at.port() != 0 && !at.ip().is_unspecified());
        (would_listen && is_fixed).then_some(listen)
    }

    /// Starts it and waits until it serves.
    pub async fn start(&mut self) {
        self.spawn();
        self.ready().await;
    }

    /// Waits until it serves. Panics if it exits or times out.
    pub async fn ready(&mut self) {
        self.serves().await.unwrap_or_else(|why| panic!("{why}"));
    }

    /// Waits until it serves. Fails if it exits first, or after [`PATIENCE`].
    pub async fn serves(&mut self) -> Result<(), String> {
        let began = Instant::now();
        while !self.ready_file().exists() {
            if let Some(status) = self.ended() {
                return Err(format!("{} exited with {status} before it was ready", self.name));
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("{} was not ready within {PATIENCE:?}", self.name));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.try_wait().expect("the process is a child")
    }

    /// Whether the process has started and not exited.
    pub fn is_running(&mut self) -> bool {
        self.process.is_some() && self.ended().is_none()
    }

    /// The process's id. Panics if it is not running.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the node runs").id()
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.pid() as i32).expect("a process's id is not 0");
        kill_process(pid, signal).expect("a child can be signalled");
    }

    /// Kills it with `SIGKILL`, and waits until it has exited.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).expect("a child can be killed");
        }
    }

    /// Suspends it with `SIGSTOP`, and waits until all its threads have stopped.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let began = Instant::now();
        while !self.is_stopped() {
            assert!(began.elapsed() < PATIENCE, "{} did not stop after SIGSTOP", self.name);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether the kernel says so of every thread: a signal stops them one after the other.
    fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid())).expect("the node runs");
        threads.flatten().all(|thread| {
            let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            // Behind the name, which may hold anything.
            stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
        })
    }

    /// Resumes it with `SIGCONT`.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Requests a graceful shutdown with `SIGTERM`, without waiting for it.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Shuts it down gracefully, and kills it after `timeout`.
    pub(super) fn stop(&mut self, timeout: Duration) {
        if self.is_running() {
            self.terminate();
        }
        let began = Instant::now();
        while self.is_running() && began.elapsed() < timeout {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.kill();
    }

    /// Waits until it has exited.
    pub async fn exited(&mut self) -> ExitStatus {
        let what = format!("{} exits", self.name);
        let status = eventually(&what, || std::future::ready(self.ended())).await;
        self.process = None;
        status
    }

    /// Connects to it, and retries while it is unreachable. A node closes its connections when it changes roles or
    /// resynchronizes.
    pub async fn connect(&self) -> Connection {
        let what = format!("{} is reachable", self.name);
        eventually(&what, || async { self.open(PATIENCE).await.ok() }).await
    }

    /// The identity of a cluster node, from this node's `secret-file` and `tls-ca` flags.
    pub fn identity(&self) -> Identity {
        let (secret, authorities) = (self.flags.get("secret-file"), self.flags.get("tls-ca"));
        let identity = secret.map(|secret| Identity::default().node(Path::new(secret)));
        let identity = identity.unwrap_or_else(|| Ok(Identity::default())).expect("the secret can be read");
        match authorities {
            Some(authorities) => {
                identity.trusting(Path::new(authorities)).expect("the certificates can be read")
            }
            None => identity,
        }
    }

    /// Connects to it, without retrying.
    pub async fn open(&self, timeout: Duration) -> Result<Connection, ClientError> {
        let identity = self.identity();
        let connection = headwater_client::Connection::open_as(&identity, &self.address, timeout).await?;
        Ok(self.history.connection(connection, &self.name))
    }

    /// A client that reads from this node, and writes to the RW that this node reports.
    pub async fn client(&self, deadline: Duration) -> Client {
        let options = Options {
            nodes: vec![self.address.clone()],
            identity: self.identity(),
            deadline,
            read_from: ReadFrom::Named,
            forward_to_rw: false,
        };
        self.history.client(connect(options).await, &self.name)
    }

    /// Makes the RW step down, while a client that reads no responses keeps it in its role for the shutdown grace
    /// period of one second. The returned task ends when that client is disconnected.
    pub async fn stands_down_slowly(&self) -> JoinHandle<()> {
        let mut deaf = TcpStream::connect(&self.address).await.expect("the node serves");
        deaf.write_all(&opening(CLIENT)).await.expect("the node serves");
        let mut asks = BytesMut::new();
        for id in 0..1000 {
            RequestFrame { id, deadline_ms: 0, request: Request::Status }.encode(&mut asks);
        }
        // The session must be busy before the RW steps down, or it is closed at once.
        deaf.write_all(&asks).await.expect("the node serves");
        deaf.read_exact(&mut [0; 1024]).await.expect("the node responds");
        // More answers than any socket holds, and more to refuse.
        let asks = tokio::spawn(async move { while deaf.write_all(&asks).await.is_ok() {} });
        let pledge = Pledge { epoch: Epoch::new(self.status().await.epoch.get() + 1), ..Pledge::default() };
        let teller =
            headwater_client::Connection::open(&self.address, PATIENCE).await.expect("the node serves");
        teller.order(&Order::StandDown(pledge), PATIENCE).await.expect("the RW steps down");
        asks
    }

    /// Its status. Retries until it responds.
    pub async fn status(&self) -> NodeStatus {
        self.until("it reports its status", |_| true).await
    }

    /// Waits until an RO's read lease is in `state`.
    pub async fn until_read_lease(&self, state: ReadLeaseState) -> NodeStatus {
        let what = format!("its read lease is {}", state.name());
        self.until(&what, |report| report.read_lease.as_ref().is_some_and(|lease| lease.state == state)).await
    }

    /// Waits until its status meets `condition`.
    pub async fn until(&self, what: &str, condition: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
        let what = format!("{}: {what}", self.name);
        // A connection ends with the role that its node had.
        let mut connection = self.connect().await;
        eventually(&what, async || match connection.status(PATIENCE).await {
            Ok(report) => condition(&report).then_some(report),
            Err(_) => {
                connection = self.connect().await;
                None
            }
        })
        .await
    }

    /// Waits until this RO is attached and can serve strong reads.
    pub async fn attached(&self) {
        self.until("it is attached and can serve strong reads", has_epoch_lease).await;
    }

    /// Waits until one of this RW's ROs has flushed the log up to `lsn`. A killed RO loses what it has only received.
    pub async fn on_an_ros_disk(&self, lsn: Lsn) {
        let persisted = |status: &NodeStatus| status.replicas.iter().any(|ro| ro.persisted >= lsn);
        self.until("it is on an RO's disk", persisted).await;
    }

    /// Waits until its log output contains `text`.
    pub async fn logged(&self, text: &str) {
        let what = format!("{} logs {text:?}", self.name);
        eventually(&what, || std::future::ready(self.log().contains(text).then_some(()))).await;
    }

    /// The process's resident memory, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the node runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        kib.expect("a process has a VmRSS") << 10
    }

    /// The CPU time of all the process's threads, in user and kernel mode.
    pub fn processor_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("the node runs");
        // Behind the name, which may hold anything: the 12th and 13th are times in user mode and in the kernel.
        let (_, fields) = stat.rsplit_once(") ").expect("a process has a name");
        let ticks = fields.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>());
        let ticks: u64 = ticks.map(|ticks| ticks.expect("times are numbers")).sum();
        Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- the end of the log of {}\n{}", self.name, self.log_tail(LOG_LINES_SHOWN));
        }
    }
}

/// Whether an RO is attached and may serve strong reads.
pub(super) fn has_epoch_lease(status: &NodeStatus) -> bool {
    status.upstream.as_ref().is_some_and(|rw| rw.connected && rw.lease_ms > 0)
}
