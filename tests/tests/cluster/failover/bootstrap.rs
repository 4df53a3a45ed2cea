//! `rw-node` with an empty data directory (F1).

use std::fs;
use std::process::Command;

use headwater_client::Promotion;
use headwater_protocol::Epoch;
use headwater_protocol::status::Role;
use headwater_tests::cluster::{Cluster, Node, eventually, free_port};
use headwater_tests::kit::{ClusterExt, NodeExt, until_new_rw};
use headwater_tests::promotion::{hand_over, promote};

use super::{append_everywhere, assert_entries, start};

#[tokio::test(flavor = "multi_thread")]
async fn f1_the_first_node_joins_after_losing_its_disk() {
    let mut cluster = start(&[("commit", "received 1")]).await;
    let epoch = hand_over(&cluster.client().await, "ro0").await.epoch;
    cluster.rw.kill();
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    // A slow node is not an absent one.
    cluster.ros[1].pause();
    cluster.rw.set("rw", cluster.ros[1].address()).spawn();
    cluster.rw.logged("waiting for a peer").await;
    cluster.ros[1].resume();
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    cluster.settled(epoch).await;
    assert_entries(&cluster, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f1_an_empty_node_waits_for_peers_that_are_down() {
    let mut cluster = start(&[("commit", "flushed 1")]).await;
    let peers = cluster.nodes().map(Node::address).collect::<Vec<_>>().join(", ");
    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(Node::kill);
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    cluster.rw.set("peers", peers).spawn();
    cluster.rw.logged("waiting for a peer").await;
    cluster.rw.shut_down().await;
    cluster.rw.spawn();
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    cluster.settled(promote(&cluster.client().await, &Promotion::default()).await.epoch).await;
    assert_entries(&cluster, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f1_without_peers_an_emptied_rw_hears_its_ros_or_its_successor() {
    let mut cluster = start(&[("commit", "flushed 1")]).await;
    cluster.until_all_count().await;
    for has_successor in [false, true] {
        cluster.rw.kill();
        fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
        cluster.rw.set("peers", "").start().await;
        assert_eq!(cluster.rw.status().await.role, Role::Ro);
        if !has_successor {
            promote(&cluster.client().await, &Promotion::default()).await;
        }
        until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::new(1)).await;
        assert_entries(&cluster, 5).await;
    }
}

/// The other RO's follower waits for the frozen one for longer than the emptied RW listens.
#[tokio::test(flavor = "multi_thread")]
async fn f1_one_ro_suffices_to_stop_an_emptied_rw_while_the_other_hangs() {
    let mut cluster = start(&[("commit", "flushed 1")]).await;
    cluster.ros[0].pause();
    for _ in 0..3 {
        cluster.rw.kill();
        fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
        cluster.rw.set("peers", "").start().await;
        assert_eq!(cluster.rw.status().await.role, Role::Ro);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f1_clients_and_new_nodes_wait_for_an_rw_that_is_still_listening() {
    let mut cluster = Cluster::stopped(&["tcp", "tcp"]);
    cluster.rw.set("peers", "").spawn();
    cluster.rw.logged("listening for the nodes of an existing cluster").await;
    cluster.ros[0].spawn();
    // It must not take the other for an empty RO, and bootstrap too.
    cluster.ros[1].run("rw-node").spawn();
    cluster.rw.cli("append first entry").expect_json(0).await;
    assert_eq!(until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::NONE).await.0, "rw");
}

/// Resolves every name to the IP addresses in `HOSTS`, in that order.
const RESOLVER: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    char *rest = strdupa(getenv("HOSTS"));
    for (char *host; (host = strsep(&rest, " ")); found = &(*found)->ai_next)
        if (next(host, service, hints, found)) abort();
    return 0;
}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn f1_every_host_behind_one_name_in_peers_is_asked() {
    let mut cluster = Cluster::stopped(&["tcp", "tcp"]);
    let [source, library] = ["resolver.c", "resolver.so"].map(|name| cluster.dir.path().join(name));
    fs::write(&source, RESOLVER).unwrap();
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(compiled.unwrap().success());
    let port = free_port();
    let mut hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    for node in cluster.nodes_mut() {
        // A resolver puts its own host first.
        node.listen_at(&format!("{}:{port}", hosts[0]));
        node.set_variable("LD_PRELOAD", &library).set_variable("HOSTS", hosts.join(" "));
        node.unset("rw").set("peers", format!("voters:{port}")).set("commit", "flushed 1").spawn();
        hosts.rotate_left(1);
    }
    until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::NONE).await;
    cluster.until_all_count().await;
    append_everywhere(&cluster).await;

    let earlier_log = cluster.rw.log().len();
    cluster.nodes_mut().for_each(Node::kill);
    for emptied in [&cluster.rw, &cluster.ros[0]] {
        fs::remove_dir_all(emptied.data_dir()).unwrap();
    }
    cluster.ros[0].start().await;
    cluster.rw.spawn();
    let waits = async || {
        cluster.rw.log()[earlier_log..].contains(&format!("voters:{port} at 127.0.0.3")).then_some(())
    };
    eventually("it waits for the third host", waits).await;
    cluster.ros[1].start().await;
    cluster.rw.ready().await;
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
}

#[tokio::test]
async fn a_peer_with_an_invalid_port_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("peers", "localhost:port").spawn();
    assert!(!node.exited().await.success());
    assert!(node.log().contains("peers") && node.log().contains("not \"localhost:port\""), "{}", node.log());
}
