//! The four processes, the network between them, and whether they are well.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use headwater_archive::{Archive, Until};
use headwater_client::{Client, ClientError, Options, ReadFrom};
use headwater_harness::cluster::{LeaseReadTally, Node};
use headwater_harness::history::History;
use headwater_harness::proxy::{Mode, Proxy};
use headwater_harness::small_disk::SmallDisk;
use headwater_harness::snapshot::{Snapshot, snapshot};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{CommitMode, Consistency, Error, Lsn};
use tokio::task::JoinHandle;

use super::PATIENCE;

/// By which transport each attaches while it is an RO.
const TRANSPORTS: [&str; 4] = ["shm", "shm", "tcp", "tcp"];
/// The node on the disk that can be filled, and how large that is.
const ON_SMALL_DISK: usize = 1;
const SMALL_DISK_BYTES: u64 = 64 << 20;
/// How long a node's right lasts. Long enough for a busy machine, short enough for many faults in a minute.
pub(super) const LEASE: Duration = Duration::from_millis(200);
/// How long a node may take to say how it is.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Four nodes; which of them reigns changes.
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    /// The network before each, by which the others know it. Clients do not go by it, unless they are told of the RW by an RO.
    proxies: Vec<Arc<Proxy>>,
    /// Opens the network before a node that was started, once it listens.
    opens: Vec<Option<JoinHandle<()>>>,
    paused: [bool; TRANSPORTS.len()],
    /// Whether the node is to run: one that does not, and should, has ended by itself.
    running: [bool; TRANSPORTS.len()],
    /// Who did, in words, since that was asked last.
    ended: Vec<String>,
    disk: Result<SmallDisk, String>,
    /// Where the nodes' folders are, and the archive.
    dir: PathBuf,
    lease_reads: LeaseReadTally,
}

impl Cluster {
    /// None of them started. What their clients do is recorded there.
    pub(super) async fn new(dir: &Path, commit: CommitMode, history: &Arc<History>) -> Cluster {
        let disk = SmallDisk::mount(&dir.join("disk"), SMALL_DISK_BYTES);
        let (mut nodes, mut proxies): (Vec<Node>, Vec<Arc<Proxy>>) = (Vec::new(), Vec::new());
        for (i, transport) in TRANSPORTS.into_iter().enumerate() {
            let name = format!("n{}", i + 1);
            let mut node = match proxies.first() {
                None => Node::rw(dir, &name),
                Some(rw) => Node::ro(dir, &name, rw.address(), transport),
            };
            let proxy = Arc::new(Proxy::start(node.address()).await);
            proxy.set(Mode::Refused);
            node.record_in(history)
                .set("advertise", proxy.address())
                .set("transport", transport)
                .set("commit", commit)
                .set("lease", format!("{}ms", LEASE.as_millis()))
                // So small that within a minute nodes begin from checkpoints, and are left behind by the log.
                .set("checkpoint-bytes", "512KiB")
                .set("log-keep-bytes", "1MiB")
                .set("archive", archive(dir).display())
                .set("archive-every", "200ms");
            if let (Ok(disk), ON_SMALL_DISK) = (&disk, i) {
                node.set("data-dir", disk.path().join(&name).display());
            }
            nodes.push(node);
            proxies.push(proxy);
        }
        let none = [false; TRANSPORTS.len()];
        let opens = nodes.iter().map(|_| None).collect();
        let (ended, dir) = (Vec::new(), dir.to_owned());
        let lease_reads = LeaseReadTally::default();
        Cluster { nodes, proxies, opens, paused: none, running: none, ended, disk, dir, lease_reads }
    }

    /// Makes every node request a read lease while it is an RO. Call it before [`Cluster::start`].
    pub(super) fn enable_read_leases(&mut self) {
        for node in &mut self.nodes {
            node.set("read-lease", "on");
        }
    }

    /// Samples the nodes' counters, and returns a lower bound on the lease reads of the whole run.
    pub(super) async fn sample_lease_reads(&mut self) -> u64 {
        for status in join_all(self.nodes.iter().map(status)).await.iter().flatten() {
            self.lease_reads.sample(status);
        }
        self.lease_reads.total()
    }

