//! Lets the commit mode follow the number of voters (F28).

use std::future::pending;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::{ClientError, Connection};
use headwater_failover::NodeView;
use headwater_failover::commit_mode::{EpochMode, auto_mode};
use headwater_failover::startup::expected_voters;
use headwater_protocol::regions::progress;
use tokio::time::sleep;
use tracing::debug;

use crate::service::Rw;

/// The ROs have caught up if they flush the log's end within this time. Writes then pause for no longer while they finish.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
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
        let next = match rw.commit.due_change(voters) {
            Some(next) if have_caught_up(rw, voters - 1).await => next,
            None if voters == 1 && awaits_only_non_voters(rw).await => {
                EpochMode { mode: auto_mode(1), ..rw.commit }
            }
            _ => continue,
        };
        // The list may have changed during the wait, and the new mode commits nothing until every member has stored it.
        if rw.attacher.members.list().nodes.len() != voters {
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

/// Whether a lone RW waits for peers that were silent at its start, and have all turned out to be non-voters.
async fn awaits_only_non_voters(rw: &Rw) -> bool {
    if rw.commit.mode == auto_mode(1) || !rw.replicas.has_any_non_voter() {
        return false;
    }
    let own = &rw.attacher.welcome;
    let mut peers = rw.configured_addresses.clone();
    peers.retain(|address| *address != own.address);
    let responses = join_all(Vec::from_iter(peers.iter().map(|address| survey(rw, address)))).await;
    let responses = Vec::from_iter(responses.into_iter().flatten());
    // The settings may name this node by another of its addresses.
    peers.retain(|address| !responses.iter().any(|peer| peer.is_at(address) && peer.id == own.node));
    expected_voters(&peers, &responses) == 1
}

async fn survey(rw: &Rw, address: &str) -> Result<NodeView, ClientError> {
    let connection = Connection::open_as(&rw.identity, address, STATUS_TIMEOUT).await?;
    Ok(NodeView::of(address, &connection.status(STATUS_TIMEOUT).await?))
}
