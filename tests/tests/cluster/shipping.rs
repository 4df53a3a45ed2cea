//! Log shipping to an RO that stalls while the RW's ring buffer wraps around.

use bytes::Bytes;
use headwater_client::Cas;
use headwater_protocol::{Consistency, ShardName};
use headwater_tests::cluster::{Cluster, PATIENCE};
use headwater_tests::internal::NodeExt;
use headwater_tests::snapshot::snapshot;

const RING_BYTES: usize = 16 << 20;
const ENTRY_BYTES: usize = 250_000;

/// Stops the RO while the RW writes two ring buffers, and checks that it then has the RW's state and log.
async fn lap_a_stopped_ro(transport: &str, ring_bytes: usize) -> Cluster {
    let ring = ring_bytes.to_string();
    let flags =
        [("lease", "30s"), ("ring-bytes", &ring), ("entry-bytes-max", "256KiB"), ("segment-bytes", "1MiB")];
    let cluster = Cluster::start(&flags, &[transport]).await;
    let (rw, ro) = (cluster.rw.connect().await, &cluster.ros[0]);
    let (shard, mut head) = (ShardName::new("s").unwrap(), None);
    ro.pause();
    for n in 0..=2 * ring_bytes / ENTRY_BYTES {
        let data = Bytes::from(vec![n as u8; ENTRY_BYTES]);
        let Cas::Committed(seqno, _) = rw.compare_and_set(&shard, head, data, PATIENCE).await.unwrap() else {
            panic!("there is no other writer");
        };
        head = Some(seqno);
    }
    ro.resume();

    let end = cluster.rw.status().await.positions.visible.unwrap();
    cluster.rw.on_an_ros_disk(end).await;
    let expected = snapshot(&rw, Consistency::Strong, PATIENCE).await.unwrap();
    assert!(ro.state().await == expected);
    let [ours, theirs] =
        [&cluster.rw, ro].map(|node| headwater_wal::check_log(&node.data_dir(), |_, _, _, _| {}).unwrap());
    assert_eq!((theirs.end, theirs.chain, theirs.torn), (end, ours.chain, None));
    cluster
}

/// The ring buffer exceeds the socket buffers, so the shipper blocks in a send whose source is then overwritten.
#[tokio::test(flavor = "multi_thread")]
async fn s5_a_shipment_that_is_overwritten_during_its_send_is_resent() {
    let cluster = lap_a_stopped_ro("tcp", RING_BYTES).await;
    cluster.rw.logged("ring buffer overwritten during a shipment; resending").await;
    assert_eq!(cluster.rw.log().matches("RO attached").count(), 1, "the resend keeps the link");
}

#[tokio::test(flavor = "multi_thread")]
async fn s4_a_lapped_ro_catches_up_over_shm() {
    lap_a_stopped_ro("shm", RING_BYTES / 4).await;
}

mod rdma {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    async fn s4_a_lapped_ro_catches_up_over_verbs() {
        lap_a_stopped_ro("verbs", RING_BYTES / 8).await;
    }
}
