//! Executes control commands (`headwater_protocol::order`): promises, promotion, redirects and member lists.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::annotations::Annotations;
use headwater_protocol::order::{Obeyed, Order, Pledge};
use headwater_protocol::replication::{MemberList, Members};
use headwater_protocol::{EpochStart, Error, Lsn};
use headwater_wal::{DataDir, FileError};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::state::State;

/// How long a promotion waits for a full disk to take the rest of the log.
const FULL_DISK_TIMEOUT: Duration = Duration::from_millis(2500);
/// A promotion is refused this long before its deadline. Only a refusal, not a timeout, lets a switchover roll back
/// (F7).
const REFUSAL_MARGIN: Duration = Duration::from_millis(500);

impl State {
    /// Executes a control command. The caller drops the future at `deadline`.
    pub(crate) async fn execute(self: Arc<State>, order: Order, deadline: Instant) -> Result<Obeyed, Error> {
        match order {
            Order::StandDown(_) => Err(refused("this node is an RO, and cannot step down")),
            Order::Pledge(attempt) => self.promise(attempt).await,
            Order::Release(attempt) => self.release(attempt).await,
            Order::Forget { .. }
            | Order::ConfirmClock
            | Order::SetCommitMode { .. }
            | Order::AcknowledgeLoss { .. }
            | Order::Erase
            | Order::ShareClock { .. } => Err(refused("this node is an RO; send the command to the RW")),
            Order::Members(list) => self.learn(list).await,
            Order::Reign { pledge, handed_out, members, annotations, waited_ms } => {
                self.prepare_promotion(members, annotations, deadline).await?;
                let _changing = self.control.changing.lock().await;
                self.accept_promotion(pledge, handed_out, Duration::from_millis(waited_ms.unwrap_or(0)))
            }
            Order::Follow { rw } => {
                info!(%rw, "redirected to an RW");
                let previous = std::mem::replace(&mut self.link_info.lock().rw_address, rw.clone());
                // A voter's promise closes its link to the previous RW, but nobody asks a non-voter for one.
                let is_obsolete = !self.is_voter && previous != rw;
                self.control.redirect(rw);
                let upstream = self.upstream.borrow().clone();
                if let Some(upstream) =
                    upstream.filter(|upstream| is_obsolete && upstream.lease_left_us() == 0)
                {
                    upstream.link.close();
                }
                self.wake_follower();
                Ok(self.acknowledgement())
            }
        }
    }

    fn acknowledgement(&self) -> Obeyed {
        Obeyed { received: self.control.position().received }
    }

    /// Runs one change of the promises at a time, and to completion even if its request times out. Writes of the
    /// promise file thus never overlap, and on a slow disk a repeated request finds the work done.
    pub(super) async fn change_promises(
        self: &Arc<State>,
        change: impl FnOnce(&State) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (changing, state) = (self.control.changing.clone().lock_owned().await, self.clone());
        // `run` takes this lock once after the role has stopped. A later holder must leave the file to the next role.
        if self.role_stop.is_stopped() {
            return Err(Error::Stopping);
        }
        let run = move || {
            let _changing = changing;
            let result = change(&state);
            // A release that timed out while it waited for the lock has changed only the promise in memory.
            let holds = state.control.promise();
            if state.dir.as_ref().is_some_and(|dir| dir.pledge().is_ok_and(|stored| stored != holds))
                && let Err(error) = state.persist_promise(holds)
            {
                warn!(%error, "cannot persist the release of a promise; a restart restores the promise");
            }
            result
        };
        tokio::task::spawn_blocking(run).await.map_err(|_| Error::Stopping)?
    }

    async fn promise(self: Arc<State>, attempt: Pledge) -> Result<Obeyed, Error> {
        self.change_promises(move |state| {
            state.control.begin_promise(attempt).map_err(refused)?;
            let is_new = state.control.promise() != attempt;
            // On disk first: a restart must not follow what the promise forbids.
            let written = if is_new { state.persist_promise(attempt) } else { Ok(()) };
            state.control.finish_promise(written.is_ok());
            written?;
            if is_new {
                info!(epoch = %attempt.epoch, "epoch promised; rejecting earlier RWs");
            }
            state.close_superseded_link();
            state.wake_follower();
            Ok(())
        })
        .await?;
        match self.control.report(attempt.epoch).await {
            Ok(received) => Ok(Obeyed { received }),
            Err(epoch) => Err(refused(format!("this node follows epoch {epoch} already"))),
        }
    }

    /// Withdraws the promise to an aborted attempt. The previous promise holds again.
    async fn release(self: Arc<State>, attempt: Pledge) -> Result<Obeyed, Error> {
        self.control.release(attempt).map_err(refused)?;
        info!(epoch = %attempt.epoch, holds = %self.control.promise().epoch, "promise released");
        self.wake_follower();
        // Rewrite the file even if nothing changed in memory: an earlier, failed write may have reached the disk.
        self.change_promises(|state| state.persist_promise(state.control.promise())).await?;
        Ok(self.acknowledgement())
    }

