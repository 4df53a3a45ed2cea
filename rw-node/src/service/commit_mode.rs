//! Changes the default commit mode, by ending the epoch (F21).
//!
//! The request stays in memory until this node starts the next epoch. If another node inherited it after a crash, its
//! commits would wait for this one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_failover::commit_mode::{EpochMode, check_change};
use headwater_failover::{voters_may_elect, withdraw_permit};
use headwater_protocol::{CommitChoice, CommitMode, Epoch, Error, LastRecord};
use tracing::info;

use super::Rw;
use crate::config::EpochPlan;

/// How long the next epoch may take to start, apart from its lease wait, before new clients are turned away.
const RESTART_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long the members have to store the withdrawal of a permit. They cannot elect meanwhile.
const WITHDRAWAL_MAX: Duration = Duration::from_secs(3);

fn refused(why: impl std::fmt::Display) -> Error {
    Error::InvalidArgument(format!("cannot change the commit mode: {why}"))
}

impl Rw {
    /// Executes `headwater commit-mode`.
    pub(super) async fn set_commit_mode(
        self: Arc<Self>,
        choice: CommitChoice,
        is_forced: bool,
        deadline: Instant,
    ) -> Result<LastRecord, Error> {
        let _changing = self.changing_mode.lock().await;
        let members = self.attacher.members.list();
        if let Some(name) = self.attacher.members.first_not_upgraded() {
            return Err(refused(format!(
                "{name} would not keep it as the RW; upgrade that node and start it"
            )));
        }
        if self.is_ending() {
            return Err(Error::Stopping);
        }
        let next = EpochMode::chosen(choice, members.nodes.len()).pin();
        if next == self.commit.pin() {
            return self.clone().annotate(|annotations| annotations.commit_pinned = true, deadline).await;
        }
        if next.mode != self.commit.mode {
            check_change(next.mode, &members, self.tolerance().absent).map_err(refused)?;
        }
        self.check_next_epoch().map_err(refused)?;
        if next.mode == CommitMode::Local && self.commit.mode != CommitMode::Local && !is_forced {
            self.end_elections(deadline).await?;
        }
        self.end_epoch(next.into())?;
        Ok(self.committer.last())
    }

    /// F25. Withdraws the permit for elections, until the members that may still act on it are too few. Otherwise those that
    /// miss the change to `local` could elect a second RW.
    async fn end_elections(&self, deadline: Instant) -> Result<(), Error> {
        let members = &self.attacher.members;
        let list = members.member_list();
        let epoch = self.wal.epoch();
        // A commit proves that an earlier permit is void only if this epoch has never had one.
        let is_void = self.committer.is_confirmed() && !self.authority.permits_elections();
        let confirmed = if is_void { epoch } else { Epoch::NONE };
        let permit = list.annotations.election_permit;
        if !voters_may_elect(&list, confirmed) {
            return Ok(());
        }
        let may_elect = || {
            refused(
                "with `local`, the members that miss the change could elect a second RW. Start them, or make sure that they \
                 stay down until this RW can reach them, and pass --force",
            )
        };
        if self.quorum().could_elect(self.tolerance().absent.len()) {
            return Err(may_elect());
        }
        let withdrawn = permit.map(|permit| withdraw_permit(permit, epoch));
        self.store_annotations(move |annotations| annotations.election_permit = withdrawn).await?;
        let deadline = deadline.min(Instant::now() + WITHDRAWAL_MAX);
        while self.quorum().could_elect(members.uninformed()) {
            if Instant::now() >= deadline || self.is_ending() {
                // The mode stays, so the voters must be able to elect again.
                self.store_annotations(move |annotations| annotations.election_permit = permit).await?;
                return Err(may_elect());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn is_ending(&self) -> bool {
        self.stop.is_stopped() || self.handover.lock().is_some()
    }

    /// Fails if this node could not start another epoch now.
    pub(crate) fn check_next_epoch(&self) -> Result<(), &'static str> {
        // The new epoch needs a segment. Removals may be waiting for this change (W12).
        let mut health = Default::default();
        self.wal.dir().health().report(&mut health);
        if self.wal.disk_full() && !health.is_at_headroom() {
            return Err("the RW's disk is full");
        }
        if !self.authority.may_start_epoch() {
            return Err("the RW cannot reach etcd");
        }
        Ok(())
    }

    /// Ends this epoch, so that this node starts the next one with `plan`.
    pub(crate) fn end_epoch(&self, plan: EpochPlan) -> Result<(), Error> {
        if self.is_ending() {
            return Err(Error::Stopping);
        }
        self.next_epoch.set(plan).map_err(|_| Error::Stopping)?;
        info!(from = %self.commit.mode, to = %plan.commit.mode, auto = plan.commit.is_auto, "changing the commit mode");
        self.intermission.announce(self.attacher.welcome.lease() * 5 / 4 + RESTART_MAX);
        self.stop.stop();
        Ok(())
    }

    /// How this node continues as the RW, unless it has stepped down since the request.
    pub(crate) fn next_epoch(&self) -> Option<EpochPlan> {
        self.next_epoch.get().copied().filter(|_| self.handover.lock().is_none())
    }
}
