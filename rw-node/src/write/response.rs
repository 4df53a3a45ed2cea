//! Holds a write's response until the records it depends on commit or its deadline expires (W4, W8).
//!
//! If the deadline passes after the append, the response is `Unknown`. The record stays in the log, blocks
//! later writes, and commits when its [`CommitCondition`] is met. A mismatch or a rejected truncate that
//! times out logged nothing, and returns `Overloaded`. A full disk never leaves a write pending: the WAL
//! reserves space ahead, and rejects the write with `DiskFull` before it enters the log (W5).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, FutureExt};
use headwater_failover::authority::Condition;
use headwater_node::{Acknowledger, Handled, Reply, Uncommitted, unblock};
use headwater_protocol::{CommitMode, Error, Lsn};
use tokio::time::{sleep, sleep_until, timeout_at};
use tracing::debug_span;

use crate::authority::Authority;
use crate::write::commit::Committer;
use crate::write::condition::{AwaitsApplied, CommitCondition, ros};
use crate::write::writer::{Basis, Decided, Writer};

/// How often a repetition checks the ROs' positions. They notify the RW only for records that are not committed.
const POSITIONS_POLL: Duration = Duration::from_millis(20);

/// A reply that has been decided, but not yet sent.
struct Answer {
    reply: Reply,
    basis: Basis,
    mode: CommitMode,
    /// Before the decision, and after the request's arrival.
    began: Instant,
    deadline: Instant,
}

/// Takes a write from its decision to its response.
pub(crate) struct Responder {
    committer: Arc<Committer>,
    authority: Arc<Authority>,
}

impl Responder {
    pub(crate) fn new(committer: Arc<Committer>, authority: Arc<Authority>) -> Arc<Responder> {
        Arc::new(Responder { committer, authority })
    }

    /// Decides a write now. The caller starts the flush. The response waits until the records that it depends on are
    /// visible (W3, W4) and, in the mode `applied`, applied by ROs. The [`Authority`] must then vouch for it (E3).
    pub(crate) fn submit(
        self: &Arc<Self>,
        requested: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided,
    ) -> Handled {
        let mut decide = Some(decide);
        self.submit_dyn(requested, deadline, &mut |writer, condition| {
            decide.take().expect("a write is decided once")(writer, condition)
        })
    }

    /// Not generic, so that it is compiled once for all kinds of write.
    fn submit_dyn(
        self: &Arc<Self>,
        requested: Option<CommitMode>,
        deadline: Instant,
        decide: &mut dyn FnMut(&Writer, CommitCondition) -> Decided,
    ) -> Handled {
        let Responder { committer, authority } = &**self;
        let mode = requested.unwrap_or(committer.default_mode());
        let condition = match authority.may_append(mode).and_then(|()| committer.condition(mode, deadline)) {
            Ok(condition) => condition,
            Err(refused) => return Handled::Now(Reply::Error(refused)),
        };
        // Before the append, so that the shipment of this record already asks the ROs to report their applied LSN.
        let applied = match condition.mode {
            CommitMode::Applied(replicas) => Some((AwaitsApplied::new(&committer.writer.awaited), replicas)),
            _ => None,
        };
        let began = Instant::now();
        let Decided { reply, basis, after, .. } =
            debug_span!("append").in_scope(|| decide(&committer.writer, condition));
        let answer = Answer { reply, basis, mode, began, deadline };
        if basis == Basis::Repetition {
            return Handled::Later(self.clone().repeat(answer, after).boxed());
        }
        let is_write = matches!(basis, Basis::Record | Basis::Receipt);
        if is_write {
            committer.stages().append.record_since(began);
        }
        let applied = applied.filter(|_| is_write);
        if committer.visible().get() >= after
            && applied.is_none()
            && !may_have_fallen_back(is_write, &condition)
            && !self.awaits_confirmation(&answer)
        {
            return Handled::Now(authority.vouch_for(answer.reply, basis, mode, Some(began)));
        }
        if basis == Basis::Record && applied.is_none() && condition.fallback.is_none() {
            return Handled::Committing(
                Uncommitted::new(answer.reply, after, condition.mode, deadline),
                self.clone(),
            );
        }
        if let Some((from, _)) = condition.fallback.filter(|_| is_write) {
            self.fall_back(after, from);
        }
        let responder = self.clone();
        let wait = async move {
            let committer = &responder.committer;
            if !committer.wait_visible(after, deadline).await || may_have_fallen_back(is_write, &condition) {
                return responder.not_visible(is_write, after, &condition);
            }
            if let Some((_awaits, replicas)) = applied {
                let is_applied = tokio::select! {
                    applied = timeout_at(deadline.into(), committer.applied.reached(replicas, after)) => applied.is_ok(),
                    () = committer.until_waits_aborted() => false,
                };
                if !is_applied {
                    return Reply::Error(Error::Unknown(format!(
                        "the write is in the log at LSN {after} and visible, but {} had not applied it in time",
                        ros(replicas)
                    )));
                }
            }
            responder.vouch_for(answer).await
        };
        Handled::Later(wait.boxed())
    }

