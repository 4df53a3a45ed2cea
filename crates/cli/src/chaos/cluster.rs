//! The node processes, their disks, and the network between them.

use std::cell::OnceCell;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::{Client, Options, ReadFrom};
use headwater_harness::accidents::Disk;
use headwater_harness::cluster::{LeaseReadTally, Node};
use headwater_harness::etcd::{EtcdProcess, FAST_TIMING, member_flags};
use headwater_harness::files::copy_all;
use headwater_harness::health::status;
use headwater_harness::history::History;
use headwater_harness::proxy::{Block, Mode, Proxy};
use headwater_harness::small_disk::SmallDisk;
use headwater_protocol::CommitMode;
use rustix::process::Signal;
use tokio::task::JoinHandle;

use super::endpoints::Endpoints;
use super::strace::{Injection, Tracer};
use super::tls::Credentials;
use super::{ChaosArgs, files};

/// The transport that each node uses while it is an RO.
const TRANSPORTS: [&str; 4] = ["shm", "shm", "tcp", "tcp"];
/// Each node's `offload_above`, and a clone's.
const OFFLOAD_ABOVE: [&str; NODES_MAX] = ["0", "64KiB", "0", "off", "0"];
/// The node whose disk can be filled, and the size of that disk.
const ON_SMALL_DISK: usize = 1;
const SMALL_DISK_BYTES: u64 = 64 << 20;
/// The nodes' `lease`. It is long enough for a busy machine, and short enough for many faults in a minute.
pub(super) const LEASE: Duration = Duration::from_millis(200);
/// The TTL of the etcd leader lease.
pub(super) const ETCD_TTL: Duration = Duration::from_secs(2);
/// The permanent nodes and one clone.
const NODES_MAX: usize = TRANSPORTS.len() + 1;

/// Four nodes, and at times a clone. Any of them can be the RW.
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    pub(super) endpoints: Endpoints,
    /// The proxy in front of each node, whose address the other nodes know. Clients use it only when an RO redirects them.
    proxies: Vec<Arc<Proxy>>,
    etcd: Option<EtcdProcess>,
    /// The proxy between each node and etcd.
    etcd_proxies: Vec<Proxy>,
    credentials: Option<Credentials>,
    /// Whether `strace` works here, once that was checked.
    strace: OnceCell<Result<(), String>>,
    /// The task that opens a started node's proxy once the node listens.
    opens: [Option<JoinHandle<()>>; NODES_MAX],
    paused: [bool; NODES_MAX],
    /// Whether the present process was started with tcp instead of its own transport.
    forced_tcp: [bool; NODES_MAX],
    /// Whether each node should be running. If such a node is not, it has exited unexpectedly.
    running: [bool; NODES_MAX],
    /// Descriptions of the unexpected exits that have not been reported yet.
    ended: Vec<String>,
    disk: Result<SmallDisk, String>,
    /// The directory that holds the nodes' directories and the archive.
    dir: PathBuf,
    lease_reads: LeaseReadTally,
    commit: CommitMode,
    election_timeout: Option<Duration>,
    read_leases: bool,
    embedded: bool,
    history: Arc<History>,
}

impl Cluster {
    /// Starts etcd if the run has one, but no node. The nodes' clients record their calls in `history`.
    pub(super) async fn new(dir: &Path, args: &ChaosArgs, history: &Arc<History>) -> Result<Cluster, String> {
        let credentials = args.tls.then(|| Credentials::generate(&dir.join("tls"))).transpose();
        let mut cluster = Cluster {
            nodes: Vec::new(),
            endpoints: Endpoints::default(),
            proxies: Vec::new(),
            etcd: if args.etcd { Some(start_etcd(dir).await?) } else { None },
            etcd_proxies: Vec::new(),
            credentials: credentials.map_err(|error| format!("cannot generate certificates: {error}"))?,
            strace: OnceCell::new(),
            opens: Default::default(),
            paused: [false; NODES_MAX],
            forced_tcp: [false; NODES_MAX],
            running: [false; NODES_MAX],
            ended: Vec::new(),
            disk: SmallDisk::mount(&dir.join("disk"), SMALL_DISK_BYTES),
            dir: dir.to_owned(),
            lease_reads: LeaseReadTally::default(),
            commit: args.commit,
            election_timeout: args.election_timeout,
            read_leases: args.read_lease,
            embedded: args.embedded,
            history: history.clone(),
        };
        for transport in TRANSPORTS {
            let node = cluster.add(transport).await;
            cluster.endpoints.enable(&mut cluster.nodes[node], cluster.credentials.as_ref());
        }
        Ok(cluster)
    }

