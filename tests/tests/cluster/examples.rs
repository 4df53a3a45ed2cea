//! Runs the programs in `client/examples`.

use std::process::Command;
use std::{fs, io};

use headwater_client::{Client, Consistency, Promotion, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, program};
use headwater_tests::kit::flags::API;
use headwater_tests::kit::{NodeExt, Process, Relay, shard};
use headwater_tests::manual::Manual;
use headwater_tests::nodejs;
use headwater_tests::promotion::{hand_over, promote};
use rustix::process::Signal;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A running example. It is killed when dropped.
struct Example {
    process: Process,
    stdout: NamedTempFile,
}

impl Example {
    fn start(command: &mut Command) -> Example {
        let stdout = NamedTempFile::new().unwrap();
        Example { process: Process::spawn_with_stdout(command, stdout.reopen().unwrap()), stdout }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.stdout).unwrap()
    }

    async fn printed(&self, line: &str) {
        eventually(line, async || self.output().lines().any(|other| other == line).then_some(())).await;
    }

    /// Returns its output.
    async fn exits_with(mut self, code: i32) -> String {
        eventually("the example exits", async || self.process.has_exited().then_some(())).await;
        assert_eq!(self.process.exit_code(), code);
        self.output().trim().into()
    }

    fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }
}

fn config_store(nodes: &[&str], command: &str) -> Example {
    config_store_of(&Manual::Current, nodes, command)
}

