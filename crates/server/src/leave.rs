//! Passes the RW role on from a node with `voter = "off"` (F20).
//!
//! Such a node becomes the RW only while it is still a member, and has more of the log than every voter.

use std::sync::Arc;
use std::time::Duration;

use headwater_client::{ControlPlane, run_promotion};
use headwater_failover::promotion::{Mode, Request};
use headwater_failover::{NodeRole, can_hand_over};
use headwater_protocol::Epoch;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::peers::Peers;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause after a failed switchover. Each one interrupts writes.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Starts with the RW role, and outlasts it: a switchover continues after this node has stepped down.
///
/// A switchover that is rolled back starts the role again. `running` then keeps a second task from undercutting the backoff.
pub(crate) async fn hand_over(peers: Peers, running: Arc<Mutex<()>>) {
    let _running = running.lock().await;
    let request = Request::new(Mode::Switchover, None, Epoch::NONE);
    let mut backoff = POLL_INTERVAL;
    let mut previous_end = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let nodes = peers.survey().await;
        let Some(own) = nodes.first() else { continue };
        if own.role != NodeRole::Rw {
            return;
        }
        let end = own.log.epochs.last().copied();
        if !std::mem::replace(&mut previous_end, end).is_some_and(|end| can_hand_over(&nodes, end)) {
            continue;
        }
        match run_promotion(&peers, &request).await {
            Ok((report, _)) => return info!(rw = report.name, "a voter has taken the RW role"),
            Err(why) => warn!(%why, "cannot hand the RW role over"),
        }
        backoff = BACKOFF_MAX.min(backoff * 2);
        sleep(backoff).await;
    }
}
