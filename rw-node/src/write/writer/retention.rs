//! Orders changes to the retention policies with the truncates and expiries that they cause (T3).

use headwater_node::Reply;
use headwater_node::reserved::policies::{Policies, PolicyChange};
use headwater_protocol::commit::{Commit, Operation, Outcome};
use headwater_protocol::retention::SHARD;
use headwater_protocol::{CommitMode, Error, Lsn, Seqno, ShardName};
use headwater_shard_log::{Shard, Step};
use headwater_wal::{Prepared, now_ms};

use super::format::committed;
use super::{Basis, Decided, State, Submission, Write, Writer};
use crate::config::RING_ENTRIES_MIN;
use crate::write::condition::CommitCondition;

/// The limit on the encoded size of all policies, because every change decodes and logs all of them.
const POLICIES_BYTES_MAX: u64 = 64 << 10;
/// Old versions of the policies are kept up to about this size, because a lagging feed sees their removal as a gap.
const VERSIONS_BYTES: u64 = 256 << 10;
const VERSION_OVERHEAD_BYTES: u64 = 128;

impl Writer {
    /// Appends the policies after `change`. The reply is that of a commit, without effects if they are unchanged.
    pub(crate) fn change_policies(&self, change: PolicyChange, submission: impl Into<Submission>) -> Decided {
        let submission = submission.into();
        self.once(submission, |state| {
            self.decide_policies(state, change, submission).unwrap_or_else(Decided::refused)
        })
    }

    fn decide_policies(
        &self,
        state: &mut State,
        change: PolicyChange,
        submission: Submission,
    ) -> Result<Decided, Error> {
        let (before, version) = state.policies.clone().unwrap_or_default();
        let mut policies =
            if state.policies.is_some() { Policies::decode(&before)? } else { Policies::default() };
        if !policies.has_age_limit() {
            policies.undated_ms = now_ms().max(state.appender.wal().time_ms());
        }
        let is_changed = policies.apply(change)?;
        // If the mode waits for ROs, log even unchanged policies: the original change may have waited for fewer ROs.
        if !is_changed && (state.policies.is_none() || submission.condition.mode == CommitMode::Local) {
            let unchanged = Outcome::Committed { lsn: version, effects: Vec::new() };
            return Ok(Decided::observed(Reply::Commit(unchanged), version));
        }
        let json = policies.encode();
        let bytes_max = POLICIES_BYTES_MAX.min(state.appender.wal().ring().bytes() / RING_ENTRIES_MIN);
        if json.len() > before.len().max(bytes_max as usize) {
            let why = format!(
                "the retention policies would exceed {bytes_max} bytes; use fewer or shorter prefixes"
            );
            return Ok(Decided::observed(Error::InvalidArgument(why), version));
        }
        let shard = ShardName::new(SHARD).expect("the name is valid");
        let commit = match state.interval(&self.log, &shard) {
            None => Commit::new().append(&shard, json.clone()),
            Some(now) if now.deleted => {
                Commit::new().recreate(&shard, now.head.next().unwrap_or(now.head), json.clone())
            }
            Some(now) => {
                let count = now.head.get() - now.lo.get() + 1;
                let bytes =
                    self.log.read(SHARD, Shard::data_bytes).unwrap_or(0) + count * VERSION_OVERHEAD_BYTES;
                let cut = now.lo.get() + if bytes > VERSIONS_BYTES { count / 2 } else { 0 };
                Commit::new().append(&shard, json.clone()).truncate(&shard, Seqno::new(cut).unwrap_or(now.lo))
            }
        };
        let stored = self.log.memory_bytes();
        let decided =
            self.append_operations(state, commit.operations, version, stored, submission, is_changed);
        if decided.basis == Basis::Record {
            state.policies = Some((json, decided.after));
            if is_changed {
                self.policies_changed.send_replace(decided.after);
            }
        }
        Ok(decided)
    }

    /// Appends `truncates` as one commit, which conflicts unless `version` is the LSN of the newest policies.
    pub(crate) fn expire(
        &self,
        version: Lsn,
        mut truncates: Vec<Operation>,
        condition: CommitCondition,
    ) -> Decided {
        let mut state = self.state.lock();
        if !self.accepts_writes() {
            return Decided::not_writable();
        }
        if let Some(conflict) = state.policy_conflict(version) {
            return conflict;
        }
        // Skip deleted shards, which would fail the commit. A recreated one is safe: it starts above the cut (W10).
        // No name has been reused, because only the same pass expires tombstones.
        let mut after = version;
        truncates.retain(|truncate| {
            let now = state.interval(&self.log, truncate.shard()).inspect(|now| after = after.max(now.lsn));
            now.is_some_and(|now| !now.deleted)
        });
        self.append_operations(&mut state, truncates, after, self.log.memory_bytes(), condition.into(), true)
    }

    /// Like [`Writer::expire`], for tombstones. It skips each step whose tombstone no longer has the given LSN (T6).
    pub(crate) fn expire_tombstones(
        &self,
        version: Lsn,
        mut due: Vec<(Step, Lsn)>,
        condition: CommitCondition,
    ) -> Decided {
        self.once(condition.into(), |state| {
            if let Some(conflict) = state.policy_conflict(version) {
                return conflict;
            }
            // `tentative` would hide the expiry from later writes.
            due.retain(|(step, lsn)| {
                !state.tentative.contains_key(&step.shard)
                    && state
                        .interval(&self.log, &step.shard)
                        .is_some_and(|now| now.deleted && now.lsn == *lsn)
            });
            if due.is_empty() {
                return Decided::observed(committed(version), version);
            }
            let steps = Vec::from_iter(due.iter().map(|(step, _)| step.clone()));
            let mut record = Prepared::expiry(&steps, state.appender.wal().appended());
            let appended =
                state.append(Write::Commit(steps), &mut record, condition, self.log.memory_bytes(), self);
            appended.map_or_else(Decided::refused, |lsn| {
                if std::mem::replace(&mut state.last_expiry, lsn) <= state.appender.wal().published() {
                    state.expiring.clear();
                }
                state.expiring.extend(due.into_iter().map(|(step, deleted)| (step.shard, deleted)));
                Decided::written(committed(lsn), lsn)
            })
        })
    }
}

impl State {
    /// T3: a conflict, unless `version` is the LSN of the newest policies.
    fn policy_conflict(&self, version: Lsn) -> Option<Decided> {
        let lsn = self.policies.as_ref().map_or(Lsn::ZERO, |(_, lsn)| *lsn);
        let conflict = Outcome::Conflict { condition: 0, head: None, deleted: false, lsn };
        (lsn != version).then(|| Decided::observed(Reply::Commit(conflict), lsn))
    }
}