fn config_store_of(manual: &Manual, nodes: &[&str], command: &str) -> Example {
    let script = manual.path("client/examples/config-store.mjs");
    let urls = format!("http://{}", nodes.join(",http://"));
    Example::start(Command::new("node").arg(script).arg(urls).args(command.split(' ')))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_of_the_released_config_store_works_through_an_ro() {
    if nodejs::is_missing() {
        return;
    }
    let released = Manual::released();
    let cluster = Cluster::start_of_equals(&API, &["tcp"]).await;
    let ro = cluster.ros[0].http_address().await;
    let start = |command| config_store_of(&released, &[&ro], command);
    let watch = start("watch");
    for (command, result) in
        [("set n 1", "n = 1"), ("add n 2", "n = 3"), ("delete n", "n is unset"), ("set n 0", "n = 0")]
    {
        assert_eq!(start(command).exits_with(0).await, result);
        assert_eq!(start("get n").exits_with(0).await, result);
        watch.printed(result).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_config_store_continues_through_a_switchover_and_a_crash() {
    if nodejs::is_missing() {
        return;
    }
    let mut cluster =
        Cluster::start_of_equals(&[API[0], API[1], ("commit", "flushed 1")], &["tcp", "tcp"]).await;
    let client = cluster.client().await;
    let addresses = futures_util::future::join_all(cluster.nodes().map(Node::http_address)).await;
    let nodes = Vec::from_iter(addresses.iter().map(String::as_str));
    let (watch, mut changes) = (config_store(&nodes, "watch"), Vec::new());
    for (command, result) in [("set n \"é\"", "n = \"é\""), ("delete n", "n is unset"), ("set n 0", "n = 0")]
    {
        assert_eq!(config_store(&nodes, command).exits_with(0).await, result);
        assert_eq!(config_store(&nodes[2..], "get n").exits_with(0).await, result);
        watch.printed(result).await;
        changes.push(result.to_owned());
    }

    let add = || [0, 0, 1, 2].map(|first| config_store(&nodes[first..], "add n 1"));
    let during_switchover = add();
    watch.printed("n = 1").await;
    cluster.settled(hand_over(&client, "ro0").await.epoch).await;
    let watch_on_victim = config_store(&nodes[1..], "watch");
    watch_on_victim.printed("n = 4").await;
    cluster.ros[0].kill();
    let during_failover = add();
    promote(&client, &Promotion::default()).await;

    for writer in during_switchover.into_iter().chain(during_failover) {
        changes.push(writer.exits_with(0).await);
    }
    changes[3..].sort();
    assert_eq!(config_store(&nodes, "get n").exits_with(0).await, "n = 8");
    watch.printed("n = 8").await;
    assert_eq!(Vec::from_iter(watch.output().lines()), changes);
    watch_on_victim.printed("n = 8").await;
    // It started after the first value was deleted.
    assert_eq!(Vec::from_iter(watch_on_victim.output().lines()), changes[1..]);
}

/// Relays a connection until either side sends `text`. Withholds that, and passes the client's socket to `held`.
async fn relay_until(
    mut client: TcpStream,
    mut node: TcpStream,
    text: &str,
    held: mpsc::UnboundedSender<TcpStream>,
) -> io::Result<()> {
    loop {
        let mut request = Vec::with_capacity(4096);
        let mut response = Vec::with_capacity(4096);
        let (bytes, to) = tokio::select! {
            _ = client.read_buf(&mut request) => (request, &mut node),
            _ = node.read_buf(&mut response) => (response, &mut client),
        };
        if String::from_utf8_lossy(&bytes).contains(text) {
            return held.send(client).map_err(io::Error::other);
        }
        if bytes.is_empty() {
            return Ok(());
        }
        to.write_all(&bytes).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_config_store_settles_unknown_outcomes() {
    if nodejs::is_missing() {
        return;
    }
    let cluster = Cluster::start(&API, &[]).await;
    let node = cluster.rw.http_address().await;
    let (request, response) = ("\"operations\"", "\"effects\"");
    for (command, lost, meanwhile, code, result) in [
        ("add n 1", response, "add n 10", 0, "n = 11"),
        ("add n 1", request, "add n 10", 0, "n = 22"),
        ("delete n", response, "set n 5", 0, "n = 5"),
        ("delete n", request, "set n 6", 0, "n is unset"),
        ("set n 7", response, "delete n", 4, "n is unset"),
    ] {
        let (sender, mut held) = mpsc::unbounded_channel();
        let relay =
            Relay::start(&node, move |client, node| relay_until(client, node, lost, sender.clone())).await;
        let writer = config_store(&[relay.address(), &node], command);
        let connection =
            timeout(PATIENCE, held.recv()).await.unwrap_or_else(|_| panic!("`{command}` sent no commit"));
        config_store(&[&node], meanwhile).exits_with(0).await;
        drop(connection);
        writer.exits_with(code).await;
        assert_eq!(config_store(&[&node], "get n").exits_with(0).await, result, "`{command}` lost {lost}");
    }
}

/// The candidate and the token of each write that a leader made.
async fn leaders_writes(client: &Client) -> Vec<(usize, u64)> {
    let output = shard("job/output");
    let scan = client.scan(&output, Seqno::ZERO, 100_000, Consistency::Strong).await.unwrap();
    let fields =
        scan.entries.iter().map(|entry| str::from_utf8(&entry.data).unwrap().split_once(' ').unwrap());
    fields.map(|(candidate, token)| (candidate.parse().unwrap(), token.parse().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_leader_is_replaced_and_its_write_is_rejected() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.client().await;
    let candidates = ["0", "1", "2"].map(|name| {
        Example::start(Command::new(program("examples/leader_election")).args([cluster.rw.address(), name]))
    });
    let leader_except = async |excluded: &[usize]| {
        let newest =
            async || leaders_writes(&client).await.pop().filter(|(leader, _)| !excluded.contains(leader));
        eventually("a new leader writes", newest).await
    };

    let (first, token) = leader_except(&[]).await;
    candidates[first].signal(Signal::STOP);
    leader_except(&[first]).await;
    candidates[first].signal(Signal::CONT);
    candidates[first].printed(&format!("write rejected with token {token}")).await;

    // The stale leader is a candidate again.
    let others = [(first + 1) % 3, (first + 2) % 3];
    for other in others {
        candidates[other].signal(Signal::KILL);
    }
    leader_except(&others).await;

    let mut terms = leaders_writes(&client).await;
    terms.dedup();
    assert!(terms.is_sorted_by(|earlier, later| earlier.1 < later.1), "a stale or shared token: {terms:?}");
}