    /// Starts them for the first time.
    pub(super) async fn start(&mut self) -> Result<(), String> {
        for i in 0..self.nodes.len() {
            self.spawn(i);
            self.nodes[i].serves().await?;
        }
        // From here on each goes on from what it has; and one that has lost it joins again.
        for i in 0..self.nodes.len() {
            let other = self.proxies[(i + 1) % self.proxies.len()].address();
            self.nodes[i].join(other);
        }
        Ok(())
    }

    /// Kills it as a crash would, unless it has ended by itself.
    pub(super) fn kill(&mut self, node: usize) {
        if self.running[node] && !self.nodes[node].is_running() {
            self.ended.push(format!("{} has ended by itself", self.nodes[node].name()));
        }
        self.nodes[node].kill();
        if let Some(opens) = self.opens[node].take() {
            opens.abort();
        }
        self.proxies[node].set(Mode::Refused);
        (self.running[node], self.paused[node]) = (false, false);
    }

    /// Starts it again, and waits for nothing.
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

    /// The same, cut off from all other nodes, but not from clients.
    pub(super) fn spawn_cut_off(&mut self, node: usize) {
        self.nodes[node].spawn();
        self.running[node] = true;
        let pid = self.nodes[node].pid();
        (0..self.nodes.len()).for_each(|other| self.set_network(other, Mode::CutOf(pid)));
    }

    /// Stops it where it is, if it has not ended by itself.
    pub(super) fn pause(&mut self, node: usize) {
        if self.nodes[node].is_running() {
            self.nodes[node].pause();
            self.paused[node] = true;
        }
    }

    /// Lets it go on.
    pub(super) fn resume(&mut self, node: usize) {
        if self.paused[node] {
            self.nodes[node].resume();
            self.paused[node] = false;
        }
    }

    /// Changes the network before a node, if it listens there.
    pub(super) fn set_network(&self, node: usize, mode: Mode) {
        if self.proxies[node].mode() != Mode::Refused {
            self.proxies[node].set(mode);
        }
    }

    /// Connections that went by the network before a node so far.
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

    /// The nodes, in an order drawn anew, but for one.
    pub(super) fn others(&self, than: usize, rng: &mut fastrand::Rng) -> Vec<usize> {
        let mut others: Vec<_> = (0..self.nodes.len()).filter(|node| *node != than).collect();
        rng.shuffle(&mut others);
        others
    }

    /// Opens the network, lets every node go on, and starts those that do not run.
    pub(super) fn restore(&mut self) {
        for node in 0..self.nodes.len() {
            if self.running[node] && self.opens[node].is_none() {
                // It was cut off from its start on.
                self.proxies[node].set(Mode::Open);
            }
            self.set_network(node, Mode::Open);
            self.resume(node);
            if !self.nodes[node].is_running() {
                self.kill(node);
                self.spawn(node);
            }
        }
    }

    /// Which nodes were found to have ended by themselves since this was asked last.
    pub(super) fn ended(&mut self) -> Vec<String> {
        std::mem::take(&mut self.ended)
    }

    /// The node that reigns, if all others follow it, or what is not so; and whether there is nobody whom they may follow.
    pub(super) async fn settled(&self) -> (Result<usize, String>, bool) {
        let statuses = join_all(self.nodes.iter().map(status)).await;
        let mut known = Vec::new();
        for (node, status) in self.nodes.iter().zip(statuses) {
            match status {
                Ok(status) => known.push(status),
                Err(error) => return (Err(format!("{} gives no status: {error}", node.name())), false),
            }
        }
        let rws: Vec<_> = (0..known.len()).filter(|node| known[*node].role == Role::Rw).collect();
        let pledged = known.iter().map(|status| status.pledged).max().unwrap_or_default();
        let rw = match rws[..] {
            [rw] if known[rw].epoch >= pledged => rw,
            [] => return (Err("nobody reigns".into()), true),
            [rw] => return (Err(format!("{} reigns, and others are pledged", known[rw].name)), true),
            _ => return (Err("more than one node reigns".into()), false),
        };
        let follows = |status: &NodeStatus| {
            let attached = status.upstream.as_ref().is_some_and(|rw| rw.connected && rw.lease_ms > 0);
            // Who promotes one of them must know of how many.
            let knows_all = status.members.nodes.len() == known.len();
            status.role == Role::Rw || status.epoch == known[rw].epoch && attached && knows_all
        };
        match known.iter().find(|status| !follows(status)) {
            None => {
                // What is on fewer nodes than writes waited for would not survive the next fault.
                let visible = known[rw].positions.visible.unwrap_or_default();
                let shown = try_join_all(self.nodes.iter().map(|node| shows(node, visible))).await;
                (shown.map(|_| rw), false)
            }
            Some(status) => {
                let why = status.upstream.as_ref().map(|upstream| upstream.why.clone()).unwrap_or_default();
                (Err(format!("{} does not follow {}: {why}", status.name, known[rw].name)), false)
            }
        }
    }

