//! An RO that attaches to an RW that sends arbitrary bytes.

use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use headwater_attach::{Choice, Peer, attach_to_rw};
use headwater_protocol::Epoch;
use headwater_protocol::frame::{REPLICATION, opening};
use headwater_protocol::replication::{Hello, ReplicationPosition, ToRo, receive};
use headwater_security::Identity;
use socket2::SockRef;
use uuid::Uuid;

/// Bytes of the largest ring for which an RO takes memory here.
const RING_BYTES_MAX: u64 = 1 << 20;

static LISTENER: LazyLock<TcpListener> =
    LazyLock::new(|| TcpListener::bind("127.0.0.1:0").expect("there is a port"));

/// What the RW says on each connection after its opening.
pub(crate) fn run(input: &[u8]) {
    let mut said = input;
    while let Ok(message) = receive::<ToRo>(&mut said) {
        if matches!(message, ToRo::Welcome(welcome) if welcome.ring_bytes > RING_BYTES_MAX) {
            return;
        }
    }
    let address = LISTENER.local_addr().expect("it listens");
    let hello = Hello {
        node: Uuid::nil(),
        name: String::new(),
        address: String::new(),
        cluster: String::new(),
        cluster_id: None,
        keeps_log: false,
        pledged: Epoch::NONE,
        formats: Default::default(),
    };
    let peer = Peer {
        rw: address.to_string(),
        hello,
        at_least: Epoch::NONE,
        rdma: "off".into(),
        identity: Identity::default(),
    };
    let ended = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            // Open until the RO has ended: one that is closed too early takes with it what was not read.
            let mut connections = Vec::new();
            while let Ok((mut stream, _)) = LISTENER.accept()
                && !ended.load(Ordering::Acquire)
            {
                // A port is free again at once. The RO may have hung up already.
                let _ = SockRef::from(&stream).set_linger(Some(std::time::Duration::ZERO));
                let _ = stream.write_all(&[&opening(REPLICATION), input].concat());
                let _ = stream.shutdown(Shutdown::Write);
                connections.push(stream);
            }
        });
        let _ = attach_to_rw(&peer, ReplicationPosition::default(), None, Choice::Tcp, None, None);
        ended.store(true, Ordering::Release);
        drop(TcpStream::connect(address));
    });
}
