//! Elections among nodes that authenticate each other over TLS.

use std::fs;
use std::path::Path;

use headwater_protocol::status::Role;
use headwater_tests::cluster::Cluster;
use headwater_tests::internal::{ClusterExt, cli};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::{FLUSHED, TIMEOUT, finish, replace_paused_rw, start_load};
use crate::fixtures::read_leases::until_lease_read;

/// Writes a secret, a users file and certificates to `dir`. Returns the flags that name them.
fn security_files(dir: &Path) -> [(&'static str, String); 5] {
    let mut params = CertificateParams::new([]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let user = cli("--json user ann --role reader").run_blocking().json();
    [
        ("secret-file", "a secret of the nodes alone\n".to_owned()),
        ("users", user["entry"].as_str().unwrap().to_owned()),
        ("tls-cert", params.signed_by(&key, &authority).unwrap().pem()),
        ("tls-key", key.serialize_pem()),
        ("tls-ca", authority.pem()),
    ]
    .map(|(flag, text)| {
        fs::write(dir.join(flag), text).unwrap();
        (flag, dir.join(flag).display().to_string())
    })
}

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
