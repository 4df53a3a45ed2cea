//! The control plane works while every session thread is blocked, and sessions work while the listener thread is.
//!
//! The nodes run in this process, so that the test can reach their runtimes. It needs `etcd` in PATH.

#![allow(clippy::unwrap_used, reason = "the helpers belong to tests too")]

use std::ffi::OsString;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, panic, thread};

use headwater_client::{Cas, Client, Connection, Options, Promotion};
use headwater_harness::cluster::{PATIENCE, eventually};
use headwater_harness::etcd::{EtcdProcess, FAST_TIMING, member_flags};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Consistency, ShardName};
use headwater_security::Identity;
use headwater_server::{Program, run_with};
use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing_subscriber::filter::{LevelFilter, dynamic_filter_fn};
use tracing_subscriber::layer::Identity as NoLayer;
use tracing_subscriber::prelude::*;

const TTL: Duration = Duration::from_secs(4);

/// The name and runtime of the thread that started the latest read.
static LAST_READER: Mutex<Option<(String, Handle)>> = Mutex::new(None);

fn trace_reads() {
    let reads = dynamic_filter_fn(|span, _| {
        if span.is_span() && span.name() == "read" {
            *LAST_READER.lock() = Some((thread::current().name().unwrap().into(), Handle::current()));
        }
        false
    });
    let log = tracing_subscriber::fmt::layer().with_test_writer().with_filter(LevelFilter::INFO);
    tracing_subscriber::registry().with(NoLayer::new().with_filter(reads)).with(log).init();
}

/// Blocks every thread of the runtime that served the latest read, until the result is dropped.
async fn block_last_reader(expected_name: &str) -> Vec<mpsc::Sender<()>> {
    let (name, runtime) = LAST_READER.lock().take().unwrap();
    assert_eq!(name, expected_name);
    let mut releases = Vec::new();
    for _ in 0..runtime.metrics().num_workers() {
        let ((release, released), (blocks, blocked)) = (mpsc::channel(), oneshot::channel());
        runtime.spawn(async move {
            blocks.send(()).unwrap();
            released.recv().unwrap_err();
        });
        blocked.await.unwrap();
        releases.push(release);
    }
    releases
}

fn shard() -> ShardName {
    ShardName::new("s").unwrap()
}

struct Node {
    address: String,
    identity: Identity,
    thread: thread::JoinHandle<Result<(), String>>,
}

impl Node {
    async fn start(program: Program, dir: &Path, name: &str, flags: &[&str]) -> Node {
        let ready = dir.join(format!("{name}.ready"));
        let ttl = format!("{}s", TTL.as_secs());
        let fixed = ["node", "--name", name, "--listen", "127.0.0.1:0", "--etcd-ttl", &ttl, "--http-api=on"];
        let mut args = Vec::from_iter(fixed.iter().chain(flags).map(OsString::from));
        args.extend([OsString::from("--ready-file"), ready.clone().into()]);
        for (flag, file) in [
            ("--data-dir", name),
            ("--tls-cert", "cert"),
            ("--tls-ca", "cert"),
            ("--tls-key", "key"),
            ("--secret-file", "secret"),
        ] {
            args.extend([OsString::from(flag), dir.join(file).into()]);
        }
        let thread = thread::spawn(move || run_with(program, args).inspect_err(|error| eprintln!("{error}")));
        let address = eventually("the node serves", async || fs::read_to_string(&ready).ok()).await;
        // The node's hook would exit before a failed test has ended etcd.
        drop(panic::take_hook());
        let identity = Identity::default().node(&dir.join("secret")).unwrap();
        Node {
            address: address.trim().into(),
            identity: identity.trusting(&dir.join("cert")).unwrap(),
            thread,
        }
    }

    async fn connect(&self) -> Connection {
        Connection::open_as(&self.identity, &self.address, PATIENCE).await.unwrap()
    }

    /// Its status, on a new connection.
    async fn status(&self) -> NodeStatus {
        self.connect().await.status(PATIENCE).await.unwrap()
    }

    async fn http_get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.status().await.doors.http.unwrap()).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nAuthorization: Bearer node:{SECRET}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        timeout(PATIENCE, stream.read_to_string(&mut response)).await.unwrap().unwrap();
        response
    }

    async fn block_sessions(&self) -> Vec<mpsc::Sender<()>> {
        self.connect().await.head(&shard(), Consistency::Eventual, PATIENCE).await.unwrap();
        // A role ends only after its sessions.
        eventually("that session has ended", async || (self.status().await.connections == 1).then_some(()))
            .await;
        block_last_reader("sessions").await
    }
}

