//! The bytes of client protocol 1: every frame through the codec, and a session with a node.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use headwater_harness::cluster::{Cluster, Node, PATIENCE};
use headwater_protocol::frame::{self, Frame, Outgoing};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::{CommitMode, Consistency, Entry, Error, Lsn, Seqno, Served, ShardName};
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

use crate::support::{cluster_with_lease_holder, fixture, fixture_lines, fixture_value};

const ID: u64 = 7;

/// Parses hexadecimal bytes. `..` stands for any byte.
fn pattern(hex: &str) -> Vec<Option<u8>> {
    let hex = hex.replace(' ', "");
    let pairs = (0..hex.len()).step_by(2).map(|i| &hex[i..i + 2]);
    pairs.map(|pair| (pair != "..").then(|| u8::from_str_radix(pair, 16).unwrap())).collect()
}

pub(crate) fn bytes(hex: &str) -> BytesMut {
    pattern(hex).into_iter().map(Option::unwrap).collect()
}

/// Checks an encoded frame against the fixture, and returns it for decoding.
fn pinned(name: &str, encoded: &[u8]) -> Frame {
    let mut expected = bytes(&fixture_value("client-frames.txt", name));
    assert_eq!(encoded, expected, "{name}");
    frame::split(&mut expected, 1024).unwrap().unwrap()
}

#[test]
fn requests() {
    let (shard, data) = (|| ShardName::new("s").unwrap(), || Bytes::from("data"));
    let (seqno, consistency, commit) = (Seqno::new(3).unwrap(), Consistency::Strong, None);
    let head = |consistency| Request::Head { shard: shard(), consistency };
    let cas = |expected, commit| Request::CompareAndSet { shard: shard(), expected, data: data(), commit };
    for (name, request) in [
        ("head-strong", head(Consistency::Strong)),
        ("head-at-least", head(Consistency::AtLeast(Lsn::new(64)))),
        ("head-bounded", head(Consistency::Bounded(Duration::from_millis(50)))),
        ("head-eventual", head(Consistency::Eventual)),
        ("scan", Request::Scan { shard: shard(), from: seqno, limit: 4, bytes_max: 5, consistency }),
        ("shards", Request::Shards { prefix: "p".into(), after: "a".into(), limit: 4, consistency }),
        ("cas-first", cas(None, None)),
        ("cas-local", cas(Some(seqno), Some(CommitMode::Local))),
        ("cas-received", cas(Some(seqno), Some(CommitMode::Received(1)))),
        ("cas-flushed", cas(Some(seqno), Some(CommitMode::Flushed(2)))),
        ("cas-applied", cas(Some(seqno), Some(CommitMode::Applied(16)))),
        ("begin", Request::Begin { shard: shard(), seqno, data: data(), commit }),
        ("truncate", Request::Truncate { shard: shard(), cut: seqno, commit }),
        ("watch", Request::Watch { shard: shard(), from: seqno }),
        ("unwatch", Request::Unwatch { watch: 6 }),
        ("status", Request::Status),
        ("order", Request::Order("{}".into())),
    ] {
        let request = RequestFrame { id: ID, deadline_ms: 1000, request };
        let mut encoded = BytesMut::new();
        request.encode(&mut encoded);
        let Frame { kind, id, body } = pinned(&format!("request/{name}"), &encoded);
        assert_eq!(RequestFrame::decode(kind, id, body), Ok(request));
    }
}

fn check_response(name: &str, response: Response) {
    let mut encoded = Outgoing::default();
    response.encode(ID, &mut encoded);
    let Frame { kind, id, body } = pinned(name, &encoded.copy_to_bytes(encoded.remaining()));
    assert_eq!((id, Response::decode(kind, body)), (ID, Ok(response)));
}

