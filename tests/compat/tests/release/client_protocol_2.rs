//! The bytes that client protocol 2 adds, and what a protocol 1 client sees of their effects.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::{Buf, BytesMut};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_protocol::commit::{Commit, Condition, Effect, Outcome};
use headwater_protocol::frame::{self, Frame, Outgoing};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::{CommitMode, Consistency, Lsn, Served, ShardInfo};
use headwater_tests::kit::{seqno, shard};

use crate::client_protocol::bytes;
use crate::support::fixture_value;

const FILE: &str = "client-frames-2.txt";
const ID: u64 = 7;

/// Sends one request on a new protocol 2 connection.
pub(crate) fn call(node: &Node, deadline_ms: u32, request: Request) -> Response {
    let mut stream = TcpStream::connect(node.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE * 2)).unwrap();
    let mut preamble = *b"HDWTRCLI\x04\0\x01\0\0\0\0\0";
    stream.write_all(&preamble).unwrap();
    stream.read_exact(&mut preamble).unwrap();
    assert_eq!(&preamble[..12], b"HDWTRCLI\x04\0\x04\0");
    let mut buffer = BytesMut::new();
    RequestFrame::new(ID, deadline_ms, request).encode(&mut buffer);
    stream.write_all(&buffer.split()).unwrap();
    loop {
        if let Some(frame) = frame::split(&mut buffer, 1 << 20).unwrap() {
            return Response::decode(frame.kind, frame.body).unwrap();
        }
        let mut chunk = [0; 4096];
        let read = stream.read(&mut chunk).unwrap();
        assert!(read > 0, "the node closed the connection");
        buffer.extend_from_slice(&chunk[..read]);
    }
}

fn pinned(file: &str, name: &str, encoded: &[u8]) -> Frame {
    let mut expected = bytes(&fixture_value(file, name));
    assert_eq!(encoded, expected, "{name}");
    frame::split(&mut expected, 1024).unwrap().unwrap()
}

pub(crate) fn assert_request(file: &str, name: &str, request: Request) {
    let request = RequestFrame::new(ID, 1000, request);
    let mut encoded = BytesMut::new();
    request.clone().encode(&mut encoded);
    let Frame { kind, id, body } = pinned(file, &format!("request/{name}"), &encoded);
    assert_eq!(RequestFrame::decode(kind, id, body), Ok(request));
}

pub(crate) fn assert_response(file: &str, name: &str, response: Response) {
    let mut encoded = Outgoing::default();
    response.encode(ID, &mut encoded);
    let Frame { kind, id, body } =
        pinned(file, &format!("response/{name}"), &encoded.copy_to_bytes(encoded.remaining()));
    assert_eq!((id, Response::decode(kind, body)), (ID, Ok(response)));
}

#[test]
fn requests() {
    let (s, lsn, consistency) = (shard("s"), Lsn::new(64), Consistency::Strong);
    let commit = |commit| Request::Commit { commit, mode: None };
    let condition = |condition| {
        let mut only = Commit::new();
        only.conditions.push(condition);
        commit(only)
    };
    let several = Commit::new().if_head(&s, Some(seqno(3))).append(&s, "data").delete(&s);
    for (name, request) in [
        ("commit", Request::Commit { commit: several, mode: Some(CommitMode::Flushed(2)) }),
        ("if-unwritten", commit(Commit::new().if_head(&s, None))),
        ("if-version", condition(Condition::Version { shard: s.clone(), lsn })),
        ("if-prefix-unchanged", condition(Condition::PrefixUnchanged { prefix: "p".into(), since: lsn })),
        ("begin", commit(Commit::new().begin(&s, seqno(3), "data"))),
        ("truncate", commit(Commit::new().truncate(&s, seqno(3)))),
        ("recreate", commit(Commit::new().recreate(&s, seqno(3), "data"))),
        (
            "heads",
            Request::Heads {
                shards: vec![s.clone(); 2],
                with_data: true,
                consistency: Consistency::AtLeast(lsn),
            },
        ),
        ("tail", Request::Tail { shard: s.clone(), limit: 4, bytes_max: 5, consistency }),
        (
            "list",
            Request::List {
                prefix: "p".into(),
                after: "a".into(),
                limit: 4,
                with_deleted: true,
                consistency,
            },
        ),
        ("watch-prefix", Request::WatchPrefix { prefix: "p".into() }),
    ] {
        assert_request(FILE, name, request);
    }
}

#[test]
fn responses() {
    let lsn = Lsn::new(64);
    let reflects = Reflects { lsn, served: Served::Page };
    let tombstone = ShardInfo::tombstone(shard("s"), seqno(3), lsn);
    let bounds = ShardInfo::new(shard("s"), seqno(1), seqno(3), lsn, 9);
    let mut with_data = bounds.clone();
    with_data.head_data = Some("data".into());
    let heads = vec![None, Some(tombstone.clone()), Some(bounds.clone()), Some(with_data.clone())];
    let effects = vec![Effect::Appended(seqno(3)), Effect::Removed(2)];
    let conflict = |head, deleted| Response::Commit(Outcome::Conflict { condition: 2, head, deleted, lsn });
    for (name, response) in [
        ("committed", Response::Commit(Outcome::Committed { lsn, effects })),
        ("conflict", conflict(Some(seqno(3)), true)),
        ("conflict-unwritten", conflict(None, false)),
        ("heads", Response::Heads { shards: heads, reflects }),
        ("list", Response::List { shards: vec![tombstone.clone(), bounds], more: true, reflects }),
        ("changed", Response::Changed { shards: vec![tombstone, with_data], more: false, lsn }),
    ] {
        assert_response(FILE, name, response);
    }
}
