//! Read leases, rules L1 to L13 of `docs/internals/rules.md`. This file has the shared helpers.
//!
//! Most tests use a long epoch lease, so that only the read lease rules can prevent a stale read.

mod epochs;
mod failures;
mod reads;
mod settings;

use headwater_client::Cas;
use headwater_protocol::Consistency::Strong;
use headwater_protocol::status::{ReadLeaseGrants, ReadLeaseState};
use headwater_protocol::{Lsn, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, lease_reads};

use crate::support::shard;

/// RW settings under which neither lease expires on a busy machine.
const LONG_LEASES: [(&str, &str); 2] = [("lease", "30s"), ("read-lease-duration", "10s")];

/// Starts `ro` with read leases on, waits until it holds one, and adds it to the cluster.
pub(crate) async fn add_holder(cluster: &mut Cluster, mut ro: Node) {
    ro.set("read-lease", "on").start().await;
    ro.attached().await;
    ro.until_read_lease(ReadLeaseState::Held).await;
    cluster.ros.push(ro);
}

/// An RW with [`LONG_LEASES`] and one holder.
async fn cluster_with_holder() -> Cluster {
    let mut cluster = Cluster::start(&LONG_LEASES, &[]).await;
    let holder = cluster.ro("holder", cluster.rw.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    cluster
}

pub(crate) async fn grants(rw: &Node) -> ReadLeaseGrants {
    rw.report().await.read_lease_grants.expect("an RW reports its grants")
}

/// Commits entry `seqno` of a shard.
pub(crate) async fn append(rw: &Node, name: &str, seqno: u64) -> Lsn {
    let expected = seqno.checked_sub(1).map(|head| Seqno::new(head).unwrap());
    let data = format!("{name}/{seqno}").into();
    match rw.connect().await.compare_and_set(&shard(name), expected, data, PATIENCE).await.unwrap() {
        Cas::Committed(_, lsn) => lsn,
        other => panic!("{name} has only one writer: {other:?}"),
    }
}

/// Asserts that a strong read returns `seqno` as the head.
pub(crate) async fn assert_head(node: &Node, name: &str, seqno: u64) {
    let head = node.connect().await.head(&shard(name), Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.map(|entry| entry.seqno.get()), Some(seqno), "{name} on {}", node.name());
}

/// Asserts that once `lsn` is applied, the lease serves a head, a scan and a listing.
pub(crate) async fn assert_reads_without_fetch(holder: &Node, name: &str, lsn: Lsn) {
    let before = holder.until("it applies the write", |status| status.positions.applied >= Some(lsn)).await;
    let (reader, shard) = (holder.connect().await, shard(name));
    assert!(reader.head(&shard, Strong, PATIENCE).await.unwrap().entry.is_some());
    assert!(!reader.scan(&shard, Seqno::ZERO, 10, Strong, PATIENCE).await.unwrap().entries.is_empty());
    assert!(reader.shards("", "", 10, Strong, PATIENCE).await.unwrap().names.contains(&shard));
    let after = holder.status().await;
    assert_eq!((lease_reads(&after), after.fetches), (lease_reads(&before) + 3, before.fetches));
}

/// Asserts that a strong read fetches timestamps and returns `seqno` as the head.
async fn assert_fetches(ro: &Node, name: &str, seqno: u64) {
    let before = ro.status().await;
    assert_head(ro, name, seqno).await;
    let after = ro.status().await;
    assert!(after.fetches > before.fetches, "{after:?}");
    assert_eq!(lease_reads(&after), lease_reads(&before));
}

/// Waits until `ro` has a lease and serves a read under it.
pub(crate) async fn until_lease_read(ro: &Node) {
    let before = lease_reads(&ro.until_read_lease(ReadLeaseState::Held).await.status);
    let reader = ro.connect().await;
    eventually("a read is served under the lease", async || {
        reader.head(&shard("idle"), Strong, PATIENCE).await.unwrap();
        (lease_reads(&ro.status().await) > before).then_some(())
    })
    .await;
}
