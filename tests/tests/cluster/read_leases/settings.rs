//! The settings and the states that they lead to.

use headwater_protocol::status::ReadLeaseState;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::kit::{append_numbered, assert_head};

use super::assert_fetches;
use crate::fixtures::read_leases::grants;

#[tokio::test(flavor = "multi_thread")]
async fn read_leases_are_off_by_default() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    append_numbered(&cluster.rw, "s", 0).await;
    assert_fetches(&cluster.ros[0], "s", 0).await;
    let lease = cluster.ros[0].status().await.read_lease.unwrap();
    assert_eq!((lease.state, lease.remaining_ms), (ReadLeaseState::Off, 0));
    let grants = grants(&cluster.rw).await;
    assert_eq!((grants.duration_ms, grants.holders), (100, vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_memory_link_needs_no_lease() {
    let cluster = Cluster::start_of_equals(&[("read-lease", "on")], &["shm"]).await;
    append_numbered(&cluster.rw, "s", 0).await;
    assert_head(&cluster.ros[0], "s", 0).await;
    cluster.ros[0].until_read_lease(ReadLeaseState::Unneeded).await;
    assert_eq!(grants(&cluster.rw).await.holders, []);
}

/// Either role rejects both settings, because a node can change its role.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_values_are_rejected_with_the_name_of_the_setting() {
    for (flag, value, hint) in [
        ("read-lease", "maybe", "off"),
        ("read-lease-duration", "0s", "20ms to 10s"),
        ("read-lease-duration", "19ms", "20ms to 10s"),
        ("read-lease-duration", "10001ms", "20ms to 10s"),
        ("read-lease-duration", "soon", "soon"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let rw = Node::rw(dir.path(), "rw");
        let ro = Node::ro(dir.path(), "ro", rw.address(), "tcp");
        for mut node in [rw, ro] {
            node.set(flag, value).spawn();
            assert_eq!(node.exited().await.code(), Some(1), "--{flag} {value}");
            let error = node.log();
            assert!(
                error.replace('_', "-").contains(flag) && error.contains(hint),
                "--{flag} {value}: {error}"
            );
        }
    }
}
