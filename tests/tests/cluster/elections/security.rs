//! Elections among nodes that authenticate each other over TLS.

use headwater_protocol::status::Role;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::ClusterExt;

use super::{FLUSHED, TIMEOUT, finish, replace_paused_rw, start_load};
use crate::fixtures::read_leases::until_lease_read;
use crate::fixtures::security::security_files;

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_rw_is_replaced_with_tls_users_and_read_leases() {
    let dir = tempfile::tempdir().unwrap();
    let files = security_files(dir.path());
    // An RO on shared memory takes no read lease.
    let mut flags = vec![FLUSHED, TIMEOUT, ("read-lease", "on"), ("transport", "tcp")];
    flags.extend(files.iter().map(|(flag, path)| (*flag, path.as_str())));
    let cluster = Cluster::start_of_equals(&flags, &["tcp", "tcp"]).await;
    cluster.until_all_count().await;
    for ro in &cluster.ros {
        until_lease_read(ro).await;
    }
    let load = start_load(&cluster).await;
    replace_paused_rw(&cluster, &load).await;
    for node in cluster.nodes() {
        if node.status().await.role == Role::Ro {
            until_lease_read(node).await;
        }
    }
    finish(&cluster, load).await;
}