    /// Adds a node without starting it, and returns its index.
    pub(super) async fn add(&mut self, transport: &str) -> usize {
        let index = self.nodes.len();
        let name = format!("n{}", index + 1);
        let mut node = match self.proxies.first() {
            None => Node::rw(&self.dir, &name),
            Some(rw) => Node::ro(&self.dir, &name, rw.address(), transport),
        };
        let proxy = Arc::new(Proxy::start(node.address()).await);
        proxy.set(Mode::Refused);
        node.record_in(&self.history)
            .set("advertise", proxy.address())
            .set("transport", transport)
            .set("commit", self.commit)
            .set("lease", format!("{}ms", LEASE.as_millis()))
            // With such small sizes, nodes soon start from checkpoints and fall behind the oldest segment.
            .set("checkpoint-bytes", "512KiB")
            .set("log-keep-bytes", "1MiB")
            .set("evict-above", "64KiB")
            .set("offload-above", OFFLOAD_ABOVE[index])
            .set("archive", archive(&self.dir).display())
            .set("archive-every", "200ms");
        if self.read_leases {
            node.set("read-lease", "on");
        }
        if self.embedded {
            node.set("embedded-read-leases", "on");
        }
        if let Some(etcd) = &self.etcd {
            let proxy = Proxy::start(etcd.endpoint()).await;
            node.set("etcd", proxy.address()).set("etcd-ttl", format!("{}s", ETCD_TTL.as_secs()));
            self.etcd_proxies.push(proxy);
        }
        if let Some(timeout) = self.election_timeout {
            node.set("election-timeout", format!("{}ms", timeout.as_millis()));
        }
        if let Some(credentials) = &self.credentials {
            credentials.configure(&mut node);
        }
        if let (Ok(disk), ON_SMALL_DISK) = (&self.disk, index) {
            node.set("data-dir", disk.path().join(&name).display());
        }
        self.nodes.push(node);
        self.proxies.push(proxy);
        index
    }

    /// Drops the node that was added last, after it was killed.
    pub(super) fn remove_last(&mut self) {
        self.nodes.pop();
        self.proxies.pop();
        self.etcd_proxies.pop();
    }

    /// Copies a node's data directory while the node is frozen.
    pub(super) fn snapshot(&mut self, node: usize) -> io::Result<()> {
        let snapshot = self.snapshot_dir();
        files::remove_all(&snapshot)?;
        self.pause(node);
        let copied = copy_all(&self.nodes[node].data_dir(), &snapshot);
        self.resume(node);
        copied.and_then(|()| files::remove_quarantined(&snapshot))
    }

    /// Replaces the data directory of a node that is not running.
    pub(super) fn set_disk(&self, node: usize, disk: Disk) -> io::Result<()> {
        let dir = self.nodes[node].data_dir();
        files::remove_all(&dir)?;
        if disk == Disk::Snapshot { copy_all(&self.snapshot_dir(), &dir) } else { Ok(()) }
    }

    fn snapshot_dir(&self) -> PathBuf {
        self.dir.join("snapshot")
    }

    /// Samples the nodes' counters, and returns a lower bound on the lease reads of the whole run.
    pub(super) async fn sample_lease_reads(&mut self) -> u64 {
        for status in join_all(self.nodes.iter().map(status)).await.iter().flatten() {
            self.lease_reads.sample(status);
        }
        self.lease_reads.total()
    }

    /// Starts the nodes for the first time.
    pub(super) async fn start(&mut self) -> Result<(), String> {
        for i in 0..self.nodes.len() {
            self.spawn(i);
            self.nodes[i].serves().await?;
        }
        // From now on, a node restarts from its data directory, or joins again if it has lost its data.
        for i in 0..self.nodes.len() {
            let other = self.proxies[(i + 1) % self.proxies.len()].address();
            self.nodes[i].join(other);
        }
        Ok(())
    }

    /// Kills a node as a crash would, unless it has already exited unexpectedly.
    pub(super) fn kill(&mut self, node: usize) {
        if self.running[node] && !self.nodes[node].is_running() {
            self.ended.push(format!("{} exited unexpectedly", self.nodes[node].name()));
        }
        self.nodes[node].kill();
        if let Some(opens) = self.opens[node].take() {
            opens.abort();
        }
        self.proxies[node].set(Mode::Refused);
        (self.running[node], self.paused[node], self.forced_tcp[node]) = (false, false, false);
    }

