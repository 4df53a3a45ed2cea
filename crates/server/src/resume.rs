//! Without etcd, returns the role to an RW that doubts the end of its log (F17).
//!
//! The node has started as an RO, and promotes the most up-to-date member. If that is another one, the node receives the
//! missing records from it, and then runs a switchover to itself. A last RW that has `voter` off runs only the promotion (F20).

use std::time::Duration;

use headwater_client::run_promotion;
use headwater_failover::internal::needs_successor;
use headwater_failover::promotion::{Mode, Request};
use headwater_failover::startup::needs_promotion;
use headwater_failover::{NodeRole, NodeView};
use headwater_node::Stop;
use headwater_protocol::Epoch;
use tokio::time::sleep;
use tracing::warn;

use crate::last_reason::LastReason;
use crate::peers::{Peers, SLOW_STATUS_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs beside the RO role, until that ends or this node has nothing to resume.
pub(crate) async fn resume(peers: Peers, role: Stop) {
    let peers = peers.with_timeout(SLOW_STATUS_TIMEOUT);
    let resume = async {
        if let Some(epoch) = promote_most_recent(&peers).await {
            switch_back(&peers, epoch).await;
        }
    };
    tokio::select! {
        () = resume => {}
        () = role.stopped() => {}
    }
}

/// Returns the epoch that it has started.
async fn promote_most_recent(peers: &Peers) -> Option<Epoch> {
    let (request, mut reason) = (Request::new(Mode::Resume, None, Epoch::NONE), LastReason::default());
    let is_due = |own: NodeView| needs_promotion(&own) || needs_successor(&own);
    while is_due(next_view(peers).await) {
        match run_promotion(peers, &request).await {
            Ok((report, _)) => return Some(report.promoted.epoch),
            Err(why) if reason.changes_to(&why) => warn!(%why, "cannot resume as the RW yet"),
            Err(_) => {}
        }
    }
    None
}

/// Gives up if an operator has moved the role since `epoch`.
async fn switch_back(peers: &Peers, epoch: Epoch) {
    loop {
        let own = next_view(peers).await;
        if own.role != NodeRole::Ro || !own.keeps_log || own.epoch.max(own.promised) > epoch {
            return;
        }
        if own.epoch == epoch && own.is_leased() && own.log.is_some_and(|log| log.doubt.is_none()) {
            if let Err(error) = peers.take_role(Mode::Switchover).await {
                warn!(%error, "cannot take the RW role back; run `headwater switchover`");
            }
            return;
        }
    }
}

async fn next_view(peers: &Peers) -> NodeView {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some(own) = peers.own().await {
            return own;
        }
    }
}