    /// What a new cluster holds that is made of the archive, once all is there that the RW shows; nobody writes any more.
    pub(super) async fn restored(&self, rw: usize) -> Result<Snapshot, String> {
        let began = Instant::now();
        loop {
            let positions = status(&self.nodes[rw]).await.map(|status| status.positions);
            if positions.is_ok_and(|positions| positions.archived >= positions.visible) {
                break;
            }
            if began.elapsed() > PATIENCE {
                return Err(format!(
                    "{} does not archive its log within {PATIENCE:?}",
                    self.nodes[rw].name()
                ));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let mut node = Node::rw(&self.dir, "restored");
        let restored = match Archive::open(&archive(&self.dir).display().to_string()) {
            Ok(archive) => archive.restore(&node.data_dir(), Until::End, |_, _| {}).await,
            Err(error) => Err(error),
        };
        restored.map_err(|error| format!("nothing can be restored from the archive: {error}"))?;
        node.spawn();
        node.serves().await?;
        contents(&node).await
    }

    /// A client that reaches every node directly, and whatever it learns from them.
    pub(super) fn client(&self) -> Client {
        Client::of(Options {
            nodes: self.nodes.iter().map(|node| node.address().to_owned()).collect(),
            deadline: Duration::from_secs(5),
            read_from: ReadFrom::Replicas,
            forward_to_rw: true,
            ..Options::default()
        })
    }
}

async fn status(node: &Node) -> Result<NodeStatus, ClientError> {
    node.open(ANSWER_MAX).await?.status(ANSWER_MAX).await
}

/// Waits until it shows the log up to there.
async fn shows(node: &Node, lsn: Lsn) -> Result<(), String> {
    let behind = |error| format!("{} is behind: {error}", node.name());
    let connection = node.open(ANSWER_MAX).await.map_err(behind)?;
    let shards = connection.shards("", "", 1, Consistency::AtLeast(lsn), ANSWER_MAX).await;
    shards.map(drop).map_err(behind)
}

/// All that it holds. On a busy machine an RW may not hear from its ROs in time for a moment, and refuses then.
pub(super) async fn contents(node: &Node) -> Result<Snapshot, String> {
    let gives = |error| format!("{} does not give all that it holds: {error}", node.name());
    let connection = node.open(PATIENCE).await.map_err(gives)?;
    let began = Instant::now();
    loop {
        match snapshot(&connection, Consistency::Strong, PATIENCE).await {
            Err(ClientError::Refused(Error::ReplicaBehind { .. })) if began.elapsed() < PATIENCE => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            result => return result.map_err(gives),
        }
    }
}

/// Where the nodes keep their archive, in a folder that must be there.
pub(super) fn archive(dir: &Path) -> PathBuf {
    dir.join("archive")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_ended_by_himself_is_named_though_he_is_killed_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::new(dir.path(), CommitMode::Local, &Arc::default()).await;
        cluster.nodes[2].run("/bin/false");
        cluster.spawn(2);
        while cluster.pid(2).is_some() {
            tokio::task::yield_now().await;
        }
        cluster.kill(2);
        cluster.kill(2);
        assert_eq!(cluster.ended(), ["n3 has ended by itself"]);
    }
}
