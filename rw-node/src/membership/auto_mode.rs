//! Lets the commit mode follow the number of voters (F28).

use std::future::pending;
use std::time::{Duration, Instant};

use headwater_protocol::regions::progress;
use tokio::time::sleep;
use tracing::debug;

use crate::service::Rw;

/// The ROs have caught up if they flush the log's end within this time. Writes then pause for no longer while they finish.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ends the epoch once another mode is due, and every member is attached and has caught up.
pub(super) async fn follow_voters(rw: &Rw) {
    if !rw.commit.is_auto {
        return pending().await;
    }
    loop {
        // The reconciler also signals this every second.
        rw.attacher.members.changed.notified().await;
        let voters = rw.attacher.members.list().nodes.len();
        let Some(next) = rw.commit.due_change(voters) else { continue };
        // The list may have changed during the wait, and the new mode commits nothing until every member has stored it.
        if !have_caught_up(rw, voters - 1).await || rw.attacher.members.list().nodes.len() != voters {
            continue;
        }
        if let Err(why) = rw.check_next_epoch() {
            debug!(why, "cannot change the commit mode yet");
        } else if rw.end_epoch(next.into()).is_ok() {
            return;
        }
    }
}

/// Whether all members respond, and this many ROs flush the committed log within [`CATCH_UP_MAX`].
async fn have_caught_up(rw: &Rw, ros: usize) -> bool {
    let began = Instant::now();
    let end = rw.committer.published().max(rw.wal.recovered());
    while rw.tolerance().absent.is_empty() && began.elapsed() < CATCH_UP_MAX {
        if rw.replicas.have_reached(ros, progress::PERSISTED, end) {
            return rw.attacher.members.first_not_upgraded().is_none();
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}
