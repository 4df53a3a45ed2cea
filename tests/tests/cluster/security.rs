//! Authentication, authorization and TLS.

mod embedded;
mod expiry;
mod forwarding;
mod history_files;
mod http_api;
mod listing;
mod page;
mod prefixes;
mod revocation;
mod rotation;
mod slow_path;
mod streams;
mod tls;
mod user_command;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::{fs, io};

use bytes::{BufMut, Bytes};
use futures_util::future::join_all;
use headwater_client::{Cas, ClientError, Connection};
use headwater_protocol::frame::{CLIENT, FLAGS_AT, LOGIN, REPLICATION, opening};
use headwater_protocol::{Consistency, Error, Seqno, ShardName};
use headwater_security::Identity;
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, find_program, free_port};
use headwater_tests::kit::{NodeExt, Relay, append_numbered, assert_head, cli, connect_sql, shard};
use headwater_tests::promotion::hand_over;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::fixtures::read_leases::until_lease_read;

/// The secret, users and certificates of a cluster.
struct Files(TempDir);

impl Files {
    fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        fs::write(files.path("secret"), "a secret of the nodes alone\n").unwrap();
        fs::write(files.path("users.toml"), "").unwrap();
        files.certify(|_| ());
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Creates a new CA, and a certificate that it signs for nodes on this host.
    fn certify(&self, adjust: fn(&mut CertificateParams)) {
        let mut params = CertificateParams::new([]).unwrap();
        // OpenSSL treats a certificate whose subject equals its issuer as self-signed.
        params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        adjust(&mut params);
        let certificate = params.signed_by(&key, &authority).unwrap();
        // Replace each file atomically, as a renewal tool would, so that a node never reads a partial one.
        for (name, pem) in
            [("ca", authority.pem()), ("key", key.serialize_pem()), ("cert", certificate.pem())]
        {
            fs::write(self.path("draft"), pem).unwrap();
            fs::rename(self.path("draft"), self.path(name)).unwrap();
        }
    }

    /// Appends the output of `headwater user` to the users file, as an operator would. Returns the user's
    /// secret.
    fn add_user(&self, name: &str, role: &str, shards: &str) -> String {
        let made = cli(&["--json", "user", name, "--role", role, "--shards", shards]).run_blocking();
        let made = made.json();
        let list = fs::read_to_string(self.path("users.toml")).unwrap();
        fs::write(self.path("users.toml"), list + made["entry"].as_str().unwrap()).unwrap();
        made["secret"].as_str().unwrap().into()
    }

