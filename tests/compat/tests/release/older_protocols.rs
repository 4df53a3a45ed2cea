//! Nodes and clients of releases before protocol version 4 are refused, and block promotions. They are scripted.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use headwater_client::{Promotion, PromotionError};
use headwater_harness::cluster::{Cluster, PATIENCE};
use headwater_protocol::CommitMode;
use headwater_protocol::status::Role;
use headwater_tests::kit::ClusterExt;

use crate::replication::{Peer, message};
use crate::support::closed_address;

/// What follows the protocol's name in the preamble of release be823bd.
const VERSIONS_1_TO_3: [u8; 8] = [3, 0, 1, 0, 0, 0, 0, 0];

#[tokio::test]
async fn an_older_peer_learns_the_version_and_is_disconnected() {
    let cluster = Cluster::start(&[], &[]).await;
    for protocol in [b"HDWTRCLI", b"HDWTRREP"] {
        let mut stream = TcpStream::connect(cluster.rw.address()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(&[*protocol, VERSIONS_1_TO_3].concat()).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        assert_eq!(response, [*protocol, [4, 0, 4, 0, 0, 0, 0, 0]].concat());
    }
}

/// Responds to every preamble as release be823bd does.
fn run_older_node(address: &str) {
    let listener = TcpListener::bind(address).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut preamble = [0; 16];
            if stream.read_exact(&mut preamble).is_ok() {
                preamble[8..].copy_from_slice(&VERSIONS_1_TO_3);
                let _ = stream.write_all(&preamble);
            }
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn f4_a_member_with_an_older_protocol_blocks_elections_and_unforced_promotions() {
    let flags = [("commit", "flushed 1"), ("election-timeout", "1s")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp", "tcp"]).await;
    cluster.until_all_count().await;
    cluster.ros.iter_mut().for_each(|ro| ro.kill());
    cluster.rw.kill();
    run_older_node(cluster.rw.address());
    for ro in &mut cluster.ros {
        ro.start().await;
    }

    let refusal = format!("the member rw at {} supports protocol versions 1 to 3", cluster.rw.address());
    for ro in &cluster.ros {
        ro.logged(&refusal).await;
        assert_eq!(ro.status().await.role, Role::Ro);
    }
    let client = cluster.ros[0].client(PATIENCE).await;
    let error = client.promote(&Promotion::default()).await.unwrap_err();
    assert!(matches!(&error, PromotionError::OtherVersion { name, .. } if name == "rw"), "{error}");
    client.promote(&Promotion { force: true, ..Promotion::default() }).await.unwrap();
}

#[tokio::test]
async fn a_change_of_the_commit_mode_waits_until_every_member_is_upgraded() {
    let cluster = Cluster::start(&[], &[]).await;
    // Without `formats` in its hello, the list has this member as it has one that has not started since the upgrade.
    let (_reserved, closed) = closed_address();
    let mut hello = message("to-rw/hello");
    hello["address"] = closed.into();
    let mut peer = Peer::connect(&cluster.rw);
    peer.send(&hello);
    peer.receive("welcome");

    let client = cluster.unrecorded_client().await;
    let name = hello["name"].as_str().unwrap();
    let error = client.set_cluster_commit_mode(CommitMode::Local).await.unwrap_err().to_string();
    assert!(error.contains(&format!("{name} would not keep it")), "{error}");
    drop(peer);
    client.forget(name).await.unwrap();
    client.set_cluster_commit_mode(CommitMode::Local).await.unwrap();
}
