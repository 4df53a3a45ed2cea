//! Log shipping over TCP between a real node and a scripted peer of release db3af3b2, in both roles.
//!
//! The peer shares no code with the nodes. Its numbers are those of `docs/internals/formats.md`.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Instant;

use headwater_harness::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::{ReadLeaseState, SERVED_BY_LEASE};
use headwater_protocol::{Consistency, Served, ShardName};
use headwater_tests::kit::NodeExt;
use serde_json::{Value, json};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::client_protocol_2::call;
use crate::pins::{self, fields};
use crate::support::{LONG_LEASE, closed_address, fixture_lines, fixture_value};

// Operations, regions, and access rights of regions.
const WRITE: u64 = 1;
const NOTIFY: u64 = 2;
const READ: u64 = 3;
pub(crate) const LOG: u64 = 1;
const TIMESTAMPS: u64 = 2;
const PROGRESS: u64 = 3;
const WRITABLE: u64 = 1 << 32;
const READABLE: u64 = 2 << 32;

/// The first word of the ring buffer in the log region.
const RING: u64 = 512;
/// Regions and their sizes in words, for a ring buffer of 256 KiB and 16 + 32 timestamp slots.
const RO_REGIONS: &[[u64; 2]] = &[[LOG | WRITABLE, RING + 32_768]];
const RW_REGIONS: &[[u64; 2]] = &[[TIMESTAMPS | READABLE, 10 + 16 + 32], [PROGRESS | WRITABLE, 512]];

pub(crate) fn message(name: &str) -> Value {
    serde_json::from_str(&fixture_value("messages.txt", name)).unwrap()
}

fn to_bytes(words: &[u64]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// One of the two connections of a link, and the words that the node has written through it.
pub(crate) struct Peer {
    pub(crate) stream: TcpStream,
    memory: BTreeMap<u64, u64>,
}

impl Peer {
    pub(crate) fn new(mut stream: TcpStream) -> Peer {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(&[&b"HDWTRREP"[..], &[4, 0, 1, 0, 0, 0, 0, 0]].concat()).unwrap();
        let mut peer = Peer { stream, memory: BTreeMap::new() };
        let preamble: [u8; 16] = peer.bytes();
        // The newest supported version may rise. The oldest stays 4.
        assert_eq!((&preamble[..8], &preamble[10..12]), (&b"HDWTRREP"[..], &[4, 0][..]));
        peer
    }

    pub(crate) fn connect(node: &Node) -> Peer {
        Peer::new(TcpStream::connect(node.address()).unwrap())
    }

    fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.stream.read_exact(&mut bytes).unwrap();
        bytes
    }

    fn word(&mut self) -> u64 {
        u64::from_le_bytes(self.bytes())
    }

    fn send_words(&mut self, words: &[u64]) {
        self.stream.write_all(&to_bytes(words)).unwrap();
    }

    pub(crate) fn send(&mut self, message: &Value) {
        let json = message.to_string();
        self.stream.write_all(&[&(json.len() as u32).to_le_bytes()[..], json.as_bytes()].concat()).unwrap();
    }

    pub(crate) fn receive_any(&mut self) -> Value {
        let mut json = vec![0; u32::from_le_bytes(self.bytes()) as usize];
        self.stream.read_exact(&mut json).unwrap();
        serde_json::from_slice(&json).unwrap()
    }

    pub(crate) fn receive(&mut self, say: &str) -> Value {
        let message = self.receive_any();
        assert_eq!(message["say"], say, "{message}");
        pins::check("handshake.txt", say, &fields(&message));
        message
    }

    fn write(&mut self, region: u64, at: u64, words: &[u64]) {
        let header = [WRITE | (words.len() as u64) << 8 | region << 32, at];
        self.send_words(&[&header[..], words, &[NOTIFY | region << 32, 0]].concat());
    }

    /// Applies the node's writes to `region` until word `at` reaches `minimum`, and returns that word.
    pub(crate) fn wait_for(&mut self, region: u64, at: u64, minimum: u64) -> u64 {
        let start = Instant::now();
        while self.memory.get(&at) < Some(&minimum) {
            assert!(start.elapsed() < PATIENCE, "word {at} of region {region} did not reach {minimum}");
            let (header, first) = (self.word(), self.word());
            self.apply(region, header, first);
        }
        self.memory[&at]
    }

    fn apply(&mut self, region: u64, header: u64, first: u64) {
        assert!(header >> 32 == region && [WRITE, NOTIFY].contains(&(header & 0xff)), "{header:x}");
        for i in 0..(header >> 8) & 0xff_ffff {
            let word = self.word();
            self.memory.insert(first + i, word);
        }
    }

    /// Executes the RO's next operation as an RW in epoch 1 whose timestamps are all `lsn`.
    fn serve(&mut self, lsn: u64) {
        let (header, at) = (self.word(), self.word());
        if header == READ | TIMESTAMPS << 32 {
            assert!((8..RW_REGIONS[0][1]).contains(&at), "timestamp word {at}");
            self.send_words(&[if at == 8 { 1 } else { lsn }]);
        } else {
            self.apply(PROGRESS, header, at);
        }
    }
}

