//! Checks a commit's prefix conditions. They may cover many shards, so most of the work precedes the writer lock.

use std::sync::Arc;

use headwater_protocol::commit::Condition;
use headwater_protocol::{Error, Lsn, ShardName};
use headwater_shard_log::{PrefixWatch, ShardLog, View, Whole};

use super::State;

/// The most shards that one step reads. No record can be applied during a step.
const STEP_SHARDS: u32 = 500;
/// The shards that one commit's checks may visit.
const VISITS_MAX: usize = 1_000_000;

/// The checks of one commit.
pub(crate) struct PrefixChecks {
    log: Arc<ShardLog>,
    checks: Vec<Check>,
    /// The number of `checks` that are complete.
    completed: usize,
    /// The shard after which the check in progress resumes.
    after: Option<ShardName>,
    visits: usize,
}

struct Check {
    /// The condition's index in the commit.
    index: u32,
    prefix: String,
    since: Lsn,
    /// The LSN of a visible change that violates the condition.
    violation: Option<Lsn>,
    /// Notes whether anything becomes visible between the first step and the writer lock.
    changes: Option<PrefixWatch>,
}

impl PrefixChecks {
    pub(super) fn new(log: &Arc<ShardLog>, conditions: &[Condition]) -> PrefixChecks {
        let check = |(index, condition): (u32, &Condition)| match condition {
            Condition::PrefixUnchanged { prefix, since } => {
                Some(Check { index, prefix: prefix.clone(), since: *since, violation: None, changes: None })
            }
            _ => None,
        };
        let checks = (0..).zip(conditions).filter_map(check).collect();
        PrefixChecks { log: log.clone(), checks, completed: 0, after: None, visits: 0 }
    }

    pub(crate) fn count(&self) -> usize {
        self.checks.len()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.completed == self.checks.len()
    }

    /// Visits the next few shards.
    pub(crate) fn step(&mut self, view: View<'_, Whole>) -> Result<(), Error> {
        let Some(Check { prefix, since, violation, changes, .. }) = self.checks.get_mut(self.completed)
        else {
            return Ok(());
        };
        changes.get_or_insert_with(|| view.flag_prefix(prefix));
        let (snapshot, after) = (view.snapshot(), self.after.take());
        if snapshot.lsn() > *since {
            let (mut names, more) =
                snapshot.names(prefix, after.as_ref().map(ShardName::as_str), STEP_SHARDS, true);
            let mut lsns = names.iter().filter_map(|name| Some(snapshot.info(name, |_| false)?.lsn));
            *violation = lsns.find(|lsn| lsn > since);
            if violation.is_none() && more {
                (self.visits, self.after) = (self.visits + names.len(), names.pop());
            }
        }
        if self.visits >= VISITS_MAX {
            let why = format!("the commit's prefix conditions cover more than {VISITS_MAX} shards");
            return Err(Error::InvalidArgument(why));
        }
        self.completed += usize::from(self.after.is_none());
        Ok(())
    }

    /// The LSN of a change that violates the condition at `index`. Call it under the writer lock.
    ///
    /// A record is applied before it leaves `tentative`, so the scan, `tentative` or the prefix watch has every change.
    pub(super) fn violation(&self, index: u32, state: &State) -> Option<Lsn> {
        let check = self.checks[..self.completed].iter().find(|check| check.index == index);
        let Check { prefix, since, violation, changes, .. } = check.expect("the checks are complete");
        let tentative = state.tentative.iter().filter(|(shard, _)| shard.as_str().starts_with(prefix));
        let has_changed = || changes.as_ref().is_some_and(|changes| !changes.is_quiet());
        violation
            .or_else(|| tentative.map(|(_, shard)| shard.lsn).find(|lsn| lsn > since))
            // T7: the scan has found no name for such a deletion.
            .or_else(|| Some(self.log.expired(prefix).deletion.lsn()).filter(|lsn| lsn > since))
            .or_else(|| has_changed().then(|| self.log.snapshot().lsn()))
    }
}
