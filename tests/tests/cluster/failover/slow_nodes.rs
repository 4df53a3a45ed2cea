//! Promotions and commits that need an RO whose disk is slow or full.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use headwater_client::{Client, ClientError, ControlPlane, Options, PromotionError, run_promotion};
use headwater_failover::NodeView;
use headwater_failover::promotion::{Mode, Request};
use headwater_protocol::order::{Obeyed, Order, Pledge};
use headwater_protocol::{Epoch, Error};
use headwater_tests::cluster::{Cluster, PATIENCE, connect, eventually};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::NodeExt;
use headwater_tests::proxy;
use tokio::time::sleep;

use super::{append, start};

/// Longer than the timeout of a request that does not wait for the disk.
const SLOW_WRITE: Duration = Duration::from_secs(4);

/// The cluster, in which one node persists its promise slowly or not at all. A request that times out is not executed.
struct BadDisk {
    client: Client,
    address: String,
    is_full: bool,
}

impl ControlPlane for BadDisk {
    async fn responses(&self) -> Vec<Result<NodeView, ClientError>> {
        self.client.responses().await
    }

    async fn view(&self, address: &str, timeout: Duration) -> Result<NodeView, ClientError> {
        self.client.view(address, timeout).await
    }

    async fn command(&self, address: &str, order: &Order, timeout: Duration) -> Result<Obeyed, ClientError> {
        if address == self.address && matches!(order, Order::Pledge(_)) {
            if self.is_full {
                return Err(Error::InvalidArgument("No space left on device".into()).into());
            }
            sleep(SLOW_WRITE.min(timeout)).await;
            if timeout < SLOW_WRITE {
                return Err(ClientError::Timeout {
                    address: address.into(),
                    after: timeout,
                    in_flight_write: false,
                });
            }
        }
        self.client.command(address, order, timeout).await
    }
}

async fn promote(cluster: &Cluster, target: &str, is_full: bool) -> Result<(), PromotionError> {
    let nodes = cluster.ros.iter().map(|ro| ro.address().to_owned()).collect();
    let client = connect(Options { nodes, deadline: PATIENCE, ..Options::default() }).await;
    let plane = BadDisk { client, address: cluster.ros[1].address().into(), is_full };
    run_promotion(&plane, &Request::new(Mode::Failover, Some(target.into()), Epoch::NONE)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_for_a_slow_promise_and_reports_a_refused_one() {
    let mut cluster = start(&[("commit", "flushed 1")]).await;
    cluster.rw.kill();
    for target in ["ro0", "ro1"] {
        let error = promote(&cluster, target, true).await.unwrap_err().to_string();
        assert!(error.contains("ro1") && error.contains("No space left"), "{error}");
    }
    promote(&cluster, "ro0", false).await.unwrap();
    append(&cluster.ros[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f5_a_release_that_times_out_on_a_hung_disk_outlasts_a_restart() {
    let mut cluster = start(&[]).await;
    let ro = &mut cluster.ros[0];
    ro.kill();
    let host = FaultyHost::of(ro, cluster.dir.path());
    ro.start().await;
    ro.attached().await;
    let stored = |name| String::from_utf8(fs::read(ro.data_dir().join(name)).unwrap()).unwrap();
    let (before, attempt) =
        (stored("state-a"), Pledge { epoch: Epoch::new(777_000_000), by: Default::default() });
    host.set_state_hangs(true);
    for order in [Order::Pledge(attempt), Order::Release(attempt)] {
        assert!(ro.connect().await.order(&order, Duration::from_secs(1)).await.is_err());
    }
    ro.logged("promise released").await;
    // The node ends the request a little after its client.
    sleep(Duration::from_secs(1)).await;
    host.set_state_hangs(false);
    let is_released = |text: String| text != before && !text.contains("777000000");
    let both = async || ["state-a", "state-b"].map(stored).into_iter().all(is_released).then_some(());
    eventually("the release is stored", both).await;
    ro.restart().await;
    ro.attached().await;
}

/// A FIFO in place of a file that each attach opens stands for the slow disk.
#[tokio::test(flavor = "multi_thread")]
async fn an_attach_may_take_longer_than_the_link_timeout() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[("commit", "flushed 1")]).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    append(&cluster.rw).await;
    proxy.set(proxy::Mode::Cut);
    cluster.rw.until("the RO is detached", |rw| rw.replicas.is_empty()).await;
    let (marker, aside) = (cluster.ros[0].data_dir().join("log.copied"), cluster.dir.path().join("marker"));
    fs::rename(&marker, &aside).unwrap();
    assert!(Command::new("mkfifo").arg(&marker).status().unwrap().success());
    proxy.set(proxy::Mode::Open);

    let limit = SLOW_WRITE.as_millis() as u64;
    cluster
        .rw
        .until("the link outlasts its timeout", |rw| rw.replicas.iter().any(|ro| ro.silent_ms > limit))
        .await;
    assert!(!cluster.ros[0].status().await.upstream.unwrap().connected);
    let fifo = File::options().read(true).write(true).open(&marker).unwrap();
    fs::rename(&aside, &marker).unwrap();
    drop(fifo);
    append(&cluster.rw).await;
}
