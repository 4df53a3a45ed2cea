//! Ends the doubt about a recovered log, once this node's disk has caught up with an RW (F17).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_protocol::Lsn;
use headwater_replica::Upstream;
use tokio::time::sleep;
use tracing::{info, warn};

use super::commands::cannot_write;
use crate::state::State;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

impl State {
    /// Runs until the log is no longer in doubt.
    pub(crate) async fn resolve_doubt(self: Arc<State>) {
        let mut upstreams = self.upstream.subscribe();
        while self.doubt.lock().is_some() {
            let upstream = upstreams.borrow_and_update().clone();
            tokio::select! {
                _ = upstreams.changed() => {}
                () = self.catch_up(upstream) => self.clear_doubt().await,
            }
        }
    }

    /// Completes when the disk has the log of this link's RW, at least up to a commit LSN that the link delivered.
    async fn catch_up(&self, upstream: Option<Arc<Upstream>>) {
        let Some(upstream) = upstream else { return std::future::pending().await };
        let (pipeline, positions) = (&upstream.pipeline, &self.positions);
        let before = positions.fresh_as_of_us.load(Ordering::Acquire);
        // An RW's commit LSN covers the earlier epochs only once it has reached the RW's own.
        while positions.fresh_as_of_us.load(Ordering::Acquire) == before
            || pipeline.applied_and_flushed().0.epoch != pipeline.epoch()
        {
            sleep(POLL_INTERVAL).await;
        }
        let received = Lsn::new(positions.received.load(Ordering::Relaxed));
        while pipeline.applied_and_flushed().1 < received {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn clear_doubt(self: &Arc<State>) {
        let clear = |state: &State| {
            state.dir.as_ref().map_or(Ok(()), |dir| dir.clear_doubt()).map_err(cannot_write)?;
            *state.doubt.lock() = None;
            Ok(())
        };
        match self.change_promises(clear).await {
            Ok(()) => info!("the log has caught up and is no longer in doubt"),
            Err(error) => {
                warn!(%error, "cannot persist that the log has caught up; retrying");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}
