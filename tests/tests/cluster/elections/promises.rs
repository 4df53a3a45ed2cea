//! What a command that has died leaves behind heals without an operator.

use headwater_protocol::Epoch;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::status::Role;
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::until_new_rw;
use uuid::Uuid;

use super::{FIRST, FLUSHED, TIMEOUT, append, finish, start, start_load, until_all_follow, until_served};

fn attempt() -> Pledge {
    Pledge { epoch: FIRST.next_term(), by: Uuid::max() }
}

async fn order(node: &Node, order: Order) {
    node.connect().await.order(&order, PATIENCE).await.unwrap();
}

/// The previous RW stays down, so it cannot roll the switchover back (F7).
#[tokio::test(flavor = "multi_thread")]
async fn an_election_finishes_a_switchover_whose_command_has_died() {
    let mut cluster = start(&[FLUSHED, TIMEOUT]).await;
    let load = start_load(&cluster).await;
    order(&cluster.rw, Order::StandDown(attempt())).await;
    for ro in &cluster.ros {
        order(ro, Order::Pledge(attempt())).await;
    }
    cluster.rw.until("it has stepped down", |status| status.role == Role::Ro).await;
    cluster.rw.kill();
    until_new_rw(&Vec::from_iter(&cluster.ros), attempt().epoch).await;
    until_served(&load).await;
    cluster.rw.start().await;
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ro_with_an_abandoned_promise_attaches_again() {
    let cluster = start(&[FLUSHED, TIMEOUT]).await;
    let load = start_load(&cluster).await;
    order(&cluster.ros[0], Order::Pledge(attempt())).await;
    until_served(&load).await;
    let (_, epoch) = until_all_follow(&cluster, Epoch::NONE).await;
    assert!(epoch > attempt().epoch, "{epoch}");
    finish(&cluster, load).await;
}

/// The RW cannot commit, and the remaining RO is no quorum. That RO also lacks the last acknowledged writes.
async fn lose_the_ro_that_has_not_promised(mut cluster: Cluster) {
    let load = start_load(&cluster).await;
    order(&cluster.ros[0], Order::Pledge(attempt())).await;
    append(&cluster.client().await, "without the RO that has promised").await;
    cluster.ros[1].kill();
    until_new_rw(&[&cluster.rw, &cluster.ros[0]], attempt().epoch).await;
    until_served(&load).await;
    cluster.ros[1].start().await;
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_and_an_ro_with_an_abandoned_promise_serve_without_the_third_node() {
    lose_the_ro_that_has_not_promised(start(&[FLUSHED, TIMEOUT]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_two_nodes_serve_with_etcd() {
    let etcd = Etcd::start().await;
    lose_the_ro_that_has_not_promised(start(&[FLUSHED, TIMEOUT, ("etcd", etcd.endpoint())]).await).await;
}