    fn persist_promise(&self, pledge: Pledge) -> Result<(), Error> {
        self.dir.as_ref().map_or(Ok(()), |dir| dir.set_pledge(pledge)).map_err(cannot_write)
    }

    async fn learn(self: Arc<State>, members: MemberList) -> Result<Obeyed, Error> {
        let epoch = members.members.epoch;
        let check_epoch = || match self.control.is_following(epoch) {
            true => Ok(self.acknowledgement()),
            false => Err(refused(format!("this node does not follow epoch {epoch}"))),
        };
        check_epoch()?;
        let state = self.clone();
        on_disk(move || state.learn_members(members)).await?;
        // Check again: a promotion may have read the old list during the write, and would miss this one (F10).
        check_epoch()
    }

    /// Persists the promotion's member list, and checks that this node can start an epoch.
    async fn prepare_promotion(
        self: &Arc<State>,
        members: Members,
        annotations: Annotations,
        deadline: Instant,
    ) -> Result<(), Error> {
        let state = self.clone();
        on_disk(move || state.learn_promotion(members, &annotations)).await?;
        self.await_flush(deadline).await?;
        // An epoch starts with a new segment. Without space for it, the node would exit.
        let state = self.clone();
        let segment_bytes = self.identity.lock().as_ref().map_or(0, |identity| identity.segment_bytes);
        on_disk(move || state.dir.as_ref().map_or(Ok(()), |dir| dir.check_room(segment_bytes))).await
    }

    /// Waits until everything that this node has received is on its disk (W4).
    async fn await_flush(&self, deadline: Instant) -> Result<(), Error> {
        let mut flushing = self.flushing.subscribe();
        loop {
            let left = deadline.saturating_duration_since(Instant::now()).saturating_sub(REFUSAL_MARGIN);
            if timeout(left.min(FULL_DISK_TIMEOUT), flushing.wait_for(|flushing| !flushing)).await.is_ok() {
                return Ok(());
            }
            let is_full = self.dir.as_ref().is_some_and(|dir| dir.health().is_full());
            if is_full || left <= FULL_DISK_TIMEOUT {
                let disk = if is_full { "full" } else { "slow" };
                return Err(refused(format!("this node has not flushed its log yet: its disk is {disk}")));
            }
        }
    }

    /// Makes this node the candidate. It stays an RO until the previous epoch's leases have expired (E3), so that
    /// a competing promotion finds it (F5). It has `waited` for them before it was promoted.
    fn accept_promotion(&self, attempt: Pledge, handed_out: Lsn, waited: Duration) -> Result<Obeyed, Error> {
        // F20. A non-voter that is still a member may have the only complete log.
        let is_listed = |dir: &Arc<DataDir>| {
            self.seeds.lock().members().nodes.iter().any(|member| member.node == dir.node())
        };
        if !self.is_voter && !self.dir.as_ref().is_some_and(is_listed) {
            return Err(refused("this node keeps no log on disk or has `voter` off, and cannot be the RW"));
        }
        // Hold the lock throughout, so that the history, which determines the lease wait, cannot change.
        let identity = self.identity.lock();
        let Some(history) = identity.as_ref().map(|identity| &identity.history) else {
            return Err(refused("this node has never attached to an RW, and has no log"));
        };
        // If the log has changed since the promise, this node has followed a later epoch, and refuses below.
        let received = self.control.position().received;
        if !self.positions.is_consistent_at(received.lsn) {
            return Err(refused(
                "this node is being rebuilt from a checkpoint, and lacks the log that completes it",
            ));
        }
        self.control.accept_promotion(attempt, handed_out).map_err(refused)?;
        let wait = history.current().map_or(Duration::ZERO, EpochStart::outlives_rw).saturating_sub(waited);
        let role = self.role_stop.clone();
        info!(epoch = %attempt.epoch, from = %received.lsn, ?wait, "promotion accepted");
        tokio::spawn(async move {
            sleep(wait).await;
            role.stop();
        });
        self.wake_follower();
        Ok(Obeyed { received })
    }
}

/// Writes to the data directory on a blocking thread.
async fn on_disk(write: impl FnOnce() -> Result<(), FileError> + Send + 'static) -> Result<(), Error> {
    tokio::task::spawn_blocking(write).await.map_err(cannot_write)?.map_err(cannot_write)
}

pub(super) fn cannot_write(error: impl std::fmt::Display) -> Error {
    refused(format!("cannot write to the data directory: {error}"))
}

fn refused(why: impl ToString) -> Error {
    Error::InvalidArgument(why.to_string())
}
