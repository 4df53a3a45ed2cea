//! Changes the default commit mode, by ending the epoch (F21).
//!
//! The request stays in memory until this node starts the next epoch. If another node inherited it after a crash, its
//! commits would wait for this one.

use std::sync::Arc;
use std::time::Instant;

use headwater_failover::commit_mode::check_change;
use headwater_failover::voters_may_elect;
use headwater_protocol::{CommitMode, Epoch, Error, LastRecord};
use tracing::info;

use super::Rw;

impl Rw {
    pub(super) async fn set_commit_mode(
        self: Arc<Self>,
        mode: CommitMode,
        deadline: Instant,
    ) -> Result<LastRecord, Error> {
        let refused = |why: &str| Error::InvalidArgument(format!("cannot change the commit mode: {why}"));
        let (list, current) = (self.attacher.members.member_list(), self.committer.default_mode());
        if let Some(name) = self.attacher.members.first_not_upgraded() {
            return Err(refused(&format!(
                "{name} would not keep it as the RW; upgrade that node and start it"
            )));
        }
        if self.stop.is_stopped() || self.handover.lock().is_some() {
            return Err(Error::Stopping);
        }
        if mode == current {
            return self.annotate(|annotations| annotations.commit_pinned = true, deadline).await;
        }
        let confirmed = if self.committer.is_confirmed() { self.wal.epoch() } else { Epoch::NONE };
        if mode == CommitMode::Local && voters_may_elect(&list, confirmed) {
            return Err(refused(
                "with `local`, voters that miss the change could elect a second RW; first restart the RW without \
                 `election_timeout`, and wait until it serves",
            ));
        }
        check_change(mode, &list.members, self.tolerance().absent)
            .map_err(|why| refused(&why.to_string()))?;
        // The new epoch needs a segment. Removals may be waiting for this change (W12).
        let mut health = Default::default();
        self.wal.dir().health().report(&mut health);
        if self.wal.disk_full() && !health.is_at_headroom() {
            return Err(refused("the RW's disk is full"));
        }
        if !self.authority.may_start_epoch() {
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
