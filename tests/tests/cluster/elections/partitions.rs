//! Only a promotion quorum that has lost the RW replaces it.

use std::time::Duration;

use headwater_client::ClientError;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{CommitMode, Epoch, Error, ErrorKind};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::flags::Flag;
use headwater_tests::kit::{ClusterExt, NodeExt, shard, until_new_rw};
use headwater_tests::proxy::{Block, Mode, Proxy};

use super::{FIRST, FLUSHED, TIMEOUT, finish, start_load, until_served};

/// Three voters that reach each other through proxies, which are in the order of [`Cluster::nodes`].
async fn behind_proxies(timeout: Flag<'_>) -> (Cluster, Vec<Proxy>) {
    let (mut cluster, to_rw) = Cluster::start_behind_proxy(&[FLUSHED, timeout]).await;
    let mut proxies = vec![to_rw];
    for name in ["ro0", "ro1"] {
        let mut ro = cluster.ro(name, proxies[0].address(), "tcp");
        let proxy = Proxy::start(ro.address()).await;
        ro.set_flags(&[FLUSHED, timeout, ("advertise", proxy.address())]).start().await;
        cluster.ros.push(ro);
        proxies.push(proxy);
    }
    cluster.until_all_count().await;
    cluster.all_attached().await;
    (cluster, proxies)
}

/// Writes a shard's first entry with `local`. Unlike a client, this never turns to another node.
async fn write_locally(rw: &Node, name: &str, deadline: Duration) -> Result<Response, ClientError> {
    let commit = Some(CommitMode::Local);
    let request = Request::CompareAndSet { shard: shard(name), expected: None, data: "x".into(), commit };
    rw.direct().await.call(request, deadline).await
}

/// The load is suspended at the cut, because a write that waits for an RO would hold back the `local` one.
#[tokio::test(flavor = "multi_thread")]
async fn a_cut_off_rw_is_replaced_and_acknowledges_no_local_write() {
    let (cluster, proxies) = behind_proxies(TIMEOUT).await;
    let load = start_load(&cluster).await;
    let suspended = load.suspend_writes().await;
    write_locally(&cluster.rw, "unrecorded/before", PATIENCE).await.unwrap();
    cluster.all_persisted().await;

    proxies[0].set(Mode::Held);
    proxies[1..].iter().for_each(|proxy| proxy.block(cluster.rw.pid(), Block::Held));
    until_new_rw(&Vec::from_iter(&cluster.ros), FIRST).await;
    let error = write_locally(&cluster.rw, "unrecorded/after", Duration::from_secs(2)).await.unwrap_err();
    let is_refused = matches!(error, ClientError::Refused(Error::ReplicaBehind { .. }));
    assert!(is_refused || error.kind() == ErrorKind::Indeterminate, "{error}");
    drop(suspended);
    until_served(&load).await;
    proxies.iter().for_each(|proxy| proxy.set(Mode::Open));
    finish(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_ro_that_loses_the_rw_starts_no_election() {
    let (cluster, proxies) = behind_proxies(("election-timeout", "5s")).await;
    let load = start_load(&cluster).await;
    let ro = &cluster.ros[0];
    // Only the first outage outlasts the timeout.
    for (block, seconds) in [(Block::Held, 8), (Block::Cut, 1), (Block::Held, 1), (Block::Cut, 1)] {
        proxies[0].block(ro.pid(), block);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        until_served(&load).await;
        proxies[0].set(Mode::Open);
        ro.attached().await;
    }
    for node in cluster.nodes() {
        let status = node.status().await;
        assert!(status.epoch == FIRST && status.pledged < Epoch::NONE.next_term(), "{status:#?}");
    }
    finish(&cluster, load).await;
}
