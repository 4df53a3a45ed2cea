//! A private etcd process that tests can kill, pause and restart, with or without its data.

use std::fs;
use std::time::Duration;

use etcd_client::{Client, Permission};
use headwater_harness::etcd::{EtcdProcess, FAST_TIMING, member_flags};
use tempfile::TempDir;

use crate::cluster::eventually;

/// The timeout of one readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// One etcd member, at a fixed address. It is killed when dropped, and prints the end of its log if the test
/// is failing.
pub struct Etcd {
    process: EtcdProcess,
    _dir: TempDir,
}

impl Etcd {
    /// Starts one without data and waits until it serves.
    pub async fn start() -> Etcd {
        Etcd::start_with(&[]).await
    }

    /// Like [`Etcd::start`], with more flags. `--listen-client-urls=URL` adds a listener to the plaintext one.
    pub async fn start_with(flags: &[&str]) -> Etcd {
        let (client, mut args) = member_flags(1).remove(0);
        for flag in FAST_TIMING.iter().chain(&["--bcrypt-cost=4"]).chain(flags) {
            let listens = flag.starts_with("--listen-client-urls=");
            args.push(if listens { format!("{flag},http://{client}") } else { flag.to_string() });
        }
        let mut etcd = Etcd::new(client, args);
        etcd.restart().await;
        etcd
    }

    /// The members of one cluster with etcd's default timing, not started yet.
    pub fn members(count: usize) -> Vec<Etcd> {
        member_flags(count).into_iter().map(|(client, args)| Etcd::new(client, args)).collect()
    }

    /// A member whose `args` make it serve at `client`, not started yet. Its data directory is temporary.
    pub fn new(client: String, args: Vec<String>) -> Etcd {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        Etcd { process: EtcdProcess::new(dir.path(), client, args), _dir: dir }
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
        self.process.endpoint()
    }

    /// Restarts it with its data, and waits until it serves.
    pub async fn restart(&mut self) {
        self.spawn();
        self.ready().await;
    }

    fn spawn(&mut self) {
        self.process.spawn().unwrap_or_else(|why| panic!("{why}: see `scripts/install-deps --etcd`"));
    }

    async fn ready(&mut self) {
        let client = self.connect().await;
        eventually("etcd serves", || {
            assert!(self.process.is_running(), "etcd exited during startup");
            let mut client = client.clone();
            async move {
                match tokio::time::timeout(PROBE_TIMEOUT, client.get("/", None)).await.ok()? {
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
        self.process.kill();
    }

    /// Kills it and deletes its data.
    pub fn lose_everything(&mut self) {
        self.kill();
        fs::remove_dir_all(self.process.data_dir()).expect("the data can be removed");
    }

    /// Pauses the process.
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Resumes the process.
    pub fn resume(&self) {
        self.process.resume();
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
        let metrics = self.process.http_get("/metrics").await.expect("etcd responds");
        let matches =
            |line: &&str| line.starts_with(prefix) && labels.iter().all(|label| line.contains(label));
        let sample = metrics.lines().find(matches).and_then(|line| line.rsplit(' ').next());
        sample.expect("etcd has this metric").parse().expect("a count is a number")
    }
}
