use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use etcd_client::{
    Client, Compare, CompareOp, GetOptions, KvClient, PutOptions, SortOrder, SortTarget, Txn, TxnOp,
};
use headwater_harness::cluster::{eventually, free_port};
use headwater_harness::delay::DelayProxy;

use super::{Dirs, Failure, Reads};

/// An etcd cluster of one or more members.
///
/// Each entry is a key with a zero-padded seqno, so that keys sort by seqno. An append is a transaction that requires
/// the previous key to exist, and its own not to.
pub struct Etcd {
    processes: Vec<Child>,
    endpoints: Vec<String>,
    _proxies: Vec<DelayProxy>,
}

impl Etcd {
    /// Starts one member with default settings.
    pub async fn start(dir: &Path) -> Result<Etcd, Failure> {
        Etcd::launch(Dirs::shared(dir), 1, None).await
    }

    /// Three members. The first leads, so that writes are not forwarded.
    pub async fn with_followers(dirs: Dirs<'_>) -> Result<Etcd, Failure> {
        let etcd = Etcd::launch(dirs, 3, Some(Duration::ZERO)).await?;
        etcd.check_roles().await?;
        Ok(etcd)
    }

    /// Three members. The first leads, the second is next to it, and the last is `round_trip` away from both.
    pub async fn with_remote_follower(dir: &Path, round_trip: Duration) -> Result<Etcd, Failure> {
        Etcd::launch(Dirs::shared(dir), 3, Some(round_trip)).await
    }

    /// Fails unless the member that serves replica reads follows the member that receives writes.
    pub async fn check_roles(&self) -> Result<(), Failure> {
        for (i, endpoint) in self.endpoints.iter().enumerate() {
            let mut client = Client::connect([endpoint], None).await.map_err(failed)?;
            let status = client.status().await.map_err(failed)?;
            if status.header().is_some_and(|header| header.member_id() == status.leader()) != (i == 0) {
                return Err("etcd: the first member is not the leader".into());
            }
        }
        Ok(())
    }

    /// A member's client address, which also serves the JSON gateway.
    pub fn address(&self, member: usize) -> &str {
        self.endpoints[member].trim_start_matches("http://")
    }

    /// The members' process ids.
    pub fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Child::id).collect()
    }

    /// The key of a shard's first entry.
    pub fn first_key(shard: &str) -> String {
        key(shard, 0)
    }

    async fn launch(dirs: Dirs<'_>, nodes: usize, remote: Option<Duration>) -> Result<Etcd, Failure> {
        let addresses =
            || (0..nodes).map(|_| format!("http://127.0.0.1:{}", free_port())).collect::<Vec<_>>();
        let (endpoints, peers) = (addresses(), addresses());
        let proxies =
            delay_last(&peers, remote.unwrap_or_default()).map_err(|e| format!("etcd's proxy: {e}"))?;
        let advertised = if proxies.is_empty() { peers.clone() } else { proxies.iter().map(url).collect() };
        let named: Vec<_> = advertised.iter().enumerate().map(|(i, peer)| format!("n{i}={peer}")).collect();
        let mut etcd = Etcd { processes: Vec::new(), endpoints, _proxies: proxies };
        for (i, (client, peer)) in etcd.endpoints.iter().zip(&peers).enumerate() {
            let dir = if i == 0 { dirs.primary } else { dirs.replicas };
            let mut command = Command::new("etcd");
            command.arg("--data-dir").arg(dir.join(format!("etcd-{i}"))).args(["--name", &format!("n{i}")]);
            command.args(["--listen-client-urls", client, "--advertise-client-urls", client]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", &advertised[i]]);
            if remote.is_some() && i > 0 {
                // The first member campaigns long before the others.
                command.args(["--election-timeout=20000", "--initial-election-tick-advance=false"]);
            }
            command.args(["--initial-cluster", &named.join(",")]);
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            let process = command
                .spawn()
                .map_err(|e| format!("cannot start etcd (Debian package etcd-server): {e}"))?;
            etcd.processes.push(process);
        }
        eventually("etcd serves", async || {
            let connection = etcd.connect(Reads::Primary).await.ok()?;
            connection.head("none").await.ok()
        })
        .await;
        Ok(etcd)
    }

    pub(crate) async fn connect(&self, reads: Reads) -> Result<Connection, Failure> {
        let endpoints = &self.endpoints;
        let endpoint = if reads == Reads::Primary { endpoints.first() } else { endpoints.last() };
        let client = Client::connect(endpoint.as_slice(), None).await.map_err(failed)?;
        Ok(Connection { client: client.kv_client(), is_serializable: reads == Reads::Eventual })
    }
}

