//! The time from a fault of the RW to the next acknowledged write, with etcd.

use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_harness::cluster::{Node, eventually};
use headwater_harness::proxy::{Mode, Proxy};
use headwater_tests::etcd::Etcd;

use crate::shown;
use crate::workload::shard;

/// The timeout of each attempt to write. It bounds what a silent node adds to the result.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Frozen,
    /// The other nodes cannot reach it, but it reaches etcd.
    Isolated,
}

pub(crate) async fn measure(mut nodes: Vec<Node>, rounds: usize) {
    let etcd = Etcd::start().await;
    let mut proxies = Vec::new();
    for node in &mut nodes {
        node.kill();
        node.set("etcd", etcd.endpoint()).set("commit", "flushed 1").unset("checkpoint-bytes");
        proxies.push(Proxy::start(node.address()).await);
    }
    for fault in [Fault::Killed, Fault::Frozen, Fault::Isolated] {
        if matches!(fault, Fault::Isolated) {
            // Only now: a proxy accepts connections for a node that is down.
            for (node, proxy) in nodes.iter_mut().zip(&proxies) {
                // `rw` would lead around the proxy.
                node.set("advertise", proxy.address()).set("transport", "tcp").unset("rw");
            }
            for i in 0..nodes.len() {
                settled(&mut nodes).await;
                nodes[i].kill();
            }
        }
        let mut times = Vec::new();
        for _ in 0..rounds {
            let rw = settled(&mut nodes).await;
            let began = Instant::now();
            match fault {
                Fault::Killed => nodes[rw].kill(),
                Fault::Frozen => nodes[rw].pause(),
                Fault::Isolated => proxies[rw].set(Mode::Held),
            }
            first_write(nodes.iter().filter(|node| node.name() != nodes[rw].name())).await;
            times.push(began.elapsed().as_secs_f64());
            match fault {
                Fault::Killed => {}
                Fault::Frozen => nodes[rw].resume(),
                Fault::Isolated => proxies[rw].set(Mode::Open),
            }
        }
        println!("automatic failover to first write, RW {fault:?}, s: {}", shown(times));
    }
}

/// Starts the nodes that are down, and waits until all follow one RW that commits. Returns its index.
async fn settled(nodes: &mut [Node]) -> usize {
    for node in nodes.iter_mut() {
        if !node.is_running() {
            node.start().await;
        }
    }
    let look = || async {
        let mut rws = Vec::new();
        for (i, node) in nodes.iter().enumerate() {
            let status = node.open(ATTEMPT_TIMEOUT).await.ok()?.status(ATTEMPT_TIMEOUT).await.ok()?;
            match &status.upstream {
                None => rws.push(i),
                Some(upstream) if upstream.connected && upstream.lease_ms > 0 => {}
                Some(_) => return None,
            }
        }
        rws.pop().filter(|_| rws.is_empty())
    };
    let rw = eventually("one node is the RW and the others follow it", look).await;
    first_write(nodes.iter()).await;
    // Lets the ROs return to their idle poll interval.
    tokio::time::sleep(Duration::from_secs(1)).await;
    rw
}

async fn first_write(nodes: impl Iterator<Item = &Node> + Clone) {
    let write = async |node: &Node| {
        let connection = node.open(ATTEMPT_TIMEOUT).await.ok()?;
        connection.status(ATTEMPT_TIMEOUT).await.ok().filter(|status| status.upstream.is_none())?;
        node.client(Duration::from_secs(1)).await.append(&shard(0), Bytes::from_static(b"after")).await.ok()
    };
    eventually("a node acknowledges a write", async || {
        for node in nodes.clone() {
            if write(node).await.is_some() {
                return Some(());
            }
        }
        None
    })
    .await;
}
