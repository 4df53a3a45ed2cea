//! The chosen RO crashes between its promise and its promotion, and loses records that it has reported (F5).

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use headwater_client::{Client, ClientError, ControlPlane, Options, run_promotion};
use headwater_failover::NodeView;
use headwater_failover::promotion::{Mode, Request};
use headwater_harness::files::snapshot_all;
use headwater_protocol::Epoch;
use headwater_protocol::order::{Obeyed, Order};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, connect};
use tokio::sync::Mutex;

use super::{append_everywhere, assert_entries, start};

/// Restarts the first chosen node with an earlier copy of its log, as if the rest had not been flushed.
struct CrashBeforePromotion<'a> {
    client: Client,
    cluster: Mutex<Option<&'a mut Cluster>>,
}

fn flushed_copy(ro: &Node) -> PathBuf {
    ro.data_dir().with_extension("flushed")
}

impl ControlPlane for CrashBeforePromotion<'_> {
    async fn responses(&self) -> Vec<Result<NodeView, ClientError>> {
        self.client.responses().await
    }

    async fn view(&self, address: &str, timeout: Duration) -> Result<NodeView, ClientError> {
        // However long the restart takes, the command must not give the node up as silent.
        drop(self.cluster.lock().await);
        self.client.view(address, timeout).await
    }

    async fn command(&self, address: &str, order: &Order, timeout: Duration) -> Result<Obeyed, ClientError> {
        if matches!(order, Order::Reign { .. })
            && let Some(cluster) = self.cluster.lock().await.take()
        {
            let ro = cluster.ros.iter_mut().find(|ro| ro.address() == address).unwrap();
            ro.kill();
            for name in ["state-a", "state-b"] {
                fs::copy(ro.data_dir().join(name), flushed_copy(ro).join(name)).unwrap();
            }
            fs::remove_dir_all(ro.data_dir()).unwrap();
            fs::rename(flushed_copy(ro), ro.data_dir()).unwrap();
            ro.start().await;
        }
        self.client.command(address, order, timeout).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f5_an_ro_is_not_promoted_on_a_position_from_before_its_restart() {
    let mut cluster = start(&[("commit", "flushed 1")]).await;
    for ro in &cluster.ros {
        ro.pause();
        snapshot_all(&ro.data_dir(), &flushed_copy(ro)).unwrap();
        ro.resume();
    }
    append_everywhere(&cluster).await;
    let nodes = cluster.ros.iter().map(|ro| ro.address().to_owned()).collect();
    let client = connect(Options { nodes, deadline: PATIENCE, ..Options::default() }).await;
    cluster.rw.kill();

    let plane = CrashBeforePromotion { client, cluster: Mutex::new(Some(&mut cluster)) };
    let request = Request::new(Mode::Failover, None, Epoch::NONE);
    let (report, _) = run_promotion(&plane, &request).await.unwrap();
    assert!(!report.may_have_lost_writes);
    cluster.rw.start().await;
    cluster.settled(report.epoch).await;
    assert_entries(&cluster, 10).await;
}
