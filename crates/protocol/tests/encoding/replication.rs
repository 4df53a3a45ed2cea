//! The conversation of an attach.

use std::io::{self, Cursor};

use headwater_protocol::replication::{
    Attach, Refusal, ReplicationPosition, ToRo, ToRw, Transport, Welcome, receive, send,
};
use headwater_protocol::{Epoch, LastRecord, Lsn};

fn attach() -> ToRw {
    ToRw::Attach(Attach {
        stand: ReplicationPosition {
            applied: LastRecord::default(),
            received: LastRecord {
                lsn: Lsn::new(u64::MAX),
                start: Lsn::new(8),
                chain: u64::MAX,
                epoch: Epoch::new(3),
                time_ms: 1,
            },
        },
        transport: Transport::Tcp,
        why: "no shared memory".into(),
        last_write: None,
        link: None,
    })
}

#[test]
fn messages_come_as_they_went_one_after_the_other() {
    let refused = ToRo::Refused { refusal: Refusal::Diverged, message: "at LSN 8".into(), rw: String::new() };
    let mut wire = Vec::new();
    send(&mut wire, &attach()).unwrap();
    send(&mut wire, &refused).unwrap();
    let mut wire = Cursor::new(wire);
    assert_eq!(receive::<ToRw>(&mut wire).unwrap(), attach());
    assert_eq!(receive::<ToRo>(&mut wire).unwrap(), refused);
    assert_eq!(receive::<ToRo>(&mut wire).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}

#[test]
fn a_cut_message_is_an_error_wherever_it_is_cut() {
    let mut wire = Vec::new();
    send(&mut wire, &attach()).unwrap();
    for cut in 0..wire.len() {
        let error = receive::<ToRw>(&mut &wire[..cut]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{cut}");
    }
}

#[test]
fn what_is_no_message_is_an_error() {
    let framed = |json: &[u8]| [&u32::try_from(json.len()).unwrap().to_le_bytes(), json].concat();
    for json in [&b"not json"[..], b"{}", b"{\"say\":\"dance\"}", b"\xff\xfe", b""] {
        assert!(receive::<ToRw>(&mut &framed(json)[..]).is_err(), "{json:?}");
    }
    // Before any memory is taken for it.
    let error = receive::<ToRw>(&mut &[0xff; 16][..]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}

#[test]
fn a_message_too_long_to_be_received_is_not_sent() {
    let message =
        ToRo::Refused { refusal: Refusal::Invalid, message: "x".repeat(65 << 20), rw: String::new() };
    let mut wire = Vec::new();
    assert_eq!(send(&mut wire, &message).unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert!(wire.is_empty());
}

#[test]
fn s2_a_welcome_with_an_impossible_history_is_rejected() {
    let id = "00000000-0000-0000-0000-000000000001";
    let epoch = serde_json::json!({
        "epoch": 1, "start": 0, "previous_end": 0, "previous_chain": 0, "lease_ms": 500, "node": id,
    });
    let json = serde_json::json!({
        "node": id, "name": "rw", "address": "rw:1", "cluster": "c", "cluster_id": id, "commit": "local",
        "members": { "epoch": 1, "revision": 1, "nodes": [] }, "history": [epoch],
        "segment_bytes": 65536, "ring_bytes": 65536, "shard_slots": 1, "page_slots": 1, "page_entries": 1,
        "boot_id": "", "verbs": [], "no_verbs": "",
    });
    let mut welcome: Welcome = serde_json::from_str(&json.to_string()).unwrap();
    assert_eq!(welcome.why_invalid(), None);
    welcome.history.0.push(welcome.history.0[0]);
    assert!(welcome.why_invalid().is_some_and(|why| why.contains("history")));
}
