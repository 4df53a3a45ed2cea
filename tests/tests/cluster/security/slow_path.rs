//! Connections whose set-up takes longer than any of the client's timeouts, although each step is shorter.

use std::time::Duration;

use headwater_client::{Client, Options};
use headwater_harness::delay::DelayProxy;
use headwater_tests::kit::{cli, shard};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_client_connects_with_tls_and_authentication() {
    let files = Files::new();
    let mut node = files.rw();
    node.start().await;
    let far = DelayProxy::start(node.address(), Duration::from_millis(300)).unwrap();
    let identity = node.identity();
    // As a node connects to its peers. The timeout covers each of the four round trips, but not their sum.
    let farther = DelayProxy::start(node.address(), Duration::from_millis(700)).unwrap();
    let peer = async {
        Connection::open_as(&identity, farther.address(), Duration::from_millis(2500)).await.unwrap()
    };
    let client = async {
        let options = Options {
            nodes: vec![far.address().into()],
            identity: identity.clone(),
            deadline: PATIENCE,
            ..Options::default()
        };
        let client = Client::connect(options).await.unwrap();
        client.compare_and_set(&shard("s"), None, "far".into()).await.unwrap();
    };
    let (peer, ()) = tokio::join!(peer, client);
    let head = peer.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "far");
}

/// Resolves every name to the loopback address, after longer than any step may take.
const SLOW_RESOLVER: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    usleep(2500000);
    return next("127.0.0.1", service, hints, found);
}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_name_lookup_is_not_restarted() {
    let cluster = Cluster::start(&[], &[]).await;
    let [source, library] = ["resolver.c", "resolver.so"].map(|name| cluster.dir.path().join(name));
    fs::write(&source, SLOW_RESOLVER).unwrap();
    let compiled =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl").status();
    assert!(compiled.unwrap().success());
    let address = cluster.rw.address().replace("127.0.0.1", "localhost");
    let status = cli("--deadline 30s status").nodes(&address).variables(&[("LD_PRELOAD", library)]);
    status.run().await.expect_code(0);
}
