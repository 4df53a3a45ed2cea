//! Takes the RW role back after a switchover whose command never completed (F7).

use std::time::Duration;

use headwater_failover::promotion::{Mode, awaits_successor};
use headwater_node::Stop;
use headwater_protocol::Epoch;
use tracing::warn;

use crate::peers::{Peers, SLOW_STATUS_TIMEOUT};

/// How long the command has to appoint a candidate, and the pause between attempts.
const GRACE: Duration = Duration::from_secs(10);

/// Runs beside the RO role, until that ends or this node is no longer the last RW that it knows.
pub(crate) async fn recover_switchover(peers: Peers, mut promised: Epoch, role: Stop) {
    let peers = peers.with_timeout(SLOW_STATUS_TIMEOUT);
    let recover = async {
        loop {
            tokio::time::sleep(GRACE).await;
            let Some(own) = peers.own().await else { continue };
            if !own.was_last_rw() {
                return;
            }
            // A newer promise belongs to a command that may still be running.
            let is_stale = std::mem::replace(&mut promised, own.promised) == own.promised;
            if is_stale
                && awaits_successor(&own)
                && let Err(error) = peers.take_role(Mode::Recovery).await
            {
                warn!(%error, "cannot resume as the RW after an unfinished switchover; retrying");
            }
        }
    };
    tokio::select! {
        () = recover => {}
        () = role.stopped() => {}
    }
}
