//! The time from the RW's death to the next acknowledged write, with etcd.

use std::time::Instant;

use headwater_client::Client;
use headwater_harness::cluster::{Node, eventually};
use headwater_tests::etcd::Etcd;

use crate::{first_write, shown};

pub(crate) async fn measure(mut nodes: Vec<Node>, writer: &Client, rounds: usize) {
    let etcd = Etcd::start().await;
    let mut promotions = Vec::new();
    for node in &mut nodes {
        node.kill();
        node.set("etcd", etcd.endpoint()).unset("checkpoint-bytes");
    }
    for node in &mut nodes {
        node.spawn();
    }
    for _ in 0..rounds {
        for node in &mut nodes {
            node.ready().await;
        }
        let look = || async {
            let mut rw = None;
            for (i, node) in nodes.iter().enumerate() {
                let status = node.status().await;
                match &status.upstream {
                    None => rw = Some(i),
                    Some(upstream) if upstream.connected && upstream.lease_ms > 0 => {}
                    Some(_) => return None,
                }
            }
            rw
        };
        let rw = eventually("one node is the RW and the others follow it", look).await;
        first_write(writer).await;
        nodes[rw].kill();
        let began = Instant::now();
        first_write(writer).await;
        promotions.push(began.elapsed().as_secs_f64());
        nodes[rw].spawn();
    }
    println!("automatic failover to first write, s: {}", shown(promotions));
}
