//! Read leases, rules L1 to L13 of `docs/internals/rules.md`.
//!
//! Most tests use a long epoch lease, so that only the read lease rules can prevent a stale read.

mod epochs;
mod failures;
mod reads;
mod settings;

use headwater_tests::cluster::{Cluster, Node, lease_reads};
use headwater_tests::kit::assert_head;
use headwater_tests::kit::flags::LONG_LEASES;

use crate::fixtures::read_leases::add_holder;

/// An RW with [`LONG_LEASES`] and one holder.
async fn cluster_with_holder() -> Cluster {
    let mut cluster = Cluster::start(&LONG_LEASES, &[]).await;
    let holder = cluster.ro("holder", cluster.rw.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    cluster
}

/// Asserts that a strong read fetches timestamps and returns `seqno` as the head.
async fn assert_fetches(ro: &Node, name: &str, seqno: u64) {
    let before = ro.status().await;
    assert_head(ro, name, seqno).await;
    let after = ro.status().await;
    assert!(after.fetches > before.fetches, "{after:?}");
    assert_eq!(lease_reads(&after), lease_reads(&before));
}
