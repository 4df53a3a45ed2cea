//! Holds a write's response until the records it depends on commit or its deadline expires (W4, W8).
//!
//! If the deadline passes after the append, the response is `Unknown`. The record stays in the log, blocks
//! later writes, and commits when its [`CommitCondition`] is met. A mismatch or a rejected truncate that
//! times out logged nothing, and returns `Overloaded`. A full disk never leaves a write pending: the WAL
//! reserves space ahead, and rejects the write with `DiskFull` before it enters the log (W5).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use headwater_node::{Handled, Reply, offload};
use headwater_protocol::{CommitMode, Error, Lsn};
use tokio::time::timeout_at;
use tracing::debug_span;

use crate::write::commit::Commit;
use crate::write::condition::{AwaitsApplied, CommitCondition, ros};
use crate::write::writer::{Basis, Decided, Writer};

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_rw_node::answer";

impl Commit {
    /// Decides at once, and leaves it to the caller to have it [flushed](headwater_wal::Wal::take_duty); answers when what the answer rests on
    /// is visible (W3, W4) and, where the mode asks for it, applied by ROs; and
    /// only if no other node can have begun to reign before the decision (E3).
    pub(crate) fn answer(
        self: &Arc<Self>,
        asked: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided,
    ) -> Handled {
        let condition = match self.condition(asked, deadline) {
            Ok(condition) => condition,
            Err(refused) => return Handled::Now(Reply::Error(refused)),
        };
        // Before the record is there to be shipped: the ROs are told in time.
        let applied = match condition.mode {
            CommitMode::Applied(replicas) => Some((AwaitsApplied::new(&self.writer.awaited), replicas)),
            _ => None,
        };
        let began = Instant::now();
        let Decided { reply, basis, after, .. } =
            debug_span!(target: LOG_TARGET, "append").in_scope(|| decide(&self.writer, condition));
        let is_write = basis == Basis::Record;
        if is_write {
            self.stages.append.record_since(began);
        }
        let applied = applied.filter(|_| is_write);
        if self.visible().get() >= after && applied.is_none() && !too_late(is_write, &condition) {
            return Handled::Now(self.if_current(reply, basis));
        }
        if let Some((from, _)) = condition.fallback.filter(|_| is_write) {
            self.fall_back(after, from);
        }
        let commit = self.clone();
        let wait = async move {
            if !commit.shows(after, deadline).await || too_late(is_write, &condition) {
                return Reply::Error(not_visible(is_write, after, &condition, commit.waits_for_holders()));
            }
            if let Some((_awaits, replicas)) = applied {
                let is_applied = tokio::select! {
                    applied = timeout_at(deadline.into(), commit.applied.reached(replicas, after)) => applied.is_ok(),
                    () = commit.is_given_up() => false,
                };
                if !is_applied {
                    return Reply::Error(Error::Unknown(format!(
                        "the write is in the log at LSN {after} and visible, but {} had not applied it in time",
                        ros(replicas)
                    )));
                }
            }
            commit.if_current(reply, basis)
        };
        Handled::Later(wait.boxed())
    }

    /// Withholds a reply that depends on the shards' states, unless the quorum lease shows that they are the newest.
    ///
    /// A write that was made is always acknowledged. The ROs of its commit mode have it, and if that mode is at least
    /// the default, every promotion quorum includes one of them (E4).
    fn if_current(&self, reply: Reply, basis: Basis) -> Reply {
        if basis == Basis::State
            && let Some(why) = self.quorum_lease.lacks(Duration::ZERO)
        {
            return Reply::Error(Error::ReplicaBehind { applied: self.visible().get(), why });
        }
        reply
    }

    /// From then on the record that ends at `lsn` no longer needs the mode that its client chose. Whether or not the client is
    /// still there, somebody has to see to it.
    fn fall_back(self: &Arc<Self>, lsn: Lsn, from: Instant) {
        let commit = self.clone();
        tokio::spawn(async move {
            if timeout_at(from.into(), commit.visible().reached(lsn)).await.is_err() {
                // This applies all the writes that waited behind the record (C3).
                offload(|| commit.moved()).await;
            }
        });
    }
}

/// Whether what is visible now may be so by another mode than the client chose.
fn too_late(is_write: bool, condition: &CommitCondition) -> bool {
    is_write && condition.fallback.is_some_and(|(from, _)| Instant::now() >= from)
}

fn not_visible(is_write: bool, lsn: Lsn, condition: &CommitCondition, has_holders: bool) -> Error {
    if is_write {
        let holders =
            if has_holders { "; each read lease holder must also receive it or lose its lease" } else { "" };
        Error::Unknown(format!(
            "the write is in the log at LSN {lsn}; it becomes visible when {condition}{holders}"
        ))
    } else {
        // Nothing of the request's own is in the log, so nothing about it is unknown (W8).
        Error::Overloaded(
            "the result depends on an earlier write that did not commit in time; nothing was written".into(),
        )
    }
}
