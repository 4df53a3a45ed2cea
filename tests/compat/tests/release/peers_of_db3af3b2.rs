//! What the programs of release db3af3b2 need from a node in a mixed cluster. This tree's own programs would not notice
//! if it were missing, so no other test does.

use std::net::{TcpListener, TcpStream};

use bytes::Buf;
use headwater_harness::cluster::{Cluster, Node, eventually};
use headwater_protocol::frame::Outgoing;
use headwater_protocol::response::Response;
use headwater_protocol::{Error, Lsn};
use headwater_tests::kit::{seqno, shard};
use serde_json::{Value, json};

use crate::replication::{LOG, Peer, SCRIPTED_LINK, attach};
use crate::support::{LONG_LEASE, closed_address, fixture_value, json};

/// The word of the log region whose two highest bits say that writes may be reordered, and that read leases exist.
const AWAITED: u64 = 12;

/// Without `formats`, that release refuses a peer, or forgets the cluster's commit mode.
#[tokio::test]
async fn an_rw_announces_log_formats_standby_links_and_its_control_words() {
    let cluster = Cluster::start(&SCRIPTED_LINK, &[]).await;
    let (_reserved, closed) = closed_address();
    let mut hello: Value =
        serde_json::from_str(&fixture_value("messages-db3af3b2.txt", "to-rw/hello")).unwrap();
    hello["address"] = closed.into();
    let mut peer = Peer::new(TcpStream::connect(cluster.rw.address()).unwrap());
    peer.send(&hello);
    let welcome = peer.receive("welcome");
    let [rw, ro] = [&welcome, &hello].map(|message| message["node"].as_str().unwrap());
    assert_eq!(welcome["formats"], json!({ rw: 4, ro: 4 }));
    assert_eq!(welcome["standby"], true);

    let _outgoing = attach(&cluster.rw, &mut peer);
    assert_eq!(peer.wait_for(LOG, AWAITED, 1) >> 62, 0b11);
}

#[tokio::test]
async fn an_ro_announces_its_log_format() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut ro = Node::ro(dir.path(), "ro", &listener.local_addr().unwrap().to_string(), "tcp");
    ro.spawn();
    let (stream, _) = eventually("the RO connects", async || listener.accept().ok()).await;
    let hello = Peer::new(stream).receive("hello");
    assert_eq!(hello["formats"], json!({ hello["node"].as_str().unwrap(): 4 }));
}

/// Without these two fields, its clients send no request ids, and no writes through an RO.
#[tokio::test]
async fn every_node_reports_its_log_format_and_that_it_forwards_writes() {
    let cluster = Cluster::start(&[LONG_LEASE], &["tcp"]).await;
    let written = json(cluster.dir.path(), &cluster.rw, "append s data --commit applied~1");
    assert_eq!(written["seqno"], 0);
    for node in cluster.nodes() {
        let report = json!(node.status().await);
        assert!(report["log_format"] == 4 && report["health"]["forwards_writes"] == true, "{report}");
    }
}

/// Its clients recognize these errors by their code and the start of their text.
#[test]
fn errors_keep_their_codes_and_phrases() {
    let deleted =
        "the shard was deleted: s ended at seqno 3; to reuse the name, recreate it at a higher seqno";
    for (error, code, phrase) in [
        (Error::MemoryQuota("why".into()), 1, "the memory quota is exhausted"),
        (
            Error::HistoryUnreadable { applied: Lsn::new(64), why: "why".into() },
            4,
            "it cannot read its history",
        ),
        (Error::shard_deleted(&shard("s"), seqno(3)), 5, deleted),
        (Error::HistoryLost("why".into()), 5, "the position is not in this cluster's history"),
        (Error::IdReused("outcome".into()), 5, "the request id was used for another write"),
        (Error::IdExpired, 11, "the request id has expired"),
    ] {
        let mut encoded = Outgoing::default();
        Response::from(error).encode(7, &mut encoded);
        let frame = encoded.copy_to_bytes(encoded.remaining());
        // The header has 13 bytes. The code, a number and the text's length take 12 more.
        assert_eq!(frame[13], code, "{phrase}");
        assert!(frame[25..].starts_with(phrase.as_bytes()), "{frame:?}");
    }
}
