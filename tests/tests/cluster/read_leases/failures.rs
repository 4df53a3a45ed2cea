//! Holders that stop, crash, freeze, lose their link or fall behind.

use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::Consistency::Strong;
use headwater_protocol::status::ReadLeaseState;
use headwater_tests::cluster::{Cluster, Node, PATIENCE, assert_rejected_as_behind};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{NodeExt, append_numbered, assert_head, shard};
use headwater_tests::proxy::{Mode, Proxy};

use super::{assert_fetches, cluster_with_holder};
use crate::fixtures::read_leases::{add_holder, grants, until_lease_read};

/// A holder whose link passes through two proxies, so that each end can see a different fault.
struct Remote {
    cluster: Cluster,
    rw_side: Proxy,
    holder_side: Proxy,
    /// The mode of `holder_side` that blocks the log and the grants, but not fetches.
    fetches_only: Mode,
}

impl Remote {
    /// The shards `s` and `idle` have one entry each. `flags` are for the holder.
    async fn start(flags: &[(&'static str, &str)]) -> Remote {
        let leases = [("lease", "30s"), ("read-lease-duration", "2s")];
        let (mut cluster, rw_side) = Cluster::start_behind_proxy(&leases).await;
        let holder_side = Proxy::start(rw_side.address()).await;
        append_numbered(&cluster.rw, "idle", 0).await;
        append_numbered(&cluster.rw, "s", 0).await;
        let mut holder = cluster.ro("holder", holder_side.address(), "tcp");
        holder.set_flags(flags);
        add_holder(&mut cluster, holder).await;
        assert_head(&cluster.ros[0], "s", 0).await;
        // The first of the link's two connections carries the log.
        let fetches_only = Mode::HeldFromUpstream(holder_side.accepted() - 2);
        Remote { cluster, rw_side, holder_side, fetches_only }
    }

    fn holder(&self) -> &Node {
        &self.cluster.ros[0]
    }

    /// Commits entry 1 of `s`, which the holder cannot receive.
    async fn assert_write_waits_for_expiry(&self) {
        append_numbered(&self.cluster.rw, "s", 1).await;
        let grants = grants(&self.cluster.rw).await;
        assert!(grants.expirations > 0 && grants.holders.is_empty(), "{grants:?}");
    }

    async fn assert_recovers(&self) {
        self.rw_side.set(Mode::Open);
        self.holder_side.set(Mode::Open);
        assert_head(self.holder(), "s", 1).await;
        until_lease_read(self.holder()).await;
        append_numbered(&self.cluster.rw, "s", 2).await;
        assert_head(self.holder(), "s", 2).await;
    }
}

/// Asserts that an RO that lacks a committed write to `s` has no lease and rejects strong reads of `s`.
pub(super) async fn assert_no_stale_read(ro: &Node) {
    let (reader, shard) = (ro.connect().await, shard("s"));
    assert_rejected_as_behind(reader.head(&shard, Strong, Duration::from_millis(200))).await;
    assert_ne!(ro.status().await.read_lease.unwrap().state, ReadLeaseState::Held);
}

/// L2, L6: the RW sees the link close, while the holder sees only silence and keeps serving.
async fn reset_on_the_rw_side(flags: &[(&'static str, &str)]) {
    let remote = Remote::start(flags).await;
    remote.holder_side.set(Mode::Held);
    remote.rw_side.set(Mode::Cut);
    remote.cluster.rw.until("it drops the link", |status| status.replicas.is_empty()).await;
    remote.assert_write_waits_for_expiry().await;
    assert_no_stale_read(remote.holder()).await;
    assert!(remote.holder().status().await.upstream.unwrap().connected, "the reset reached the holder");
    remote.assert_recovers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_outlives_a_link_reset_on_the_rw_side() {
    reset_on_the_rw_side(&[]).await;
}

/// L2: this RO is not a member and does not count toward the commit quorum.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_without_a_data_directory_outlives_a_link_reset() {
    reset_on_the_rw_side(&[("data-dir", "none")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_after_a_holder_is_killed() {
    let mut remote = Remote::start(&[]).await;
    remote.cluster.ros[0].kill();
    remote.assert_write_waits_for_expiry().await;
    remote.cluster.ros[0].start().await;
    remote.assert_recovers().await;
}

/// L9: the holder resumes without any message from the RW, so only its clock can end the lease.
#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_holder_loses_its_lease_and_fetches() {
    let remote = Remote::start(&[]).await;
    remote.holder().pause();
    remote.holder_side.set(remote.fetches_only);
    remote.assert_write_waits_for_expiry().await;
    remote.holder().resume();
    assert_no_stale_read(remote.holder()).await;
    assert_fetches(remote.holder(), "idle", 0).await;
    remote.assert_recovers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_holder_loses_its_lease_and_fetches() {
    let remote = Remote::start(&[]).await;
    remote.holder_side.set(Mode::Held);
    remote.assert_write_waits_for_expiry().await;
    assert_no_stale_read(remote.holder()).await;
    remote.holder_side.set(remote.fetches_only);
    assert_fetches(remote.holder(), "idle", 0).await;
    remote.assert_recovers().await;
}

/// L5: the holder's requests arrive, but it receives neither the log nor its suspension.
#[tokio::test(flavor = "multi_thread")]
async fn a_one_way_partition_ends_renewals() {
    let remote = Remote::start(&[]).await;
    remote.holder_side.set(remote.fetches_only);
    remote.assert_write_waits_for_expiry().await;
    assert!(grants(&remote.cluster.rw).await.suspensions > 0);
    assert_no_stale_read(remote.holder()).await;
    remote.assert_recovers().await;
}

/// L5, L7: an RO stops receiving when 16 MiB wait for its disk, but its link still works.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_with_a_hung_disk_is_suspended_and_releases() {
    const WRITES: u64 = 24;
    let flags = [
        ("lease", "30s"),
        ("read-lease-duration", "4s"),
        ("entry-bytes-max", "1MiB"),
        ("ring-bytes", "32MiB"),
        ("segment-bytes", "32MiB"),
    ];
    let mut cluster = Cluster::start(&flags, &[]).await;
    append_numbered(&cluster.rw, "idle", 0).await;
    let mut holder = cluster.ro("holder", cluster.rw.address(), "tcp");
    let host = FaultyHost::of(&mut holder, cluster.dir.path());
    add_holder(&mut cluster, holder).await;
    let (writer, holder) = (cluster.rw.client(PATIENCE).await, &cluster.ros[0]);

    host.set_disk_hangs(true);
    for n in 0..WRITES {
        writer.append(&shard("s"), Bytes::from(vec![n as u8; 1 << 20])).await.unwrap();
    }
    // The suspension passes, but the RO cannot rejoin while it lags.
    holder.until_read_lease(ReadLeaseState::Waiting).await;
    let grants = grants(&cluster.rw).await;
    assert!(grants.suspensions > 0 && grants.expirations == 0, "{grants:?}");
    assert_no_stale_read(holder).await;
    assert_fetches(holder, "idle", 0).await;

    host.set_disk_hangs(false);
    assert_head(holder, "s", WRITES - 1).await;
    until_lease_read(holder).await;
}

/// L7.
#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_shutdown_releases_the_lease() {
    let mut cluster = cluster_with_holder().await;
    cluster.ros[0].shut_down().await;
    append_numbered(&cluster.rw, "s", 0).await;
    let grants = grants(&cluster.rw).await;
    assert_eq!((grants.expirations, grants.holders), (0, vec![]));
}
