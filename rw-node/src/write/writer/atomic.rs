//! Decides an atomic commit: checks its conditions and appends its one record under the writer lock (W9).

use headwater_protocol::commit::{Commit, Condition, Outcome};
use headwater_protocol::response::Response;
use headwater_protocol::{Error, Lsn, Seqno, ShardName, v2};
use headwater_shard_log::{PrefixWatch, ShardLog};
use headwater_wal::Prepared;

use super::plan::{Plan, plan};
use super::{Decided, State, Tentative, Write, Writer};
use crate::write::condition::CommitCondition;

/// Shards that a prefix check reads while it pauses the applying thread.
const PREFIX_PAGE: u32 = 1000;
/// Shards that one commit's prefix checks may visit. They occupy a session thread meanwhile.
const PREFIX_VISITS_MAX: usize = 1_000_000;

/// The part of a prefix condition that is checked before the writer lock is taken, because it may visit many shards.
struct PrefixCheck {
    /// The LSN of a visible change that violates the condition.
    violation: Option<Lsn>,
    /// Notes what becomes visible from the start of the check until the lock is held.
    changes: PrefixWatch,
}

impl PrefixCheck {
    fn run(log: &ShardLog, prefix: &str, since: Lsn, visits: &mut usize) -> Result<PrefixCheck, Error> {
        let changes = log.watch_prefix(prefix);
        let mut after: Option<ShardName> = None;
        loop {
            let snapshot = log.snapshot();
            if snapshot.lsn() <= since {
                return Ok(PrefixCheck { violation: None, changes });
            }
            let (mut names, more) =
                snapshot.names(prefix, after.as_ref().map(ShardName::as_str), PREFIX_PAGE, true);
            let mut lsns = names.iter().filter_map(|name| Some(snapshot.info(name, |_| false)?.lsn));
            let violation = lsns.find(|lsn| *lsn > since);
            if violation.is_some() || !more {
                return Ok(PrefixCheck { violation, changes });
            }
            *visits += names.len();
            if *visits >= PREFIX_VISITS_MAX {
                let why =
                    format!("the commit's prefix conditions cover more than {PREFIX_VISITS_MAX} shards");
                return Err(Error::InvalidArgument(why));
            }
            after = names.pop();
        }
    }

    /// Completes the check under the writer lock. A record is applied before it stops being tentative, so every
    /// change is in one of the three places.
    fn finish(&self, log: &ShardLog, state: &State, prefix: &str, since: Lsn) -> Option<Lsn> {
        let tentative = state.tentative.iter().filter(|(shard, _)| shard.as_str().starts_with(prefix));
        self.violation
            .or_else(|| tentative.map(|(_, shard)| shard.lsn).find(|lsn| *lsn > since))
            .or_else(|| (!self.changes.is_quiet()).then(|| log.snapshot().lsn()))
    }
}

impl Writer {
    /// Decides a commit. Returns the decision of a single write that waits in the same way, and the response
    /// to give in place of that decision's, unless that is an error.
    pub(crate) fn commit(
        &self,
        commit: Commit,
        condition: CommitCondition,
    ) -> (Decided, Option<v2::Response>) {
        match self.decide(commit, condition) {
            Ok((response, after, is_write)) => {
                let stand_in = match is_write {
                    true => Response::Committed { seqno: Seqno::ZERO, lsn: after },
                    false => Response::Mismatch { head: None, lsn: after },
                };
                (Decided { response: stand_in, after }, Some(response))
            }
            Err(error) => (Decided::refused(error), None),
        }
    }

    /// Returns the response, the LSN that it depends on (W4), and whether that is its own record's. An error
    /// depends on no shard's state.
    fn decide(&self, commit: Commit, condition: CommitCondition) -> Result<(v2::Response, Lsn, bool), Error> {
        commit.check(self.entry_bytes_max)?;
        let Commit { conditions, operations, .. } = commit;
        let mut visits = 0;
        let check = |condition: &Condition| match condition {
            Condition::PrefixUnchanged { prefix, since } => {
                PrefixCheck::run(&self.log, prefix, *since, &mut visits).map(Some)
            }
            _ => Ok(None),
        };
        let prefix_checks: Vec<Option<PrefixCheck>> =
            conditions.iter().map(check).collect::<Result<_, _>>()?;

        let mut state = self.state.lock();
        if state.refuses {
            return Err(Error::NotWritable { rw: String::new() });
        }
        let mut after = Lsn::ZERO;
        let mut read =
            |shard: &ShardName| state.interval(&self.log, shard).inspect(|read| after = after.max(read.lsn));
        for (index, (condition, prefix_check)) in (0..).zip(conditions.iter().zip(&prefix_checks)) {
            let (holds, shard, lsn) = match (condition, prefix_check) {
                (Condition::Head { shard, expected }, _) => {
                    let shard = read(shard);
                    let holds =
                        shard.map(|shard| (shard.head, shard.deleted)) == expected.map(|head| (head, false));
                    (holds, shard, Lsn::ZERO)
                }
                (Condition::Version { shard, lsn }, _) => {
                    let shard = read(shard);
                    (shard.map_or(Lsn::ZERO, |shard| shard.lsn) == *lsn, shard, Lsn::ZERO)
                }
                (Condition::PrefixUnchanged { since, .. }, _) if *since > state.appender.wal().appended() => {
                    return Err(Error::InvalidArgument(format!(
                        "a prefix condition names LSN {since}, which is past the log's end"
                    )));
                }
                (Condition::PrefixUnchanged { prefix, since }, Some(check)) => {
                    let violation = check.finish(&self.log, &state, prefix, *since);
                    (violation.is_none(), None, violation.unwrap_or_default())
                }
                _ => return Err(Error::InvalidArgument("this node does not support the condition".into())),
            };
            if !holds {
                let (head, deleted) =
                    (shard.map(|shard| shard.head), shard.is_some_and(|shard| shard.deleted));
                let lsn = lsn.max(after);
                return Ok((
                    v2::Response::Commit(Outcome::Conflict { condition: index, head, deleted, lsn }),
                    lsn,
                    false,
                ));
            }
        }
        let Plan { steps, effects, shards } = match plan(operations, read) {
            Ok(plan) => plan,
            Err(error) => return Ok((error.into(), after, false)),
        };
        // Format 1 is used wherever it suffices, so that those commits work before every member is upgraded.
        let single =
            if let [step] = steps.as_slice() { step.to_change().zip(Some(step.first)) } else { None };
        let (record, write) = match single {
            Some((change, lo)) => (Prepared::new(&change), Write::One(change, lo)),
            None if steps.is_empty() => {
                return Ok((v2::Response::Commit(Outcome::Committed { lsn: after, effects }), after, false));
            }
            None => (Prepared::commit(&steps), Write::Commit(steps)),
        };
        let lsn = state.append(write, &record, condition, self)?;
        state.tentative.extend(shards.into_iter().map(|(shard, after)| (shard, Tentative { lsn, ..after })));
        drop(state);
        self.memory.allocated(record.log_bytes() as usize);
        Ok((v2::Response::Commit(Outcome::Committed { lsn, effects }), lsn, true))
    }
}