    fn trusting(&self) -> Identity {
        Identity::default().trusting(&self.path("ca")).unwrap()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Runs `headwater user --file` and returns its output.
    fn user(&self, args: &[&str]) -> String {
        let command = cli("user --file").arg(self.path("users.toml")).args(args);
        command.run_blocking().expect_code(0).stdout.trim().into()
    }

    fn flags(&self) -> [(&'static str, String); 5] {
        [
            ("secret-file", "secret"),
            ("users", "users.toml"),
            ("tls-cert", "cert"),
            ("tls-key", "key"),
            ("tls-ca", "ca"),
        ]
        .map(|(flag, name)| (flag, self.path(name).display().to_string()))
    }

    /// Every node has the same files, as any may become the RW.
    async fn cluster(&self, transports: &[&str]) -> Cluster {
        let flags = self.flags();
        Cluster::start_of_equals(&flags.each_ref().map(|(flag, path)| (*flag, &**path)), transports).await
    }

    /// An RW with all three endpoints, not started yet.
    fn rw(&self) -> Node {
        let mut node = Node::rw(self.0.path(), "rw");
        node.set("pg-listen", "127.0.0.1:0").set("http-listen", "127.0.0.1:0");
        for (flag, path) in self.flags() {
            node.set(flag, path);
        }
        node
    }
}

async fn sql(node: &Node, user: &str, secret: &str) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
    let url = format!("postgresql://{}", node.pg_address().await);
    let mut config: tokio_postgres::Config = url.parse().unwrap();
    connect_sql(config.user(user).password(secret)).await
}

async fn open(node: &Node, identity: Identity) -> Result<Connection, ClientError> {
    Connection::open_as(&identity, node.address(), PATIENCE).await
}

fn denied<T: std::fmt::Debug>(answer: Result<T, ClientError>) -> bool {
    matches!(&answer, Err(ClientError::Refused(Error::Denied(_)))) || panic!("not denied: {answer:?}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_works_with_authentication_and_tls() {
    let files = Files::new();
    let mut cluster = files.cluster(&["shm", "tcp"]).await;
    let client = cluster.client().await;
    // Enough data in total to exceed every buffer on the path.
    let data = Bytes::from(vec![7; 12 << 10]);
    for i in 0..200_u64 {
        let expected = i.checked_sub(1).map(|head| Seqno::new(head).unwrap());
        let written = client.compare_and_set(&shard("s"), expected, data.clone()).await.unwrap();
        assert!(matches!(written, Cas::Committed(..)), "{written:?}");
    }
    for ro in &cluster.ros {
        let reader = ro.connect().await;
        let scan = reader.scan(&shard("s"), Seqno::ZERO, 1000, Consistency::Strong, PATIENCE).await.unwrap();
        assert!(scan.entries.len() == 200 && scan.entries.iter().all(|entry| entry.data == data));
        let mut watch = open(ro, ro.identity()).await.unwrap().watch(&shard("s"), Seqno::ZERO).await.unwrap();
        assert_eq!(watch.next().await.unwrap().unwrap().data, data);
    }
    // A switchover needs authenticated control commands, and the previous RW must authenticate to the new
    // one.
    assert_eq!(cluster.settled(hand_over(&client, "ro1").await.epoch).await, 2);
    let written = cluster.client().await.compare_and_set(&shard("s"), Seqno::new(199).ok(), data).await;
    assert!(matches!(written, Ok(Cas::Committed(..))), "{written:?}");
    // A restarted RO authenticates to the new RW too.
    cluster.ros[0].restart().await;
    cluster.ros[0].attached().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_lease_works_over_tls() {
    let files = Files::new();
    let mut cluster = files.cluster(&["tcp"]).await;
    let holder = &mut cluster.ros[0];
    holder.kill();
    holder.set("read-lease", "on").start().await;
    until_lease_read(holder).await;
    for seqno in 0..5 {
        append_numbered(&cluster.rw, "s", seqno).await;
        assert_head(holder, "s", seqno).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_valid_secret_is_rejected() {
    let files = Files::new();
    let ann = files.add_user("ann", "writer", "a/");
    let cluster = files.cluster(&["shm"]).await;
    for node in cluster.nodes() {
        let (trusting, address) = (files.trusting(), node.address());
        for (identity, expected) in [
            (Identity::default(), "requires authentication"),
            (trusting.clone(), "requires authentication"),
            (trusting.clone().user("ann", "wrong"), "authentication failed"),
            (trusting.clone().user("bob", &ann), "authentication failed"),
            (trusting.clone().user("node", &ann), "authentication failed"),
        ] {
            let error = open(node, identity).await.err().unwrap();
            let is_that = matches!(&error, ClientError::NotAdmitted { why, .. } if why.contains(expected));
            assert!(is_that, "{error}");
        }
        // A client rejects a node whose certificate is signed by a CA that it does not trust.
        assert_untrusted_ca_is_rejected(node).await;
        // On a raw socket, an unauthenticated client receives only the preamble, whatever it sends.
        for protocol in [CLIENT, REPLICATION] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(&[&opening(protocol)[..], &[0; 64]].concat()).await.unwrap();
            let mut heard = Vec::new();
            let _ = stream.read_to_end(&mut heard).await;
            assert_eq!(heard.len(), headwater_protocol::frame::OPENING_BYTES);
        }
    }
    // An RO without the cluster secret cannot attach, so it gets neither the log nor a memory region.
    let others = Files::new();
    fs::write(others.path("secret"), "a secret of some other cluster's nodes").unwrap();
    for (name, secret, expected) in [
        ("nobody", None, "requires authentication"),
        ("other", Some("secret"), "authentication failed: wrong cluster secret"),
    ] {
        let mut ro = Node::ro(cluster.dir.path(), name, cluster.rw.address(), "auto");
        if let Some(secret) = secret {
            ro.set("secret-file", others.path(secret).display());
        }
        ro.start().await;
        ro.logged(expected).await;
        assert!(!ro.status().await.upstream.unwrap().connected);
    }
}

/// Clients interpret a normal close after the challenge as a wrong secret, and a reset as a transient error.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_during_authentication_resets_the_connection() {
    let files = Files::new();
    let mut node = files.rw();
    node.start().await;
    let mut stream = TcpStream::connect(node.address()).await.unwrap();
    let (mut preamble, first) = (opening(CLIENT), b"node\0n,,n=,r=nonce");
    preamble[FLAGS_AT] = LOGIN;
    stream.write_all(&[&preamble[..], &[first.len() as u8, 0], first].concat()).await.unwrap();
    stream.read_exact(&mut preamble).await.unwrap();
    stream.read_u16_le().await.expect("the challenge arrives");
    node.terminate();
    let closed = stream.read_to_end(&mut Vec::new()).await;
    assert_eq!(closed.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

async fn assert_untrusted_ca_is_rejected(node: &Node) {
    let others = Files::new();
    let identity = others.trusting().user("ann", "whatever");
    let error = open(node, identity).await.err().unwrap();
    assert!(
        matches!(&error, ClientError::NotAdmitted { why, .. } if why.contains("not signed by a trusted CA")),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_follow_the_users_file_and_its_changes() {
    let files = Files::new();
    let ann = files.add_user("ann", "writer", "a/");
    let cluster = files.cluster(&[]).await;
    let as_ann = || files.trusting().user("ann", &ann);
    let connection = open(&cluster.rw, as_ann()).await.unwrap();
    let write = |name, connection: Connection| async move {
        connection.compare_and_set(&shard(name), None, Bytes::from("x"), PATIENCE).await
    };
    assert!(matches!(write("a/1", connection.clone()).await, Ok(Cas::Committed(..))));
    denied(write("b/1", connection.clone()).await);
    denied(connection.head(&shard("b/1"), Consistency::Strong, PATIENCE).await);
    denied(connection.shards("b/", "", 10, Consistency::Strong, PATIENCE).await);
    let listed = connection.shards("a/", "", 10, Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(listed.names, [shard("a/1")]);
    let order = headwater_protocol::order::Order::Forget { node: "x".into(), force: false };
    denied(connection.order(&order, PATIENCE).await);

    // A user that is added while the node runs can authenticate, with the client library and with the CLI.
    let bob = files.add_user("bob", "reader", "");
    let as_bob = || async { open(&cluster.rw, files.trusting().user("bob", &bob)).await.ok() };
    let connection = eventually("bob is let in", as_bob).await;
    denied(write("a/2", connection.clone()).await);
    assert!(connection.head(&shard("a/1"), Consistency::Strong, PATIENCE).await.unwrap().entry.is_some());
    let (ca, address) = (files.path("ca"), cluster.rw.address());
    let head = |secret: &str| {
        let command = cli("head a/1 --user bob --tls-ca").arg(&ca).nodes(address);
        command.variables(&[("HEADWATER_SECRET", secret)]).run_blocking()
    };
    head(&bob).expect_code(0);
    let refused = head("wrong");
    assert!(refused.stderr.contains("authentication failed for user bob"), "{refused:?}");
    assert!(!cluster.rw.log().contains(&bob) && !cluster.rw.log().contains("SCRAM"), "secrets are in no log");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_renewed_while_the_node_runs() {
    let files = Files::new();
    let cluster = files.cluster(&[]).await;
    let before = files.trusting().node(&files.path("secret")).unwrap();
    let connection = open(&cluster.rw, before.clone()).await.unwrap();
    files.certify(|_| ());
    let after = files.trusting().node(&files.path("secret")).unwrap();
    let renewed = || async { open(&cluster.rw, after.clone()).await.ok() };
    eventually("the new certificate is shown", renewed).await;
    assert!(open(&cluster.rw, before).await.is_err());
    connection.status(PATIENCE).await.expect("who is in stays in");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_a_public_address_does_not_start_without_authentication() {
    let files = Files::new();
    let mut rw = Node::rw(files.0.path(), "rw");
    rw.set("listen", "0.0.0.0:0").spawn();
    assert!(!rw.exited().await.success());
    assert!(rw.log().contains("secret_file") && rw.log().contains("anonymous"), "{}", rw.log());
    // The same applies to its other listeners.
    rw.set("listen", "127.0.0.1:0").set("http-listen", "0.0.0.0:0").spawn();
    assert!(!rw.exited().await.success());
    rw.set("users", files.path("users.toml").display()).set("http-listen", "off").spawn();
    assert!(!rw.exited().await.success());
    assert!(rw.log().contains("secret_file"), "{}", rw.log());
}

/// Starts a relay to `upstream` that records all traffic. Also returns the recording.
async fn tapped(upstream: &str) -> (Relay, Arc<Mutex<Vec<u8>>>) {
    async fn carry(
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
        heard: Arc<Mutex<Vec<u8>>>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        while let read @ 1.. = from.read(&mut buffer).await? {
            heard.lock().unwrap().extend(&buffer[..read]);
            to.write_all(&buffer[..read]).await?;
        }
        Ok(())
    }
    let heard = Arc::<Mutex<Vec<u8>>>::default();
    let recording = heard.clone();
    let relay = Relay::start(upstream, move |client, node| {
        let (from_client, to_client) = client.into_split();
        let (from_node, to_node) = node.into_split();
        let requests = carry(from_client, to_node, recording.clone());
        let responses = carry(from_node, to_client, recording.clone());
        async { tokio::join!(requests, responses).0 }
    });
    (relay.await, heard)
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_hides_traffic_from_an_eavesdropper() {
    const SAID: &[u8] = b"what nobody else should hear";
    let files = Files::new();
    for (is_secured, cluster) in [(true, files.cluster(&[]).await), (false, Cluster::start(&[], &[]).await)] {
        let mut cluster = cluster;
        let (tap, heard) = tapped(cluster.rw.address()).await;
        let mut ro = Node::ro(cluster.dir.path(), "tapped", tap.address(), "tcp");
        if is_secured {
            ro.set("secret-file", files.path("secret").display()).set("tls-ca", files.path("ca").display());
            ro.set("tls-cert", files.path("cert").display()).set("tls-key", files.path("key").display());
        }
        ro.record_in(cluster.history()).start().await;
        ro.attached().await;
        let client = cluster.client().await;
        client.compare_and_set(&shard("s"), None, Bytes::from_static(SAID)).await.unwrap();
        let read = ro.connect().await.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
        assert_eq!(read.entry.unwrap().data, SAID, "it has come by that way");
        let is_heard = heard.lock().unwrap().windows(SAID.len()).any(|window| window == SAID);
        assert_eq!(is_heard, !is_secured);
        cluster.ros.push(ro);
    }
}

/// Sends `request`, and returns everything received until the node closes the connection.
async fn hears(address: &str, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut heard = Vec::new();
    // The node resets the connection if it closes it with unread data.
    let _ = stream.read_to_end(&mut heard).await;
    heard.escape_ascii().to_string()
}

/// A PostgreSQL startup message: the length, `code` and `rest`.
fn startup(code: u32, rest: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    message.put_u32(8 + rest.len() as u32);
    message.put_u32(code);
    message.put_slice(rest);
    message
}

/// To print each port's responses, run
/// `cargo test -p headwater-tests --test cluster each_port_reveals -- --nocapture`.
#[tokio::test(flavor = "multi_thread")]
async fn each_port_reveals_only_the_minimum_before_authentication() {
    let files = Files::new();
    let mut cluster = files.cluster(&[]).await;
    cluster.rw.shut_down().await;
    let doors =
        ["pg-listen", "http-listen"].map(|listen_flag| (listen_flag, format!("127.0.0.1:{}", free_port())));
    for (listen_flag, address) in &doors {
        cluster.rw.set(listen_flag, address);
    }
    cluster.rw.start().await;
    let [(_, pg), (_, http)] = &doors;
    let native = cluster.rw.address();
    let get =
        |path: &str| format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").into_bytes();
    let session = startup(3 << 16, b"user\0ann\0\0");
    let status = [&opening(CLIENT)[..], &[13, 0, 0, 0, 9, 1, 0, 0, 0]].concat();
    for (port, address, request, expected) in [
        ("native", native, opening(CLIENT).to_vec(), &["HDWTRCLI"][..]),
        ("native", native, status, &["HDWTRCLI"]),
        ("native", native, opening(REPLICATION).to_vec(), &["HDWTRREP"]),
        ("native", native, b"GET / HTTP/1.1\r\n\r\n".to_vec(), &[]),
        // A query before authentication.
        ("PostgreSQL", pg, [&session[..], b"Q\0\0\0\rSELECT 1\0"].concat(), &["SCRAM-SHA-256"]),
        ("PostgreSQL", pg, startup(80_877_102, &[0; 8]), &[]),
        ("HTTP", http, get("/livez"), &["200 OK", "alive"]),
        ("HTTP", http, get("/readyz"), &["200 OK", "ready"]),
        ("HTTP", http, get("/metrics"), &["401 Unauthorized", "authentication required"]),
        ("HTTP", http, get("/../etc/passwd"), &["404 Not Found"]),
    ] {
        let heard = hears(address, &request).await;
        println!("{port:<11} says {:<60.60} hears {heard}", request.escape_ascii().to_string());
        assert!(expected.iter().all(|expected| heard.contains(expected)), "{port}: {heard}");
        let (bytes_max, is_page) = (64, port == "HTTP");
        assert!(is_page || heard.len() <= 2 * bytes_max, "{port}: {heard}");
        for told in ["headwater_shards", "\\x01users", "ROW", "127.0.0.1", "orders"] {
            assert!(!heard.contains(told), "{port}: {heard}");
        }
    }
}

/// The handshake times out if the client sends nothing, or stalls within the TLS handshake or the preamble.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_does_not_authenticate_is_closed() {
    let files = Files::new();
    let cluster = files.cluster(&[]).await;
    let request = [&b""[..], &[22, 3, 1], &opening(CLIENT)[..3]];
    let ended = request.map(async |request| {
        let mut stream = TcpStream::connect(cluster.rw.address()).await.unwrap();
        stream.write_all(request).await.unwrap();
        tokio::time::timeout(PATIENCE, stream.read_to_end(&mut Vec::new())).await
    });
    for ended in join_all(ended).await {
        ended.expect("the node ends it").unwrap();
    }
}

#[test]
fn user_names_are_distinct_from_node_names() {
    for name in ["node", "", "a:b"] {
        assert_eq!(cli(&["user", name, "--role", "admin"]).run_blocking().code, 2, "{name:?}");
    }
    assert!(Path::new(&find_program("headwater").unwrap()).is_file());
}