fn exchange_regions(incoming: &mut Peer, outgoing: &mut Peer, ours: &[[u64; 2]], theirs: &[[u64; 2]]) {
    let magic = u64::from_le_bytes(*b"hwrdma\0\x01");
    let mut words = [&[magic, ours.len() as u64][..], ours.as_flattened()].concat();
    words.resize(18, 0);
    incoming.send_words(&words);
    let announced = [(); 9].map(|()| [outgoing.word(), outgoing.word()]);
    assert_eq!(announced[0][0], magic);
    assert!(theirs.iter().all(|region| announced.contains(region)), "{announced:?}");
}

/// Settings for an RW that exports `RW_REGIONS`.
pub(crate) const SCRIPTED_LINK: [(&str, &str); 4] =
    [LONG_LEASE, ("ring-bytes", "256KiB"), ("shard-slots", "16"), ("page-slots", "32")];

/// Continues an RO's handshake after the welcome, and returns the link's outgoing connection.
pub(crate) fn attach(rw: &Node, incoming: &mut Peer) -> Peer {
    incoming.send(&message("to-rw/attach"));
    let token = incoming.receive("attached")["token"].take();
    let mut outgoing = Peer::connect(rw);
    outgoing.send(&json!({ "say": "join", "token": token }));
    exchange_regions(incoming, &mut outgoing, RO_REGIONS, RW_REGIONS);
    outgoing
}

#[tokio::test]
async fn an_rw_ships_to_a_scripted_ro() {
    let cluster = Cluster::start(&SCRIPTED_LINK, &[]).await;
    let (_reserved, closed) = closed_address();
    let mut hello = message("to-rw/hello");
    hello["address"] = closed.into();
    let mut incoming = Peer::connect(&cluster.rw);
    incoming.send(&hello);
    incoming.receive("welcome");
    let mut outgoing = attach(&cluster.rw, &mut incoming);

    // The RW echoes the RO's clock, which grants the epoch lease.
    outgoing.write(PROGRESS, 8, &[0, 0, 0, 1234, 0]);
    assert_eq!(incoming.wait_for(LOG, 13, 1), 1234);
    // Without a request id, the record is a plain append.
    let shard = ShardName::new("s").unwrap();
    let write = Request::CompareAndSet { shard, expected: None, data: "payload".into(), commit: None };
    let Response::Committed { lsn, .. } = call(&cluster.rw, 60_000, write) else {
        panic!("the write failed")
    };
    let lsn = lsn.get();
    incoming.wait_for(LOG, 9, lsn);
    incoming.wait_for(LOG, 10, lsn);
    assert_eq!(
        [8, 9, 10, 11].map(|at| incoming.memory[&at]),
        [1, lsn, lsn, 1],
        "epoch, tail, commit LSN, state"
    );

    // The log is an epoch start of 16 words, a format record of 8 and an append of 9, with chained checksums.
    let log: Vec<_> = (0..lsn / 8).map(|at| incoming.memory[&(RING + at)]).collect();
    let (epoch_start, rest) = log.split_at(16);
    let (format, append) = rest.split_at(8);
    assert_eq!([format[0], format[1], format[7]], [8 | 7 << 32, 192, 4]);
    assert_eq!(epoch_start[..3], [72 | 3 << 32, 128, 1]);
    assert_eq!(append[..3], [16 | 1 << 32 | 1 << 48, lsn, 1]);
    assert_eq!(to_bytes(&append[7..]), b"\0\0\0\0\0\0\0\0spayload");
    for (record, chain) in [(epoch_start, 0), (format, epoch_start[6]), (append, format[6])] {
        assert_eq!(record[5], xxh3_64(&to_bytes(&record[7..])));
        assert_eq!(record[6], xxh3_64_with_seed(&to_bytes(&record[..6]), chain));
    }

    // The epoch, then the global, shard and page timestamps. A moved slot would cause stale reads.
    let (shard, page) = (10 + xxh3_64(b"s") % 16, 10 + 16 + xxh3_64_with_seed(b"s", 1) % 32);
    for (at, expected) in [(8, 1), (9, lsn), (shard, lsn), (page, lsn)] {
        outgoing.send_words(&[READ | TIMESTAMPS << 32, at]);
        assert_eq!(outgoing.word(), expected, "timestamp word {at}");
    }
    outgoing.write(PROGRESS, 8, &[lsn, 128, 0, 1235, 0]);
    cluster
        .rw
        .until("it reports the RO's progress", |status| {
            status.replicas.iter().any(|ro| (ro.received.get(), ro.applied.get()) == (lsn, 128))
        })
        .await;
}

