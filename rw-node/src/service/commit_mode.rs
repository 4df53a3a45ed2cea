//! Changes the default commit mode, by ending the epoch (F21).
//!
//! The request stays in memory until this node starts the next epoch. If another node inherited it after a crash, its
//! commits would wait for this one.

use std::sync::Arc;
use std::time::Instant;

use headwater_failover::commit_mode::check_change;
use headwater_protocol::{CommitMode, Error, LastRecord, Lsn, formats};
use headwater_wal::LogState;
use tracing::info;

use super::Rw;
use crate::write::commit::Committer;

/// The next epoch of an RW that changes the commit mode.
#[non_exhaustive]
pub struct ModeChange {
    /// Its mode.
    pub mode: CommitMode,
    /// Its initial state, so that the pause does not grow with the data. `None` if the log must be recovered.
    pub state: Option<LogState>,
}

impl ModeChange {
    /// The flusher has stopped. `drained` is the end of the writes, if all have committed.
    pub(crate) fn new(mode: CommitMode, committer: &Committer, drained: Option<Lsn>) -> ModeChange {
        let Committer { wal, log, .. } = committer;
        // The state is at the end of the log only if nothing but a durable close record follows those writes.
        let close = drained.filter(|end| *end < wal.flushed()).and_then(|end| wal.record_info(end).ok());
        let state = close.filter(|close| close.end == wal.appended()).map(|close| {
            let end = LastRecord {
                lsn: close.end,
                start: close.start,
                chain: close.chain,
                epoch: close.epoch,
                time_ms: close.time_ms,
            };
            LogState {
                dir: wal.dir().clone(),
                identity: wal.identity(),
                log: log.clone(),
                end,
                published: end.start,
            }
        });
        ModeChange { mode, state }
    }
}

impl Rw {
    pub(super) async fn set_commit_mode(
        self: Arc<Self>,
        mode: CommitMode,
        deadline: Instant,
    ) -> Result<LastRecord, Error> {
        let refused = |why: &str| Error::InvalidArgument(format!("cannot change the commit mode: {why}"));
        let (list, current) = (self.attacher.members.list_with_formats(), self.committer.settings.default);
        if let Some(old) = list.value.nodes.iter().find(|it| list.formats.of(it.node) < formats::EPOCH_IDS) {
            return Err(refused(&format!("{} would not keep it as the RW; upgrade that node", old.name)));
        }
        if self.stop.is_stopped() || self.handover.lock().is_some() {
            return Err(Error::Stopping);
        }
        if mode == current {
            return self.annotate(|annotations| annotations.commit_pinned = true, deadline).await;
        }
        check_change(mode, &list.value, self.tolerance().absent).map_err(|why| refused(&why.to_string()))?;
        // The new epoch needs a segment. Removals may be waiting for this change (W12).
        let mut health = Default::default();
        self.wal.dir().health().report(&mut health);
        if self.wal.disk_full() && !health.is_at_headroom() {
            return Err(refused("the RW's disk is full"));
        }
        if self.fence.as_ref().is_some_and(|fence| !fence.has_key()) {
            return Err(refused("the RW cannot reach etcd"));
        }
        self.next_commit.set(mode).map_err(|_| Error::Stopping)?;
        info!(from = %current, to = %mode, "changing the commit mode");
        self.stop.stop();
        Ok(self.committer.last())
    }

    /// The mode with which this node continues as the RW, unless it has stepped down since the request.
    pub(crate) fn requested_commit(&self) -> Option<CommitMode> {
        self.next_commit.get().copied().filter(|_| self.handover.lock().is_none())
    }
}
