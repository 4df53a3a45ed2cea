//! Log shipping to an RO that stalls while the RW's ring buffer wraps around.

mod lagging;
mod many_replicas;

use bytes::Bytes;
use headwater_client::Cas;
use headwater_protocol::{Consistency, ShardName};
use headwater_tests::cluster::{Cluster, PATIENCE, eventually};
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::threads::{Trace, named};
use headwater_tests::snapshot::snapshot;

const RING_BYTES: usize = 16 << 20;
const ENTRY_BYTES: usize = 250_000;

async fn start(transport: &str, ring_bytes: usize, more: &[(&'static str, &str)]) -> Cluster {
    let ring = ring_bytes.to_string();
    let flags =
        [("lease", "30s"), ("ring-bytes", &ring), ("entry-bytes-max", "256KiB"), ("segment-bytes", "1MiB")];
    Cluster::start_of_equals(&[&flags, more].concat(), &[transport]).await
}

/// Stops the RO while the RW writes two ring buffers.
async fn lap_a_stopped_ro(cluster: &Cluster, ring_bytes: usize) {
    cluster.ros[0].pause();
    write_two_ring_buffers(cluster, ring_bytes).await;
    cluster.ros[0].resume();
    assert_the_ro_has_the_log(cluster).await;
}

async fn write_two_ring_buffers(cluster: &Cluster, ring_bytes: usize) {
    let rw = cluster.rw.connect().await;
    let shard = ShardName::new("s").unwrap();
    let mut head = None;
    for n in 0..=2 * ring_bytes / ENTRY_BYTES {
        let data = Bytes::from(vec![n as u8; ENTRY_BYTES]);
        let Cas::Committed(seqno, _) = rw.compare_and_set(&shard, head, data, PATIENCE).await.unwrap() else {
            panic!("there is no other writer");
        };
        head = Some(seqno);
    }
}

/// Checks that the RO gets the RW's state and log.
async fn assert_the_ro_has_the_log(cluster: &Cluster) {
    let rw = cluster.rw.connect().await;
    let ro = &cluster.ros[0];
    let end = cluster.rw.status().await.positions.visible.unwrap();
    cluster.rw.on_an_ros_disk(end).await;
    let expected = snapshot(&rw, Consistency::Strong, PATIENCE).await.unwrap();
    assert!(ro.state().await == expected);
    let [ours, theirs] =
        [&cluster.rw, ro].map(|node| headwater_wal::check_log(&node.data_dir(), |_, _, _, _| {}).unwrap());
    assert_eq!((theirs.end, theirs.chain, theirs.torn), (end, ours.chain, None));
}

/// The ring buffer exceeds the socket buffers, so the link has to keep a shipment back.
#[tokio::test(flavor = "multi_thread")]
async fn s4_a_lapped_ro_catches_up_over_tcp_with_and_without_tls() {
    let dir = tempfile::tempdir().unwrap();
    let files = crate::fixtures::security::security_files(dir.path());
    let tls = Vec::from_iter(files.iter().map(|(flag, path)| (*flag, path.as_str())));
    for flags in [&[], &tls[..]] {
        let cluster = start("tcp", RING_BYTES, flags).await;
        lap_a_stopped_ro(&cluster, RING_BYTES).await;
        assert_eq!(cluster.rw.log().matches("RO attached").count(), 1);
    }
}

/// Only shipments from the ring buffer use `sendmsg`. The first is held until its source has been overwritten.
#[tokio::test(flavor = "multi_thread")]
async fn s5_a_shipment_that_is_overwritten_during_its_send_is_resent() {
    let cluster = start("tcp", RING_BYTES / 4, &[]).await;
    let shipper = named(cluster.rw.pid(), &["ship-awaited"]);
    let Some(stalled) = Trace::attach(&shipper, "inject=sendmsg:delay_enter=600s").await else { return };
    let rw = cluster.rw.connect().await;
    rw.compare_and_set(&ShardName::new("first").unwrap(), None, "x".into(), PATIENCE).await.unwrap();
    let is_held = async || stalled.output().contains("sendmsg(").then_some(());
    eventually("the shipment is held", is_held).await;
    write_two_ring_buffers(&cluster, RING_BYTES / 4).await;
    drop(stalled);
    assert_the_ro_has_the_log(&cluster).await;
    cluster.rw.logged("ring buffer overwritten during a shipment; resending").await;
    assert_eq!(cluster.rw.log().matches("RO attached").count(), 1, "the resend keeps the link");
}

#[tokio::test(flavor = "multi_thread")]
async fn s4_a_lapped_ro_catches_up_over_shm() {
    lap_a_stopped_ro(&start("shm", RING_BYTES / 4, &[]).await, RING_BYTES / 4).await;
}

mod rdma {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    async fn s4_a_lapped_ro_catches_up_over_verbs() {
        lap_a_stopped_ro(&start("verbs", RING_BYTES / 8, &[]).await, RING_BYTES / 8).await;
    }
}