/// Starts an RO and ships it the released log. Returns the RO, the incoming and outgoing connections, and the commit LSN.
async fn ship_to_new_ro(dir: &Path, flags: &[(&'static str, &str)]) -> (Node, Peer, Peer, u64) {
    let log = fixture_lines("shipped-log.txt").join(" ");
    let log: Vec<_> = log.split(' ').map(|word| u64::from_str_radix(word, 16).unwrap()).collect();
    let end = log.len() as u64 * 8;

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accept = async || Peer::new(eventually("the RO connects", async || listener.accept().ok()).await.0);
    let mut ro = Node::ro(dir, "new", &address, "tcp");
    ro.set_flags(flags).spawn();
    let mut welcome = message("to-ro/welcome");
    welcome["address"] = json!(address);
    welcome["members"]["nodes"][0]["address"] = json!(address);
    let mut outgoing = accept().await;
    outgoing.receive("hello");
    outgoing.send(&welcome);
    outgoing.receive("attach");
    outgoing.send(&message("to-ro/attached"));
    let mut incoming = accept().await;
    assert_eq!(incoming.receive("join")["token"], message("to-ro/attached")["token"]);
    exchange_regions(&mut incoming, &mut outgoing, RW_REGIONS, RO_REGIONS);

    outgoing.write(LOG, RING, &log);
    outgoing.write(LOG, 8, &[1, end, end, 1, 1 << 63 | 0b111]);
    // Received, applied, and flushed on the RO.
    assert_eq!([8, 9, 10].map(|at| incoming.wait_for(PROGRESS, at, end)), [end; 3]);
    // The RO echoes the RW's clock, which renews the quorum lease.
    outgoing.write(LOG, 13, &[incoming.memory[&11], 1234]);
    assert_eq!(incoming.wait_for(PROGRESS, 12, 1), 1234);
    (ro, incoming, outgoing, end)
}

#[tokio::test]
async fn an_ro_follows_a_scripted_rw() {
    let dir = tempfile::tempdir().unwrap();
    let (ro, _incoming, _outgoing, _) = ship_to_new_ro(dir.path(), &[]).await;
    assert_eq!(ro.status().await.entries, 2);
}

#[tokio::test]
async fn an_ro_fetches_from_an_rw_without_read_leases() {
    let dir = tempfile::tempdir().unwrap();
    let (ro, mut incoming, mut outgoing, end) = ship_to_new_ro(dir.path(), &[("read-lease", "on")]).await;
    ro.until_read_lease(ReadLeaseState::Unsupported).await;
    let (connection, shard) = (ro.connect().await, ShardName::new("s").unwrap());
    let (stop, stopped) = mpsc::channel::<()>();
    let rw = std::thread::spawn(move || {
        // The RO echoes each new clock value, so `serve` always has an operation to execute.
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            outgoing.write(LOG, 13, &[incoming.memory[&11], incoming.memory[&12] + 1]);
            incoming.serve(end);
        }
    });
    let head = connection.head(&shard, Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "three");
    assert_eq!(head.reflects.served, Served::FetchedGlobal);
    let status = ro.status().await;
    assert_eq!((status.fetches, status.served[SERVED_BY_LEASE]), (1, 0));
    drop(stop);
    rw.join().unwrap();
}
