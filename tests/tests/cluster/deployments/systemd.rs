//! What systemd requires of a node and of its units. These tests do not run systemd; `scripts/test-deploy` does.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

use headwater_tests::cluster::{Node, eventually, free_port};
use headwater_tests::kit::http_get;
use rustix::process::{Pid, Signal, kill_process};
use tokio_postgres::NoTls;

use super::shipped::UNITS;

const READY: &str = "READY=1\n";

#[test]
fn the_units_have_no_start_limit() {
    for unit in UNITS {
        // systemd ignores the setting in any other section.
        let (unit_section, _) = unit.split_once("[Service]").unwrap();
        assert!(unit_section.lines().any(|line| line == "StartLimitIntervalSec=0"));
    }
}

#[test]
fn the_units_need_no_path_for_an_archive() {
    for unit in UNITS {
        assert!(unit.lines().any(|line| line == "ProtectSystem=full"));
        assert!(!unit.lines().any(|line| line.starts_with("ReadWritePaths=")));
    }
}

#[tokio::test]
async fn readiness_reaches_a_path_and_an_abstract_socket() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify").display().to_string();
    for (name, variable, address) in [
        ("path", path.clone(), SocketAddr::from_pathname(&path)),
        ("abstract", format!("@{path}"), SocketAddr::from_abstract_name(&path)),
    ] {
        let manager = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        manager.set_nonblocking(true).unwrap();
        let mut node = Node::rw(dir.path(), name);
        node.set_variable("NOTIFY_SOCKET", variable).start().await;
        until_notified(&manager, READY).await;
        node.status().await;
    }
}

/// Reads notifications up to one that starts with `expected`. The node must not report readiness before it.
async fn until_notified(manager: &UnixDatagram, expected: &str) -> String {
    let receive = || {
        let mut message = [0; 1024];
        let length = manager.recv(&mut message).ok()?;
        Some(String::from_utf8(message[..length].to_vec()).unwrap())
    };
    let is_final = |message: &String| message.starts_with(expected) || message.starts_with(READY);
    let message = eventually(expected, async || std::iter::from_fn(receive).find(is_final)).await;
    assert!(message.starts_with(expected), "{message}");
    message
}

/// Gives the node a new service manager, for its next start.
fn manage(node: &mut Node, path: &Path) -> UnixDatagram {
    let manager = UnixDatagram::bind(path).unwrap();
    manager.set_nonblocking(true).unwrap();
    node.set_variable("NOTIFY_SOCKET", path);
    manager
}

#[tokio::test]
async fn a_start_waits_for_a_running_cluster_but_not_for_later_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    let wrong_secret = dir.path().join("wrong-secret");
    std::fs::write(&secret, "0123456789abcdef").unwrap();
    std::fs::write(&wrong_secret, "fedcba9876543210").unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    let mut ro = Node::ro(dir.path(), "ro", rw.address(), "tcp");
    let manager = manage(&mut rw, &dir.path().join("bootstrap"));
    rw.set("secret-file", secret.display()).set("peers", ro.address()).spawn();
    until_notified(&manager, READY).await;
    drop(manager);
    ro.set("secret-file", secret.display()).start().await;
    rw.ready().await;
    ro.attached().await;

    ro.kill();
    let manager = manage(&mut ro, &dir.path().join("rejected"));
    ro.set("secret-file", wrong_secret.display()).spawn();
    let waiting = until_notified(&manager, "STATUS=waiting: cannot connect to").await;
    assert!(waiting.contains("\nEXTEND_TIMEOUT_USEC="), "{waiting}");
    std::fs::copy(&secret, &wrong_secret).unwrap();
    until_notified(&manager, READY).await;
    assert_eq!(rw.status().await.replicas.len(), 1);
}

/// A full notification queue holds the node just after it has written its ready file.
#[tokio::test]
async fn every_listener_accepts_clients_once_the_node_signals_readiness() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    // Each message has its own sender, so that the queue fills up before a send buffer does.
    let send = || {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        sender.send_to(b"", &path)
    };
    assert_eq!(std::iter::repeat_with(send).find_map(Result::err).unwrap().kind(), ErrorKind::WouldBlock);

    let [pg, http] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let mut node = Node::rw(dir.path(), "rw");
    node.set("pg-listen", &pg).set("http-listen", &http).set_variable("NOTIFY_SOCKET", &path).start().await;
    tokio_postgres::connect(&format!("postgres://postgres@{pg}"), NoTls).await.map(drop).unwrap();
    assert_eq!(http_get(&http, "/readyz", "").await, (200, "ready\n".into()));
    std::net::TcpStream::connect(node.address()).unwrap();

    drop(manager);
    node.status().await;
}

#[tokio::test]
async fn sighup_ends_neither_a_starting_nor_a_serving_node() {
    let hang_up = |node: &Node| kill_process(Pid::from_raw(node.pid() as i32).unwrap(), Signal::HUP).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    let mut ro = Node::ro(dir.path(), "ro", rw.address(), "tcp");
    rw.set("peers", ro.address()).spawn();
    rw.logged("waiting for a peer to respond before bootstrapping").await;
    hang_up(&rw);
    ro.start().await;
    rw.ready().await;
    hang_up(&rw);
    hang_up(&ro);
    ro.attached().await;
    for node in [&mut ro, &mut rw] {
        node.terminate();
        assert_eq!(node.exited().await.code(), Some(0));
    }
}
