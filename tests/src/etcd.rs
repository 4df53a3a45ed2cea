//! A private etcd process that tests can kill, pause and restart, with or without its data.

use std::fs::{self, File};
use std::io;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use etcd_client::{Client, Permission};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{eventually, free_port};

/// How long a question of the test's own may take, before it is asked again.
const ANSWER: Duration = Duration::from_millis(500);

/// One etcd member, at a fixed address. It is killed when dropped, and prints the end of its log if the test
/// is failing.
pub struct Etcd {
    dir: TempDir,
    client: String,
    args: Vec<String>,
    process: Option<Child>,
}

impl Etcd {
    /// Starts one without data and waits until it serves.
    pub async fn start() -> Etcd {
        Etcd::start_with(&[]).await
    }

    /// Like [`Etcd::start`], with more flags. `--listen-client-urls=URL` adds a listener to the plaintext one.
    pub async fn start_with(flags: &[&str]) -> Etcd {
        let mut etcd = Etcd::members(1).remove(0);
        // The TTL's minimum is one and a half of an election, in whole seconds.
        for flag in
            ["--heartbeat-interval=20", "--election-timeout=200", "--bcrypt-cost=4"].iter().chain(flags)
        {
            let listens = flag.starts_with("--listen-client-urls=");
            etcd.args.push(if listens { format!("{flag},http://{}", etcd.client) } else { flag.to_string() });
        }
        etcd.restart().await;
        etcd
    }

    /// The members of one cluster with etcd's default timing, not started yet.
    pub fn members(count: usize) -> Vec<Etcd> {
        let peers = Vec::from_iter((0..count).map(|_| format!("http://127.0.0.1:{}", free_port())));
        let cluster =
            Vec::from_iter(peers.iter().enumerate().map(|(i, peer)| format!("m{i}={peer}"))).join(",");
        let member = |(i, peer)| {
            let client = format!("127.0.0.1:{}", free_port());
            let args = vec![
                format!("--name=m{i}"),
                format!("--initial-cluster={cluster}"),
                format!("--listen-client-urls=http://{client}"),
                format!("--advertise-client-urls=http://{client}"),
                format!("--listen-peer-urls={peer}"),
                format!("--initial-advertise-peer-urls={peer}"),
            ];
            Etcd::new(client, args)
        };
        peers.iter().enumerate().map(member).collect()
    }

    /// A member whose `args` make it serve at `client`, not started yet. Its data directory is temporary.
    pub fn new(client: String, args: Vec<String>) -> Etcd {
        Etcd {
            dir: tempfile::tempdir().expect("a temporary directory can be made"),
            client,
            args,
            process: None,
        }
    }

    /// Starts the members of a cluster and waits until all serve.
    pub async fn start_all(members: &mut [Etcd]) {
        members.iter_mut().for_each(Etcd::spawn);
        for member in members {
            member.ready().await;
        }
    }

    /// Its client endpoint.
    pub fn endpoint(&self) -> &str {
        &self.client
    }

    /// Restarts it with its data, and waits until it serves.
    pub async fn restart(&mut self) {
        self.spawn();
        self.ready().await;
    }

    fn spawn(&mut self) {
        let log = File::options().create(true).append(true).open(self.dir.path().join("log"));
        let mut command = Command::new("etcd");
        command.args(&self.args).arg("--data-dir").arg(self.dir.path().join("data"));
        // A slow disk must not make it miss what tests give it time for. It is killed, not the host. One too old for that takes no notice.
        command.env("ETCD_UNSAFE_NO_FSYNC", "true");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.expect("a log can be made"));
        self.process = match command.spawn() {
            Ok(process) => Some(process),
            Err(error) if error.kind() == io::ErrorKind::NotFound => panic!(
                "these tests need `etcd` in PATH: run `scripts/install-deps --etcd` (Debian's package etcd-server)"
            ),
            Err(error) => panic!("etcd cannot be started: {error}"),
        };
    }

    async fn ready(&mut self) {
        let client = self.connect().await;
        let process = self.process.as_mut().expect("etcd was started");
        eventually("etcd serves", || {
            let ended = process.try_wait().expect("it is a child");
            assert!(ended.is_none(), "etcd exited during startup: {ended:?}");
            let mut client = client.clone();
            async move {
                match tokio::time::timeout(ANSWER, client.get("/", None)).await.ok()? {
                    Ok(_) => Some(()),
                    // It serves, with authentication enabled.
                    Err(error) => error.to_string().contains("user name is empty").then_some(()),
                }
            }
        })
        .await;
    }

    /// Kills it as a crash would.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).expect("a child can be killed");
        }
    }

    /// Kills it and deletes its data.
    pub fn lose_everything(&mut self) {
        self.kill();
        fs::remove_dir_all(self.dir.path().join("data")).expect("the data can be removed");
    }

    fn signal(&self, signal: Signal) {
        let id = self.process.as_ref().expect("etcd runs").id();
        let pid = Pid::from_raw(id as i32).expect("a process's id is not 0");
        kill_process(pid, signal).expect("a child can be signalled");
    }

    /// Pauses the process.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Opens a client connection.
    pub async fn connect(&self) -> Client {
        Client::connect([self.endpoint()], None).await.expect("the address is well-formed")
    }

    /// The revision of its key-value store.
    pub async fn revision(&self) -> i64 {
        let response = self.connect().await.get("/", None).await.expect("etcd responds");
        response.header().expect("a response has a header").revision()
    }

    /// Whether this member is etcd's own leader.
    pub async fn is_leader(&self) -> bool {
        let status = self.connect().await.status().await.expect("etcd responds");
        status.header().is_some_and(|header| header.member_id() == status.leader())
    }

    /// Enables authentication, with a `user` confined to `/headwater/`. The user `root` has the same password.
    pub async fn enable_auth(&self, user: &str, password: &str) -> Result<(), etcd_client::Error> {
        let mut client = self.connect().await;
        for name in ["root", user] {
            client.role_add(name).await?;
            client.user_add(name, password, None).await?;
            client.user_grant_role(name, name).await?;
        }
        client.role_grant_permission(user, Permission::read_write("/headwater/").with_prefix()).await?;
        client.auth_enable().await.map(drop)
    }

    /// The number of watchers.
    pub async fn watchers(&self) -> u64 {
        self.metric("etcd_debugging_mvcc_watcher_total ", &[]).await
    }

    /// The number of gRPC requests that it has `started` or `handled`, and whose labels contain all of `labels`.
    pub async fn requests(&self, stage: &str, labels: &[&str]) -> u64 {
        self.metric(&format!("grpc_server_{stage}_total{{"), labels).await
    }

    async fn metric(&self, prefix: &str, labels: &[&str]) -> u64 {
        let mut stream = TcpStream::connect(self.endpoint()).await.expect("etcd accepts connections");
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.expect("etcd takes a request");
        let mut metrics = String::new();
        stream.read_to_string(&mut metrics).await.expect("etcd responds");
        let matches =
            |line: &&str| line.starts_with(prefix) && labels.iter().all(|label| line.contains(label));
        let sample = metrics.lines().find(matches).and_then(|line| line.rsplit(' ').next());
        sample.expect("etcd has this metric").parse().expect("a count is a number")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- the end of etcd's log\n{}", lines[lines.len().saturating_sub(20)..].join("\n"));
        }
    }
}
