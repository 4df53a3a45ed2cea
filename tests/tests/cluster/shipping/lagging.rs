//! Strong reads on an RO whose log is held back. The long lease keeps the link and the epoch lease alive meanwhile.

use std::time::Duration;

use headwater_client::Commit;
use headwater_protocol::Consistency::Strong;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{ClusterExt, append_numbered, append_to, committed, shard};
use headwater_tests::proxy::{Mode, Proxy};

use super::many_replicas::head;
use super::*;

const FLAGS: [(&str, &str); 4] =
    [("lease", "16s"), ("segment-bytes", "1MiB"), ("ring-bytes", "16MiB"), ("entry-bytes-max", "256KiB")];
/// Only the connection that carries the log has carried this much.
const LOG_IS_HELD: Mode = Mode::HeldAfter(50_000);

/// Starts the RW, and an RO that reaches it through the proxy.
async fn start_behind_proxy(cluster: &mut Cluster) -> Proxy {
    let proxy = Proxy::start(cluster.rw.address()).await;
    cluster.rw.set_flags(&FLAGS).set("advertise", proxy.address()).start().await;
    let mut ro = cluster.ro("ro0", proxy.address(), "tcp");
    ro.start().await;
    ro.attached().await;
    cluster.ros.push(ro);
    proxy
}

#[tokio::test(flavor = "multi_thread")]
async fn r9_a_large_commit_delays_only_the_reads_of_its_own_shards() {
    let mut cluster = Cluster::stopped(&[]);
    let disk = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    cluster.rw.set("shard-slots", 1).set("page-slots", 1);
    let proxy = start_behind_proxy(&mut cluster).await;
    let writer = cluster.rw.unrecorded_client().await;
    let ro = &cluster.ros[0];
    let before = append_to(&writer, &["quiet", "other"]).await;
    assert_eq!(head(ro, "quiet", Strong).await, Some(0));

    // The RO receives the commit, but not the news that it has committed.
    disk.set_disk_hangs(true);
    let commit = (0..3000).fold(Commit::new(), |commit, n| commit.append(&shard(&format!("bulk/{n}")), "x"));
    tokio::join!(committed(&writer, commit), async {
        ro.until("it has the commit", |status| status.positions.received > Some(before.advance(50_000)))
            .await;
        proxy.set(LOG_IS_HELD);
        disk.set_disk_hangs(false);
    });

    assert_eq!(head(ro, "quiet", Strong).await, Some(0));
    assert_eq!(head(ro, "never written", Strong).await, None);
    let waited = ro.direct().await.head(&shard("bulk/7"), Strong, Duration::from_millis(200)).await;
    assert!(waited.is_err(), "{waited:?}");
    proxy.set(Mode::Open);
    assert_eq!(head(ro, "bulk/7", Strong).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn s8_little_log_is_queued_for_a_slow_link_and_reads_overtake_it() {
    let mut cluster = Cluster::stopped(&[]);
    let proxy = start_behind_proxy(&mut cluster).await;
    let before = append_numbered(&cluster.rw, "quiet", 0).await;
    proxy.set(LOG_IS_HELD);
    write_two_ring_buffers(&cluster, 4 << 20).await;

    assert_eq!(head(&cluster.ros[0], "quiet", Strong).await, Some(0));
    let queued = cluster.rw.status().await.replicas[0].shipped.since(before);
    assert!(queued < 1 << 20, "the next heartbeat would wait behind {queued} bytes");
    proxy.set(Mode::Open);
    assert_the_ro_has_the_log(&cluster).await;
}
