//! Passes a feed's batches to the thread that applies them (V1).

use std::panic::{AssertUnwindSafe, catch_unwind};

use headwater_protocol::response::Response;
use tokio::sync::{OwnedRwLockWriteGuard, mpsc, oneshot};
use tracing::warn;

use super::follower::Stream;
use super::shared::{AnyState, Shared};
use super::{StateError, ViewError, ViewState};
use crate::{FeedBatch, FeedChange, FeedStart};

/// Batches that arrive while one is applied are merged up to this memory, because each may cost a transaction.
const MERGED_BYTES_MAX: usize = 1 << 20;

/// A view fails once expired tombstones have interrupted this many builds in a row.
const INTERRUPTED_BUILDS_MAX: u32 = 3;

type Locked = OwnedRwLockWriteGuard<AnyState>;

/// The next step for a view's state. No read runs until it is finished. Dropping it fails the view.
#[non_exhaustive]
pub struct Update {
    /// The batch to apply; `None` requests a reset.
    pub batch: Option<FeedBatch>,
    state: Locked,
    done: oneshot::Sender<(Locked, Result<(), StateError>)>,
}

impl Update {
    /// Reports its result.
    pub fn finish(self, result: Result<(), StateError>) {
        // The view may have stopped.
        let _ = self.done.send((self.state, result));
    }

    pub(super) fn apply<S: ViewState>(mut self) {
        let Some(state) = self.state.downcast_mut::<S>() else { return };
        let result = catch_unwind(AssertUnwindSafe(|| match &self.batch {
            Some(batch) => state.apply(batch),
            None => state.reset(),
        }));
        self.finish(result.unwrap_or_else(|_| Err("it panicked".into())));
    }
}

pub(super) struct Changes {
    /// Where the state continues; `None` if it needs a reset.
    pub(super) start: Option<FeedStart>,
    pub(super) skips_gaps: bool,
    /// The rebuilds for expired tombstones since the last mark.
    pub(super) rebuilds: u32,
    pub(super) updates: mpsc::Sender<Update>,
}

impl Changes {
    /// Where the next stream starts.
    pub(super) async fn start(&mut self, shared: &Shared) -> Result<FeedStart, ViewError> {
        if self.start.is_none() {
            self.update(None, shared).await?;
        }
        Ok(self.start.get_or_insert_default().clone())
    }

    /// Returns `Ok` if the state must be rebuilt.
    pub(super) async fn follow(&mut self, stream: &mut Stream<'_>, shared: &Shared) -> Result<(), ViewError> {
        let reason = loop {
            match stream.next().await {
                Ok(Response::Mark { lsn, synced }) => {
                    self.rebuilds = 0;
                    shared.update(|status| status.mark(lsn, synced));
                }
                Ok(Response::Feed { gap: Some(gap), .. }) if !self.skips_gaps => {
                    return Err(ViewError::Gap(gap));
                }
                // T7: the state may have a shard whose deletion will never arrive.
                Ok(Response::Feed { gap: Some(gap), .. }) if gap.shards.is_empty() => {
                    if self.rebuilds == INTERRUPTED_BUILDS_MAX {
                        return Err(ViewError::BuildTooSlow);
                    }
                    self.rebuilds += 1;
                    break gap.to_string();
                }
                Ok(Response::Feed { mut batch, .. }) => {
                    merge_waiting(&mut batch, stream);
                    batch.position.set_prefix(&shared.prefix);
                    stream.has_changes |= !batch.changes.is_empty();
                    let next = Some(FeedStart::After(batch.position.clone()));
                    if next != self.start {
                        self.update(Some(*batch), shared).await?;
                        self.start = next;
                    }
                }
                Ok(_) => return Err(stream.unexpected()),
                Err(error) if error.is_history_changed() => break error.to_string(),
                Err(error) => return Err(error.into()),
            }
        };
        warn!(prefix = shared.prefix, reason, "rebuilding a view");
        self.start = None;
        Ok(())
    }

    async fn update(&self, batch: Option<FeedBatch>, shared: &Shared) -> Result<(), ViewError> {
        let is_change = batch.as_ref().is_none_or(|batch| !batch.changes.is_empty());
        let clean = batch.as_ref().filter(|batch| batch.is_clean()).map(|batch| batch.position.lsn());
        let (state, (done, finished)) = (shared.state.clone().write_owned().await, oneshot::channel());
        if is_change {
            shared.status.lock().progress.change(None);
        }
        self.updates.send(Update { batch, state, done }).await.map_err(|_| ViewError::Closed)?;
        let (_locked, result) = finished.await.map_err(|_| ViewError::Closed)?;
        result.map_err(ViewError::state).inspect_err(|error| shared.fail(error.clone()))?;
        if is_change {
            shared.update(|status| status.progress.change(clean));
        } else if let Some(lsn) = clean {
            shared.update(|status| status.progress.renew(lsn));
        }
        Ok(())
    }
}

fn merge_waiting(batch: &mut FeedBatch, stream: &mut Stream<'_>) {
    let memory = |batch: &FeedBatch| -> usize {
        batch
            .changes
            .iter()
            .map(|change| size_of::<FeedChange>() + change.shard.as_str().len() + change.data.len())
            .sum()
    };
    let mut bytes = memory(batch);
    while stream.take_if(|next| {
        let Response::Feed { gap: None, batch: next } = next else { return false };
        bytes += memory(next);
        bytes <= MERGED_BYTES_MAX && batch.merge(next)
    }) {}
}