fn url(proxy: &DelayProxy) -> String {
    format!("http://{}", proxy.address())
}

/// A proxy for each peer URL, which together delay all traffic to and from the last member.
fn delay_last(peers: &[String], round_trip: Duration) -> std::io::Result<Vec<DelayProxy>> {
    let mut peers = peers.iter().map(|peer| peer.trim_start_matches("http://"));
    let Some(last) = peers.next_back().filter(|_| !round_trip.is_zero()) else { return Ok(Vec::new()) };
    let last = DelayProxy::start(last, round_trip)?;
    // Members dial each other, and send their advertised URL in the header `X-PeerURLs`.
    let marker = url(&last);
    peers.map(|peer| DelayProxy::selective(peer, round_trip, &marker)).chain([Ok(last)]).collect()
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

fn failed(error: etcd_client::Error) -> Failure {
    format!("etcd: {error}")
}

#[derive(Clone)]
pub struct Connection {
    client: KvClient,
    is_serializable: bool,
}

fn key(shard: &str, number: u64) -> String {
    format!("{shard}/{number:020}")
}

impl Connection {
    pub(crate) async fn compare_and_set(
        &self,
        shard: &str,
        expected: Option<u64>,
        data: &Bytes,
    ) -> Result<bool, Failure> {
        let next = key(shard, expected.map_or(0, |head| head + 1));
        let mut when = vec![Compare::create_revision(next.clone(), CompareOp::Equal, 0)];
        if let Some(head) = expected {
            when.push(Compare::create_revision(key(shard, head), CompareOp::Greater, 0));
        }
        let put = TxnOp::put(next, data.to_vec(), Some(PutOptions::new()));
        let done = self.client.clone().txn(Txn::new().when(when).and_then([put])).await;
        Ok(done.map_err(failed)?.succeeded())
    }

    pub(crate) async fn head(&self, shard: &str) -> Result<Option<u64>, Failure> {
        let options =
            self.options().with_prefix().with_sort(SortTarget::Key, SortOrder::Descend).with_limit(1);
        let found = self.client.clone().get(format!("{shard}/"), Some(options)).await.map_err(failed)?;
        let Some(entry) = found.kvs().first() else { return Ok(None) };
        let number = entry.key_str().ok().and_then(|key| key.rsplit_once('/')?.1.parse().ok());
        number.map(Some).ok_or_else(|| "etcd: the last key does not end in a seqno".into())
    }

    pub(crate) async fn scan(&self, shard: &str, from: u64, limit: u32) -> Result<usize, Failure> {
        let options = self.options().with_range(format!("{shard}0")).with_limit(limit.into());
        Ok(self.client.clone().get(key(shard, from), Some(options)).await.map_err(failed)?.kvs().len())
    }

    pub(crate) async fn truncate(&self, shard: &str, cut: u64) -> Result<(), Failure> {
        let options = etcd_client::DeleteOptions::new().with_range(key(shard, cut));
        self.client.clone().delete(key(shard, 0), Some(options)).await.map(drop).map_err(failed)
    }

    fn options(&self) -> GetOptions {
        if self.is_serializable { GetOptions::new().with_serializable() } else { GetOptions::new() }
    }
}
