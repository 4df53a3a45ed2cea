//! What programs that were written before log format 4 see of epoch ids and expired tombstones.

use std::time::Duration;

use bytes::BytesMut;
use headwater_client::{Consistency, RetentionPolicy};
use headwater_harness::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_protocol::v2::{Request, RequestFrame, Response};
use headwater_protocol::{Error, ShardInfo, frame};
use headwater_tests::kit::flags::FREQUENT_RETENTION;
use headwater_tests::kit::{NodeExt, shard};
use headwater_wal::{check_log, checkpoint};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::unpack;

/// The id in the name of the second epoch's directory in the archive.
const STORED_ID: u32 = 0x78bb_3794;

#[test]
fn a_stored_epoch_with_an_id_has_only_the_lease_in_lease_ms() {
    let dir = unpack("format-4-1cc7b16e.tar.gz");
    let mut histories = Vec::new();
    for name in crate::stored_data::NODES {
        let data = dir.path().join(name);
        histories.push(check_log(&data, |_, _, _, _| {}).unwrap().history);
        for (_, path) in checkpoint::list(&data).unwrap() {
            histories.push(checkpoint::inspect(&path).unwrap().0.history);
        }
    }
    let promoted = Vec::from_iter(histories.iter().filter_map(|history| history.0.get(1)));
    assert!(!promoted.is_empty());
    for epoch in promoted {
        assert_eq!(epoch.id.map(u32::from), Some(STORED_ID));
        assert_eq!(Duration::from_millis(epoch.lease_ms.into()), epoch.lease());
    }
}

/// A prefix watch on a connection of its own.
struct RawWatch {
    stream: TcpStream,
    buffer: BytesMut,
}

impl RawWatch {
    /// Connects as a client whose newest protocol is `version`.
    async fn open(node: &Node, version: u8, prefix: &str) -> RawWatch {
        let mut stream = TcpStream::connect(node.address()).await.unwrap();
        let mut preamble = *b"HDWTRCLI\0\0\x01\0\0\0\0\0";
        preamble[8] = version;
        stream.write_all(&preamble).await.unwrap();
        stream.read_exact(&mut preamble).await.unwrap();
        let mut buffer = BytesMut::new();
        RequestFrame::new(1, 0, Request::WatchPrefix { prefix: prefix.into() }).encode(&mut buffer);
        stream.write_all(&buffer.split()).await.unwrap();
        RawWatch { stream, buffer }
    }

    /// The first state that is `wanted`, or the error that ends the watch before it.
    async fn until(&mut self, wanted: impl Fn(&ShardInfo) -> bool) -> Result<ShardInfo, Error> {
        loop {
            let Some(frame) = frame::split(&mut self.buffer, 1 << 20).unwrap() else {
                let read = timeout(PATIENCE, self.stream.read_buf(&mut self.buffer)).await.unwrap().unwrap();
                assert!(read > 0, "the node closed the connection");
                continue;
            };
            match Response::decode(frame.kind, frame.body).unwrap() {
                Response::Changed { shards, .. } => {
                    if let Some(state) = shards.into_iter().find(&wanted) {
                        return Ok(state);
                    }
                }
                other => return Err(other.error().unwrap_or_else(|| panic!("{other:?}")).clone()),
            }
        }
    }
}

/// A client before protocol 4 delivers only the seqnos above the last tombstone that it has received for a name.
#[tokio::test(flavor = "multi_thread")]
async fn an_older_prefix_watch_fails_only_where_it_would_skip_the_entries_of_a_reused_name() {
    let cluster = Cluster::start(&[FREQUENT_RETENTION], &["tcp"]).await;
    // The recorded history of the harness does not allow for reused names.
    let client = cluster.rw.unrecorded_client().await;
    let name = shard("s/reused");
    client.append(&name, "old".into()).await.unwrap();
    client.delete(&name).await.unwrap();
    let mut watches = Vec::new();
    for node in cluster.nodes() {
        for version in [2, 3, 4] {
            let mut watch = RawWatch::open(node, version, "s/").await;
            watch.until(|state| state.deleted).await.unwrap();
            watches.push((version, watch));
        }
    }

    let policy = RetentionPolicy::new("s/").with_tombstone_age(Duration::from_millis(1));
    client.set_retention(&policy).await.unwrap();
    eventually("the tombstone expires", async || {
        let bounds = client.bounds(std::slice::from_ref(&name), Consistency::Strong).await.unwrap();
        bounds.shards[0].is_none().then_some(())
    })
    .await;
    let fresh = shard("s/fresh");
    client.append(&fresh, "new".into()).await.unwrap();
    for (_, watch) in &mut watches {
        watch.until(|state| state.name == fresh).await.unwrap();
    }

    client.append(&name, "new".into()).await.unwrap();
    for (version, watch) in &mut watches {
        match watch.until(|state| state.name == name && !state.deleted).await {
            Ok(state) => assert_eq!(*version, 4, "the client would skip {state:?}"),
            // Older clients hand this error to the application. After most others, they resume elsewhere.
            Err(Error::InvalidArgument(why)) => assert!(*version < 4 && why.contains("s/reused"), "{why}"),
            Err(other) => panic!("{other}"),
        }
    }
}
