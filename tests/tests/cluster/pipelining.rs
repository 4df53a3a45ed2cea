//! Reads that arrive together: they share a fetch and a freshness check, and each still gets its own result.

mod writes;

use bytes::{Bytes, BytesMut};
use headwater_protocol::Consistency::{self, AtLeast, Eventual, Strong};
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::{Error, Lsn, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::flags::{LARGE_ENTRIES, LONG_LEASES};
use headwater_tests::kit::{append_numbered, assert_head};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixtures::read_leases::add_holder;

const LONG_MS: u32 = 600_000;

struct Pipeline(TcpStream, BytesMut);

impl Pipeline {
    /// Sends heads with these shards, levels and deadlines in one write. Their ids are their indexes.
    async fn send(node: &Node, heads: &[(&str, Consistency, u32)]) -> Pipeline {
        let requests = heads.iter().map(|&(shard, consistency, deadline_ms)| {
            (Request::Head { shard: ShardName::new(shard).unwrap(), consistency }, deadline_ms)
        });
        Pipeline::send_requests(node, requests).await
    }

    async fn send_requests(node: &Node, requests: impl Iterator<Item = (Request, u32)>) -> Pipeline {
        let (mut stream, mut bytes) = (TcpStream::connect(node.address()).await.unwrap(), BytesMut::new());
        stream.write_all(&frame::opening(CLIENT)).await.unwrap();
        stream.read_exact(&mut [0; OPENING_BYTES]).await.unwrap();
        for (id, (request, deadline_ms)) in (0..).zip(requests) {
            RequestFrame { id, deadline_ms, request }.encode(&mut bytes);
        }
        stream.write_all(&bytes).await.unwrap();
        Pipeline(stream, BytesMut::new())
    }

    /// The next `count` responses, which must have the ids from `first` on, in that order.
    async fn responses(&mut self, first: u64, count: usize) -> Vec<Response> {
        let mut frames = Vec::new();
        while frames.len() < count {
            match frame::split(&mut self.1, usize::MAX).unwrap() {
                Some(frame) => frames.push(frame),
                None => assert!(
                    tokio::time::timeout(PATIENCE, self.0.read_buf(&mut self.1)).await.unwrap().unwrap() > 0
                ),
            }
        }
        frames.sort_by_key(|frame| frame.id);
        assert_eq!(
            Vec::from_iter(frames.iter().map(|frame| frame.id)),
            Vec::from_iter((first..).take(count))
        );
        frames.into_iter().map(|frame| Response::decode(frame.kind, frame.body).unwrap()).collect()
    }

    /// Like [`Pipeline::responses`], for heads.
    async fn receive(&mut self, first: u64, count: usize) -> Vec<Result<Option<Bytes>, Error>> {
        let result = |response| match response {
            Response::Head { entry, .. } => Ok(entry.map(|entry| entry.data)),
            Response::Error(error) => Err(error),
            other => panic!("{other:?}"),
        };
        self.responses(first, count).await.into_iter().map(result).collect()
    }

    async fn assert_behind(&mut self, first: u64, count: usize) {
        for result in self.receive(first, count).await {
            assert!(matches!(result, Err(Error::ReplicaBehind { .. })), "{result:?}");
        }
    }
}

#[tokio::test]
async fn every_head_of_a_burst_is_current_and_counted() {
    let mut cluster = Cluster::start(&[&LONG_LEASES[..], &LARGE_ENTRIES].concat(), &["tcp", "shm"]).await;
    let holder = cluster.ro("holder", cluster.rw.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    let large = Bytes::from(vec![7; 100_000]);
    let rw = cluster.rw.connect().await;
    rw.compare_and_set(&ShardName::new("large").unwrap(), None, large.clone(), PATIENCE).await.unwrap();
    // More than a connection's requests in flight, and more data than its output buffer.
    let shards =
        Vec::from_iter((0..5000).map(|n| if n % 200 == 0 { "large" } else { ["a", "a", "missing"][n % 3] }));
    for (seqno, node) in (0..).zip(cluster.nodes()) {
        let before = node.status().await;
        append_numbered(&cluster.rw, "a", seqno).await;
        let mut pipeline =
            Pipeline::send(node, &Vec::from_iter(shards.iter().map(|shard| (*shard, Strong, LONG_MS)))).await;
        for (shard, head) in shards.iter().zip(pipeline.receive(0, shards.len()).await) {
            let expected = if *shard == "large" { large.clone() } else { format!("a/{seqno}").into() };
            assert_eq!(head, Ok((*shard != "missing").then_some(expected)), "{}", node.name());
        }
        let [before, after] = [before, node.status().await]
            .map(|status| [status.served.values().sum::<u64>(), status.timings["read"].counts.iter().sum()]);
        assert_eq!(after, before.map(|count| count + 5000), "{}", node.name());
    }
}

#[tokio::test]
async fn a_batch_that_waits_for_a_frozen_rw_delays_nothing_and_ends_with_its_deadline_the_rw_or_the_node() {
    let cluster = Cluster::start(&[("lease", "60s")], &["tcp"]).await;
    let (rw, ro) = (&cluster.rw, &cluster.ros[0]);
    append_numbered(rw, "a", 0).await;
    assert_head(ro, "a", 0).await;
    let found = vec![Ok(Some(Bytes::from("a/0"))); 10];
    for resumes in [true, false] {
        rw.pause();
        let levels =
            [(Strong, LONG_MS), (Eventual, LONG_MS), (Strong, 1000), (AtLeast(Lsn::new(1 << 50)), 1000)];
        let mut pipeline =
            Pipeline::send(ro, levels.map(|(level, ms)| [("a", level, ms); 10]).as_flattened()).await;
        assert_eq!(pipeline.receive(10, 10).await, found);
        pipeline.assert_behind(20, 20).await;
        if resumes {
            rw.resume();
            assert_eq!(pipeline.receive(0, 10).await, found);
        } else {
            ro.terminate();
            assert_eq!(pipeline.receive(0, 10).await, vec![Err(Error::Stopping); 10]);
        }
    }
}

#[tokio::test]
async fn e3_no_run_of_strong_heads_is_served_without_a_lease() {
    let cluster = Cluster::start(&[("commit", "flushed:1"), ("lease", "200ms")], &["shm"]).await;
    append_numbered(&cluster.rw, "a", 0).await;
    for (node, frozen) in [(&cluster.ros[0], &cluster.rw), (&cluster.rw, &cluster.ros[0])] {
        frozen.pause();
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        Pipeline::send(node, &[("a", Strong, 50); 10]).await.assert_behind(0, 10).await;
        frozen.resume();
    }
}
