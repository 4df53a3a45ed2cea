//! Connections beyond the node's limits.

use headwater_tests::cluster::{Cluster, eventually};
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::flags::PG_LISTEN;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::raw::Raw;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

#[tokio::test(flavor = "multi_thread")]
async fn an_excess_connection_gets_53300_and_can_still_cancel() {
    let cluster = Cluster::start(&[PG_LISTEN, ("connections-max", "8"), ("deadline", "5m")], &[]).await;
    let address = cluster.rw.pg_address().await;
    let (mut client, mut held) = (Raw::connect(&address).await.unwrap(), Vec::new());
    // Permits of connections that have just closed may become free at any time.
    while held.len() < 7 {
        held.push(eventually("a permit is free", async || Raw::connect(&address).await.ok()).await);
    }
    // More clients than can be refused at once negotiate TLS, and then stall.
    let mut stalled = Vec::new();
    for _ in 0..40 {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(&SSL_REQUEST).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'N');
        stalled.push(stream);
    }
    assert_eq!(stalled[0].read(&mut [0]).await.unwrap(), 0, "the oldest is closed");
    for _ in 0..50 {
        let refusal = Raw::connect(&address).await.err().expect("no permit is free").to_string();
        assert!(refusal.contains("error 53300"), "{refusal}");
    }

    client.query("SET headwater.consistency = 'at-least:1000000'").await;
    let read = "SELECT max(sequence_number) FROM consensus WHERE shard = 'a'";
    client.assert_cancellable(read).await;

    held.pop();
    eventually("the permit is reused", async || Raw::connect(&address).await.ok()).await;
}