    /// Kills a node that a [`Tracer`] may have killed already. Returns whether the tracer did.
    pub(super) async fn kill_traced(&mut self, node: usize) -> bool {
        let process = &mut self.nodes[node];
        let status = if process.is_running() { None } else { Some(process.exited().await) };
        let was_killed = status.is_some_and(|status| status.signal() == Some(Signal::KILL.as_raw()));
        // Any other exit is unexpected.
        self.running[node] = status.is_some() && !was_killed;
        self.kill(node);
        was_killed
    }

    /// Injects a fault into a node's system calls. See [`Tracer::attach`].
    pub(super) fn trace(
        &mut self,
        node: usize,
        thread: Option<&str>,
        calls: &str,
        injection: Injection,
    ) -> Result<Tracer, String> {
        let name = self.nodes[node].name().to_owned();
        let pid = self.pid(node).ok_or_else(|| format!("{name} is not running"))?;
        Tracer::attach(pid, thread, calls, injection, &self.dir.join(format!("{name}.strace")))
    }

    /// Fails if [`Cluster::trace`] cannot work on this machine.
    pub(super) fn check_strace(&self) -> Result<(), String> {
        self.strace.get_or_init(|| Tracer::probe(&self.dir.join("probe.strace"))).clone()
    }

    /// The etcd process.
    pub(super) fn etcd(&mut self) -> Result<&mut EtcdProcess, String> {
        self.etcd.as_mut().ok_or_else(|| "this run has no etcd".into())
    }

    /// Starts a node, without waiting until it serves.
    pub(super) fn spawn(&mut self, node: usize) {
        self.nodes[node].spawn();
        self.running[node] = true;
        let (proxy, ready_file) = (self.proxies[node].clone(), self.nodes[node].ready_file());
        self.opens[node] = Some(tokio::spawn(async move {
            while !ready_file.exists() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            proxy.set(Mode::Open);
        }));
    }

    /// Starts a node that is cut off from all other nodes, but not from clients.
    pub(super) fn spawn_cut_off(&mut self, node: usize) {
        self.nodes[node].spawn();
        self.running[node] = true;
        let pid = self.nodes[node].pid();
        (0..self.nodes.len()).for_each(|other| self.set_network(other, Mode::CutOf(pid)));
    }

    /// Restarts a node with a tcp link. Its next start uses its own transport again.
    pub(super) fn restart_with_tcp(&mut self, node: usize) {
        self.kill(node);
        self.spawn_with(node, "tcp");
        self.forced_tcp[node] = true;
    }

    /// Starts a permanent node once with another value of `transport`.
    pub(super) fn spawn_with(&mut self, node: usize, transport: &str) {
        self.nodes[node].set("transport", transport);
        self.spawn(node);
        self.nodes[node].set("transport", TRANSPORTS[node]);
    }

    /// Whether shared memory is a permanent node's own transport.
    pub(super) fn prefers_shm(&self, node: usize) -> bool {
        TRANSPORTS[node] == "shm"
    }

    /// Whether a permanent node attaches through shared memory.
    pub(super) fn uses_shm(&self, node: usize) -> bool {
        self.prefers_shm(node) && !self.forced_tcp[node]
    }

    /// Starts the first node once as `rw-node`. Only `peers` keeps it from bootstrapping a second cluster.
    pub(super) fn spawn_first_with_peers(&mut self) {
        let peers: Vec<_> = self.proxies[1..].iter().map(|proxy| proxy.address()).collect();
        self.nodes[0].run("rw-node").unset("rw").set("peers", peers.join(","));
        self.spawn(0);
        self.nodes[0].unset("peers").join(self.proxies[1].address());
    }

    /// Pauses a node's process, unless it has exited.
    pub(super) fn pause(&mut self, node: usize) {
        if self.nodes[node].is_running() {
            self.nodes[node].pause();
            self.paused[node] = true;
        }
    }

    /// Resumes a node, if it is paused.
    pub(super) fn resume(&mut self, node: usize) {
        if self.paused[node] {
            self.nodes[node].resume();
            self.paused[node] = false;
        }
    }

    /// Sets the mode of a node's proxy, if the node is listening.
    pub(super) fn set_network(&self, node: usize, mode: Mode) {
        if self.proxies[node].mode() != Mode::Refused {
            self.proxies[node].set(mode);
        }
    }

    /// Disturbs the connections that the node `from` opens to the node `to`. Clients are not affected.
    pub(super) fn block(&mut self, from: usize, to: usize, block: Block) {
        if let Some(pid) = self.pid(from) {
            self.proxies[to].block(pid, block);
        }
    }

    /// Changes the network between a node and etcd.
    pub(super) fn set_etcd_network(&self, node: usize, mode: Mode) {
        self.etcd_proxies[node].set(mode);
    }

