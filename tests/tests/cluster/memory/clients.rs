//! Native clients that pause cannot exhaust a node's memory (C4).

use headwater_protocol::Consistency;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_tests::kit::{NodeExt, shard as name, with_stacks};
use tokio::net::TcpSocket;

use super::*;

const ENTRIES: u32 = 8000;

/// Sends `request`, and stops reading at the start of its response.
pub(super) async fn paused(node: &Node, request: Request) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut stream = socket.connect(node.address().parse().unwrap()).await.unwrap();
    let mut bytes = BytesMut::from(&opening(CLIENT)[..]);
    RequestFrame::new(1, 60_000, request).encode(&mut bytes);
    stream.write_all_buf(&mut bytes).await.unwrap();
    stream.read_exact(&mut [0; OPENING_BYTES + 1]).await.unwrap();
    stream
}

#[tokio::test]
async fn paused_readers_are_refused_or_shed_and_service_continues() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.limit_memory("rw-node", 'd', with_stacks(128));
    rw.start().await;
    for _ in 0..ENTRIES / 1000 {
        commit(&rw, appends(1000, &[7; 1000], |_| name("log"))).await.unwrap();
    }
    let (shard, from, consistency) = (name("log"), Seqno::ZERO, Consistency::Strong);
    let scan = Request::Scan { shard: shard.clone(), from, limit: ENTRIES, bytes_max: u32::MAX, consistency };
    let connection = rw.direct().await;
    let mut readers = Vec::new();
    for round in 0..40 {
        readers.push(paused(&rw, scan.clone()).await);
        readers.push(paused(&rw, Request::Watch { shard: shard.clone(), from }).await);
        connection.head(&shard, consistency, PATIENCE).await.unwrap();
        assert_eq!(fill(&rw, &format!("small/{round}"), 100, 1).await, 1);
    }
    assert!(rw.status().await.errors["overloaded"] > 0);

    // Paused readers are shed to make room for it.
    let scanned = eventually("a large scan succeeds beside the paused clients", async || {
        match connection.scan(&shard, from, ENTRIES / 25, consistency, PATIENCE).await {
            Err(ClientError::Refused(Error::Overloaded(_))) => None,
            other => Some(other.unwrap()),
        }
    });
    assert_eq!(scanned.await.entries.len(), ENTRIES as usize / 25);
}
