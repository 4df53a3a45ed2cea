//! Passes the RW role on from a node with `voter = "off"` (F20).
//!
//! Such a node becomes the RW only while it is still a member, and no voter is known to have all of its writes.

use std::time::Duration;

use headwater_client::run_promotion;
use headwater_failover::NodeRole;
use headwater_failover::promotion::{Mode, Request};
use headwater_protocol::Epoch;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::last_reason::LastReason;
use crate::peers::{Peers, SLOW_STATUS_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Starts with the RW role, and outlasts it: a switchover continues after this node has stepped down.
pub(crate) async fn hand_over(peers: Peers) {
    let peers = peers.with_timeout(SLOW_STATUS_TIMEOUT);
    let request = Request::new(Mode::Switchover, None, Epoch::NONE);
    let mut reason = LastReason::default();
    let mut epoch = None;
    warn!("`voter` is off; serving as the RW only until a voter has the whole log");
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(own) = peers.own().await else { continue };
        // A switchover that was rolled back has started another epoch, and with it another task.
        if own.role != NodeRole::Rw || own.epoch != *epoch.get_or_insert(own.epoch) {
            return;
        }
        if own.followers == 0 {
            continue;
        }
        match run_promotion(&peers, &request).await {
            Ok((report, _)) => return info!(rw = report.promoted.name, "a voter has taken the RW role"),
            Err(why) if reason.changes_to(&why) => warn!(%why, "cannot hand the RW role over"),
            Err(_) => {}
        }
    }
}