    fn awaits_confirmation(&self, &Answer { basis, mode, began, .. }: &Answer) -> bool {
        self.authority.may_acknowledge(basis, mode, Some(began)) == Err(Condition::Confirmed)
    }

    /// Returns the reply if the [`Authority`] vouches for it, which may take a confirmation (E7).
    async fn vouch_for(&self, answer: Answer) -> Reply {
        if self.awaits_confirmation(&answer) {
            self.authority.confirm(answer.began, answer.deadline).await;
        }
        self.authority.vouch_for(answer.reply, answer.basis, answer.mode, Some(answer.began))
    }

    /// Returns an earlier attempt's reply once its record meets this one's mode. It may have committed in a weaker mode.
    async fn repeat(self: Arc<Self>, answer: Answer, lsn: Lsn) -> Reply {
        let Answer { mode, deadline, .. } = answer;
        let is_met = async {
            self.committer.visible().reached(lsn).await;
            while !self.committer.replicas.positions().acknowledge(mode, lsn) {
                sleep(POSITIONS_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = is_met => return self.vouch_for(answer).await,
            () = sleep_until(deadline.into()) => {}
            () = self.committer.until_waits_aborted() => {}
        }
        Reply::Error(Error::Unknown(format!(
            "an earlier attempt is in the log by LSN {lsn}, but has not met the commit mode `{mode}`"
        )))
    }

    /// Retries committing the record at `lsn` at the time `from`, when its commit mode falls back to the default. This
    /// needs its own task, because the client may disconnect and no other event may follow.
    fn fall_back(&self, lsn: Lsn, from: Instant) {
        let committer = self.committer.clone();
        tokio::spawn(async move {
            if timeout_at(from.into(), committer.visible().reached(lsn)).await.is_err() {
                // In `unblock`, because it may apply all the writes that waited behind the record (C3).
                unblock(|| committer.advance_if_awaited()).await;
            }
        });
    }

    /// The reply if the record at `lsn` has not committed in time.
    fn not_visible(&self, is_write: bool, lsn: Lsn, condition: &CommitCondition) -> Reply {
        if !is_write {
            // The request appended nothing, so its outcome is known (W8).
            let why =
                "the result depends on an earlier write that did not commit in time; nothing was written";
            return self.authority.vouch_for(
                Error::Overloaded(why.into()).into(),
                Basis::Request,
                condition.mode,
                None,
            );
        }
        let mut why = format!("the write is in the log at LSN {lsn}; it becomes visible when {condition}");
        if self.committer.waits_for_holders() {
            why += "; each read lease holder must also receive it or lose its lease";
        }
        if self.committer.replicas.attached() < self.committer.default_mode().replicas().into() {
            why += "; too few voters are attached: start them, or remove lost ones with `headwater forget`";
        }
        Error::Unknown(why).into()
    }
}

impl Acknowledger for Responder {
    fn may_acknowledge(&self, lsn: Lsn) -> bool {
        // The write's mode is unknown here, so this assumes the weakest. If that fails, `acknowledge` decides.
        self.committer.visible().get() >= lsn
            && self.authority.may_acknowledge(Basis::Record, CommitMode::Local, None).is_ok()
    }

    fn acknowledge(self: Arc<Self>, write: Uncommitted) -> BoxFuture<'static, Reply> {
        Box::pin(async move {
            let committer = &self.committer;
            if committer.visible().get() >= write.lsn
                || committer.wait_visible(write.lsn, write.deadline).await
            {
                return self.authority.vouch_for(write.reply, Basis::Record, write.mode, None);
            }
            self.not_visible(true, write.lsn, &CommitCondition { mode: write.mode, fallback: None })
        })
    }
}

/// Whether the write may have committed by its fallback, and not in the requested mode.
fn may_have_fallen_back(is_write: bool, condition: &CommitCondition) -> bool {
    is_write && condition.fallback.is_some_and(|(from, _)| Instant::now() >= from)
}
