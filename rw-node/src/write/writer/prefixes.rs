//! Checks a commit's prefix conditions. It visits only shards that may have changed (C5), mostly before the writer lock.

use std::sync::Arc;

use headwater_protocol::commit::Condition;
use headwater_protocol::{Lsn, ShardName};
use headwater_shard_log::{LogView, ShardLog, Snapshot, Whole};

use super::State;

/// The checks of one commit.
pub(crate) struct PrefixChecks {
    log: Arc<ShardLog>,
    checks: Vec<Check>,
    /// The number of `checks` that are complete.
    completed: usize,
}

struct Check {
    /// The condition's index in the commit.
    index: u32,
    prefix: String,
    since: Lsn,
    search: Search,
    /// The LSN of the state at the search's first step.
    began: Option<Lsn>,
}

/// A search for a visible change under a prefix.
#[derive(Default)]
struct Search {
    /// The shard after which it resumes.
    after: Option<ShardName>,
    found: Option<Lsn>,
}

impl Search {
    /// Looks for a change after `since` in the next block of names that may have one. Returns whether it has finished.
    fn step(&mut self, snapshot: &Snapshot<'_>, prefix: &str, since: Lsn) -> bool {
        if snapshot.lsn() <= since {
            return true;
        }
        let after = self.after.as_ref().map(ShardName::as_str);
        let (mut names, more) = snapshot.changed_names(prefix, after, since.advance(1), 1);
        let mut lsns = names.iter().filter_map(|name| Some(snapshot.info(name, |_| false)?.lsn));
        self.found = lsns.find(|lsn| *lsn > since);
        self.after = names.pop();
        self.found.is_some() || !more
    }
}

impl PrefixChecks {
    pub(super) fn new(log: &Arc<ShardLog>, conditions: &[Condition]) -> PrefixChecks {
        let check = |(index, condition): (u32, &Condition)| match condition {
            Condition::PrefixUnchanged { prefix, since } => Some(Check {
                index,
                prefix: prefix.clone(),
                since: *since,
                search: Search::default(),
                began: None,
            }),
            _ => None,
        };
        let checks = (0..).zip(conditions).filter_map(check).collect();
        PrefixChecks { log: log.clone(), checks, completed: 0 }
    }

    pub(crate) fn count(&self) -> usize {
        self.checks.len()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.completed == self.checks.len()
    }

    /// Visits the next few shards. No record can be applied meanwhile.
    pub(crate) fn step(&mut self, view: LogView<'_, Whole>) {
        let Some(Check { prefix, since, search, began, .. }) = self.checks.get_mut(self.completed) else {
            return;
        };
        let snapshot = view.snapshot();
        began.get_or_insert(snapshot.lsn());
        self.completed += usize::from(search.step(&snapshot, prefix, *since));
    }

    /// The LSN of a change that violates the condition at `index`. Call it under the writer lock.
    ///
    /// A record is applied before it leaves `tentative`, so one of the searches or `tentative` has every change.
    pub(super) fn violation(&self, index: u32, state: &State) -> Option<Lsn> {
        let check = self.checks[..self.completed].iter().find(|check| check.index == index);
        let Check { prefix, since, search, began, .. } = check.expect("the checks are complete");
        let tentative = state.tentative.iter().filter(|(shard, _)| shard.as_str().starts_with(prefix));
        search
            .found
            .or_else(|| tentative.map(|(_, shard)| shard.lsn).find(|lsn| lsn > since))
            .or_else(|| self.recent_change(prefix, began.unwrap_or_default().max(*since)))
            // T7: the searches have found no name for such a deletion.
            .or_else(|| Some(self.log.expired(prefix).deletion.lsn()).filter(|lsn| lsn > since))
    }

    /// A visible change after `since`. That LSN is recent, so only the blocks at the prefix's ends are visited in vain.
    fn recent_change(&self, prefix: &str, since: Lsn) -> Option<Lsn> {
        let snapshot = self.log.snapshot();
        let mut search = Search::default();
        while !search.step(&snapshot, prefix, since) {}
        search.found
    }
}