#[test]
fn responses() {
    let (seqno, lsn, text) = (Seqno::new(3).unwrap(), Lsn::new(64), || String::from("text"));
    let (entry, reflects) = (|| Entry { seqno, data: "data".into() }, Reflects { lsn, served: Served::Page });
    for (name, response) in [
        ("head", Response::Head { entry: Some(entry()), reflects }),
        ("scan", Response::Scan { entries: vec![entry()], more: true, reflects }),
        ("shards", Response::Shards { names: vec![ShardName::new("s").unwrap()], more: true, reflects }),
        ("committed", Response::Committed { seqno, lsn }),
        ("mismatch", Response::Mismatch { head: Some(seqno), lsn }),
        ("mismatch-empty", Response::Mismatch { head: None, lsn }),
        ("truncated", Response::Truncated { removed: 2, lsn }),
        ("watched", Response::Watched { entries: vec![entry()], lsn }),
        ("watch-ended", Response::WatchEnded),
        ("status", Response::Status("{}".into())),
        ("obeyed", Response::Obeyed("{}".into())),
    ] {
        check_response(&format!("response/{name}"), response);
    }
    // These are looked up by their public names, which pins the names too.
    for served in Served::ALL {
        let response = Response::Head { entry: None, reflects: Reflects { lsn, served } };
        check_response(&format!("served/{}", served.name()), response);
    }
    for error in [
        Error::Overloaded(text()),
        Error::DiskFull,
        Error::NotWritable { rw: text() },
        Error::ReplicaBehind { applied: lsn, why: text() },
        Error::InvalidArgument(text()),
        Error::UnknownShard,
        Error::CutAboveHead { head: seqno },
        Error::NotEmpty { head: seqno },
        Error::TooFarBack { lo: seqno },
        Error::Stopping,
        Error::Unknown(text()),
        Error::TooFewReplicas { attached: 1, needed: 2 },
        Error::Denied(text()),
    ] {
        check_response(&format!("error/{}", error.code().1), Response::Error(error));
    }
}

#[tokio::test]
async fn a_node_serves_a_pinned_session() {
    let cluster = Cluster::start(&[], &[]).await;
    replay(&cluster.rw, "client-session.txt");
}

#[tokio::test]
async fn a_lease_holder_serves_a_pinned_session() {
    let cluster = cluster_with_lease_holder().await;
    let ro = &cluster.ros[0];
    let committed = cluster.rw.status().await.positions.visible;
    ro.until("it has applied the log", |status| status.positions.applied >= committed).await;
    replay(ro, "client-session-read-lease.txt");
    assert_eq!(ro.status().await.served["lease"], 3);
}

pub(crate) fn replay(node: &Node, session: &str) {
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    for line in fixture_lines(session) {
        if let Some(request) = line.strip_prefix('>') {
            stream.write_all(&bytes(request)).unwrap();
            continue;
        }
        let expected = pattern(line.strip_prefix('<').unwrap());
        let mut received = vec![0; expected.len()];
        stream.read_exact(&mut received).expect(&line);
        let matches = expected.iter().zip(&received).all(|(pin, byte)| pin.is_none_or(|pin| pin == *byte));
        assert!(matches, "expected {line}, received {received:02x?}");
    }
}

#[tokio::test]
async fn a_node_accepts_a_pinned_login() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    fs::write(&secret, "0123456789abcdef").unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("secret-file", secret.display()).set("users", fixture("users.toml").display()).start().await;
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut preamble = *b"HDWTRCLI\x04\0\x01\0\x01\0\0\0";
    stream.write_all(&preamble).unwrap();
    stream.read_exact(&mut preamble).unwrap();
    assert_eq!(preamble[12] & 0b11, 1, "login is required and TLS is not");

    let mut exchange = |message: &[u8]| {
        let mut length = (message.len() as u16).to_le_bytes();
        stream.write_all(&[&length[..], message].concat()).unwrap();
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0_u8; usize::from(u16::from_le_bytes(length))];
        stream.read_exact(&mut response).unwrap();
        response
    };
    let password = fs::read_to_string(fixture("user-password.txt")).unwrap();
    let mut scram = ScramSha256::new(password.trim().as_bytes(), ChannelBinding::unsupported());
    scram.update(&exchange(&[&b"ann\0"[..], scram.message()].concat())).unwrap();
    scram.finish(&exchange(scram.message())).unwrap();
}