    /// The number of connections that a node's proxy has accepted.
    pub(super) fn connections(&self, node: usize) -> usize {
        self.proxies[node].accepted()
    }

    /// The id of a node's process; none if it does not run.
    pub(super) fn pid(&mut self, node: usize) -> Option<u32> {
        self.nodes[node].is_running().then(|| self.nodes[node].pid())
    }

    /// The disk that can be filled, and the node on it; or why there is none.
    pub(super) fn disk(&self) -> Result<(&Path, usize), &String> {
        self.disk.as_ref().map(|disk| (disk.path(), ON_SMALL_DISK))
    }

    /// All nodes except `than`, in a random order.
    pub(super) fn others(&self, than: usize, rng: &mut fastrand::Rng) -> Vec<usize> {
        let mut others: Vec<_> = (0..self.nodes.len()).filter(|node| *node != than).collect();
        rng.shuffle(&mut others);
        others
    }

    /// Ends every network fault.
    pub(super) fn reconnect(&self) {
        self.etcd_proxies.iter().for_each(|proxy| proxy.set(Mode::Open));
        for node in 0..self.nodes.len() {
            if self.running[node] && self.opens[node].is_none() {
                // The node has been cut off since it started.
                self.proxies[node].set(Mode::Open);
            }
            self.set_network(node, Mode::Open);
        }
    }

    /// Ends every network fault, resumes the paused nodes, and starts those that are down.
    pub(super) fn restore(&mut self) {
        self.reconnect();
        for node in 0..self.nodes.len() {
            self.resume(node);
            if !self.nodes[node].is_running() {
                self.kill(node);
                self.spawn(node);
            }
        }
    }

    /// Describes the unexpected exits since the previous call.
    pub(super) fn ended(&mut self) -> Vec<String> {
        std::mem::take(&mut self.ended)
    }

    /// A standalone RW with the cluster's credentials. It is not started.
    pub(super) fn standalone(&self, name: &str) -> Node {
        let mut node = Node::rw(&self.dir, name);
        if let Some(credentials) = &self.credentials {
            credentials.configure(&mut node);
        }
        node
    }

    /// The directory of the cluster's archive.
    pub(super) fn archive(&self) -> PathBuf {
        archive(&self.dir)
    }

    /// A client whose seed addresses bypass the proxies. It also uses the addresses that the nodes report.
    pub(super) fn client(&self) -> Client {
        Client::of(Options {
            nodes: self.nodes.iter().map(|node| node.address().to_owned()).collect(),
            identity: self.nodes[0].identity(),
            deadline: Duration::from_secs(5),
            read_from: ReadFrom::Replicas,
            forward_to_rw: true,
        })
    }
}

async fn start_etcd(dir: &Path) -> Result<EtcdProcess, String> {
    let (endpoint, mut flags) = member_flags(1).remove(0);
    flags.extend(FAST_TIMING.map(String::from));
    let mut etcd = EtcdProcess::new(dir, endpoint, flags);
    etcd.start().await.map_err(|why| format!("--etcd on: {why}"))?;
    Ok(etcd)
}

/// The location of the nodes' archive, in a directory that must exist.
pub(super) fn archive(dir: &Path) -> PathBuf {
    dir.join("archive")
}

#[cfg(test)]
mod tests {
    use headwater_client::Connection;
    use headwater_security::Identity;

    use super::super::PATIENCE;
    use super::super::tests::args;
    use super::*;

    #[tokio::test]
    async fn with_tls_a_node_needs_the_secret_and_its_clients_verify_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::new(dir.path(), &args("--tls on"), &Arc::default()).await.unwrap();
        let node = &mut cluster.nodes[0];
        node.start().await;
        node.open(PATIENCE).await.unwrap().status(PATIENCE).await.unwrap();
        let anonymous = async {
            Connection::open_as(&Identity::default(), node.address(), PATIENCE).await?.status(PATIENCE).await
        };
        anonymous.await.unwrap_err();
        Credentials::generate(&dir.path().join("other")).unwrap().configure(node);
        let error = node.open(PATIENCE).await.map(drop).unwrap_err().to_string();
        assert!(error.contains("certificate"), "{error}");
    }

    #[tokio::test]
    async fn a_node_that_exited_by_itself_is_reported_despite_a_later_kill() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::new(dir.path(), &args(""), &Arc::default()).await.unwrap();
        cluster.nodes[2].run("/bin/false");
        cluster.spawn(2);
        while cluster.pid(2).is_some() {
            tokio::task::yield_now().await;
        }
        cluster.kill(2);
        cluster.kill(2);
        assert_eq!(cluster.ended(), ["n3 exited unexpectedly"]);
    }
}
