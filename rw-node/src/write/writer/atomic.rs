//! Decides an atomic commit: checks its conditions and appends its one record under the writer lock (W9).

use headwater_node::Reply;
use headwater_protocol::commit::{Commit, Condition, Effect, Operation, Outcome};
use headwater_protocol::receipt::WriteResult;
use headwater_protocol::{Error, Lsn, ShardName};

use super::plan::{self, Plan, plan};
use super::quota::commit_memory;
use super::{Decided, PrefixChecks, State, Submission, Tentative, Writer};

impl Writer {
    /// Checks a commit's limits, and starts to check its prefix conditions.
    pub(crate) fn prepare(&self, commit: &Commit) -> Result<PrefixChecks, Error> {
        commit.check(self.entry_bytes_max)?;
        Ok(PrefixChecks::new(&self.log, &commit.conditions))
    }

    /// Decides a [prepared](Writer::prepare) commit whose `prefixes` are complete.
    pub(crate) fn commit(
        &self,
        commit: Commit,
        prefixes: PrefixChecks,
        submission: impl Into<Submission>,
    ) -> Decided {
        let (submission, added) = (submission.into(), commit_memory(&commit));
        self.memory.allocated(commit.bytes());
        self.once(submission, |state| {
            self.decide(state, commit, prefixes, added, submission).unwrap_or_else(Decided::refused)
        })
    }

    /// Returns `Err` only for failures that depend on no shard's state, so their reply waits for no commit.
    fn decide(
        &self,
        state: &mut State,
        commit: Commit,
        prefixes: PrefixChecks,
        added: u64,
        submission: Submission,
    ) -> Result<Decided, Error> {
        let stored = self.log.memory_bytes();
        if state.must_defer(stored, added, self) {
            return Ok(Decided::deferred(added, move |writer, condition| {
                writer.commit(commit, prefixes, Submission { condition, ..submission })
            }));
        }
        let Commit { conditions, operations, .. } = commit;
        let mut after = Lsn::ZERO;
        let mut read =
            |shard: &ShardName| state.interval(&self.log, shard).inspect(|read| after = after.max(read.lsn));
        for (index, condition) in (0..).zip(&conditions) {
            let (holds, shard, lsn) = match condition {
                Condition::Head { shard, expected } => {
                    let shard = read(shard);
                    let holds =
                        shard.map(|shard| (shard.head, shard.deleted)) == expected.map(|head| (head, false));
                    (holds, shard, Lsn::ZERO)
                }
                Condition::Version { shard, lsn } => {
                    let shard = read(shard);
                    (shard.map_or(Lsn::ZERO, |shard| shard.lsn) == *lsn, shard, Lsn::ZERO)
                }
                Condition::PrefixUnchanged { since, .. } if *since > state.appender.wal().appended() => {
                    return Err(Error::InvalidArgument(format!(
                        "a prefix condition names LSN {since}, which is past the log's end"
                    )));
                }
                // V7: the reader may have seen changes that a failover has since undone.
                Condition::PrefixUnchanged { since, .. }
                    if *since > Lsn::ZERO && !state.appender.wal().history().has(*since) =>
                {
                    (false, None, state.appender.wal().recovered())
                }
                Condition::PrefixUnchanged { .. } => {
                    let violation = prefixes.violation(index, state);
                    (violation.is_none(), None, violation.unwrap_or_default())
                }
                _ => return Err(Error::InvalidArgument("this node does not support the condition".into())),
            };
            if !holds {
                let (head, deleted) =
                    (shard.map(|shard| shard.head), shard.is_some_and(|shard| shard.deleted));
                let lsn = lsn.max(after);
                let conflict = Outcome::Conflict { condition: index, head, deleted, lsn };
                // I5: a prefix that has changed since an LSN stays so.
                let is_final = matches!(condition, Condition::PrefixUnchanged { .. });
                return Ok(Decided { is_final, ..Decided::observed(Reply::Commit(conflict), lsn) });
            }
        }
        Ok(match <[Operation; 1]>::try_from(operations) {
            Ok([operation]) => self.append_operation(state, operation, after, stored, submission),
            Err(operations) => self.append_operations(state, operations, after, stored, submission, true),
        })
    }

    /// Like [`Writer::append_operations`], without the allocations of a plan.
    fn append_operation(
        &self,
        state: &mut State,
        operation: Operation,
        after: Lsn,
        stored: u64,
        submission: Submission,
    ) -> Decided {
        let before = state.interval(&self.log, operation.shard());
        let after = before.map_or(after, |before| after.max(before.lsn));
        let reply = |effect, lsn| Reply::Commit(Outcome::Committed { lsn, effects: vec![effect] });
        match plan::step(operation, before) {
            Ok(Some(step)) => {
                let effect = plan::effect(&step);
                state
                    .append_step(
                        step,
                        before,
                        || WriteResult::Commit([effect].into()),
                        submission,
                        stored,
                        self,
                    )
                    .map_or_else(Decided::refused, |lsn| Decided::written(reply(effect, lsn), lsn))
            }
            Ok(None) => Decided::observed(reply(Effect::Removed(0), after), after),
            Err(error) => Decided::observed(error, after),
        }
    }

    /// Appends the one record of `operations`. The decision so far depends on the log up to `after`.
    pub(super) fn append_operations(
        &self,
        state: &mut State,
        operations: Vec<Operation>,
        mut after: Lsn,
        stored: u64,
        submission: Submission,
        reports_effects: bool,
    ) -> Decided {
        let read =
            |shard: &ShardName| state.interval(&self.log, shard).inspect(|read| after = after.max(read.lsn));
        let Plan { steps, effects, shards } = match plan(operations, read) {
            Ok(plan) => plan,
            Err(error) => return Decided::observed(error, after),
        };
        let effects = if reports_effects { effects } else { Vec::new() };
        if steps.is_empty() {
            return Decided::observed(Reply::Commit(Outcome::Committed { lsn: after, effects }), after);
        }
        match state.append_steps(
            steps,
            None,
            || WriteResult::Commit(effects[..].into()),
            submission,
            stored,
            self,
        ) {
            Ok(lsn) => {
                state
                    .tentative
                    .extend(shards.into_iter().map(|(shard, after)| (shard, Tentative { lsn, ..after })));
                Decided::written(Reply::Commit(Outcome::Committed { lsn, effects }), lsn)
            }
            Err(error) => Decided::refused(error),
        }
    }
}