const SECRET: &str = "0123456789abcdef";

#[tokio::test]
async fn the_control_plane_and_the_sessions_do_not_wait_for_each_other() {
    trace_reads();
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let tls = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    for (file, text) in
        [("cert", tls.cert.pem()), ("key", tls.signing_key.serialize_pem()), ("secret", SECRET.into())]
    {
        fs::write(dir.join(file), text).unwrap();
    }
    let (endpoint, mut flags) = member_flags(1).remove(0);
    flags.extend(FAST_TIMING.map(String::from));
    let mut etcd = EtcdProcess::new(dir, endpoint.clone(), flags);
    etcd.start().await.unwrap();

    // Without an RO that confirms it, the RW is ready only while it renews its etcd leader lease.
    // The mode is fixed, because a change would have to wait for the blocked sessions.
    let first = Node::start(Program::Rw, dir, "first", &["--etcd", &endpoint, "--commit", "local"]).await;
    let first_sessions = first.block_sessions().await;
    sleep(TTL).await;
    for (path, expected) in
        [("/livez", "\nalive"), ("/readyz", "\nready"), ("/metrics", "\nheadwater_serving 1")]
    {
        let response = first.http_get(path).await;
        assert!(response.contains(expected), "{path}: {response}");
    }

    // An RO attaches. Over tcp, its strong reads need a session thread, so its probe reports that they are blocked.
    let second = Node::start(
        Program::Ro,
        dir,
        "second",
        &["--etcd", &endpoint, "--rw", &first.address, "--transport", "tcp"],
    )
    .await;
    eventually("the RO is ready", async || {
        second.http_get("/readyz").await.contains("\nready").then_some(())
    })
    .await;
    let second_sessions = second.block_sessions().await;
    assert!(second.http_get("/readyz").await.contains("the session threads do not respond"));

    // A switchover needs a step-down, a promise, the leader key and another attach.
    let options = Options {
        nodes: vec![first.address.clone()],
        identity: first.identity.clone(),
        ..Options::default()
    };
    let switchover = Promotion { to: Some("second".into()), in_order: true, ..Promotion::default() };
    assert!(Client::of(options).promote(&switchover).await.unwrap().whole);
    assert_eq!(second.status().await.role, Role::Rw);
    eventually("the previous RW follows", async || (second.status().await.replicas.len() == 1).then_some(()))
        .await;
    drop((first_sessions, second_sessions));

    // From its first read on, a connection no longer depends on the listener thread, with or without TLS.
    let plaintext = Identity::default().node(&dir.join("secret")).unwrap();
    let plaintext = Connection::open_as(&plaintext, &second.address, PATIENCE).await.unwrap();
    let connections = [plaintext, second.connect().await];
    for connection in &connections {
        let (status, head) = tokio::join!(connection.status(PATIENCE), async {
            connection.head(&shard(), Consistency::Strong, PATIENCE).await
        });
        assert_eq!((status.unwrap().role, head.unwrap().entry), (Role::Rw, None));
    }
    let mut http =
        BufReader::new(TcpStream::connect(second.status().await.doors.http.unwrap()).await.unwrap()).lines();
    let mut list_over_http = async || {
        let request = format!("GET /v1/shards HTTP/1.1\r\nAuthorization: Bearer node:{SECRET}\r\n\r\n");
        http.get_mut().write_all(request.as_bytes()).await.unwrap();
        while !timeout(PATIENCE, http.next_line()).await.unwrap().unwrap().unwrap().contains("\"shards\"") {}
        assert_eq!(LAST_READER.lock().take().unwrap().0, "sessions");
    };
    list_over_http().await;
    second.http_get("/readyz").await;
    let listener = block_last_reader("listener").await;
    list_over_http().await;
    let mut head = None;
    for connection in connections {
        let written = connection.compare_and_set(&shard(), head, "data".into(), PATIENCE).await.unwrap();
        let Cas::Committed(seqno, _) = written else { panic!("{written:?}") };
        head = Some(seqno);
    }
    drop(listener);

    kill_process(getpid(), Signal::TERM).unwrap();
    for node in [first, second] {
        node.thread.join().unwrap().unwrap();
    }
}
