//! Notes an atomic commit's shards for the watched prefixes, in bounded time.
//!
//! A name can have a thousand watched prefixes. Noting the largest commit in all of them would stop applying for
//! seconds, so the innermost ones overflow instead. They are the cheapest to list again.

use std::ops::Range;
use std::sync::Arc;

use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;
use headwater_protocol::{Lsn, ShardName};
use parking_lot::Mutex;

use super::{Group, Prefixes};
use crate::step::Step;

/// For so few steps, a search for each name's prefixes is faster than a pass over all prefixes.
const SEARCHED_STEPS_MAX: usize = 4;
/// The notes of one commit: eight levels of nested prefixes for the largest, and more for smaller ones.
const NOTES_MAX: usize = 8 * COMMIT_OPERATIONS_MAX;
/// A prefix with so few changed shards never overflows for its depth.
const EXEMPT_NAMES_MAX: usize = 32;

/// What a commit has yet to tell the watches.
#[derive(Default)]
pub(crate) struct Notes<'a> {
    /// The commit's shards, sorted.
    names: Vec<&'a ShardName>,
    /// Each affected group with its part of `names`, or `None` if it overflows.
    groups: Vec<(Arc<Group>, Option<Range<usize>>)>,
}

impl<'a> Notes<'a> {
    /// Notes a commit of a few steps at once. Session threads need `prefixes` too, so it is locked only briefly.
    pub(crate) fn plan(prefixes: &Mutex<Prefixes>, steps: &'a [Step], lsn: Lsn) -> Notes<'a> {
        if steps.len() <= SEARCHED_STEPS_MAX {
            steps.iter().for_each(|step| prefixes.lock().note(&step.shard, lsn));
            return Notes::default();
        }
        if prefixes.lock().groups.is_empty() {
            return Notes::default();
        }
        let mut names = Vec::from_iter(steps.iter().map(|step| &step.shard));
        names.sort_unstable();
        names.dedup();
        // In sorted order, a prefix follows all that enclose it. `enclosing` has the ends of their ranges.
        let (mut affected, mut enclosing) = (Vec::new(), Vec::new());
        for (prefix, group) in &prefixes.lock().groups {
            let start = names.partition_point(|name| name.as_str().as_bytes() < &**prefix);
            let count = names[start..].partition_point(|name| name.as_str().as_bytes().starts_with(prefix));
            if count > 0 {
                enclosing.truncate(enclosing.partition_point(|end| *end > start));
                affected.push((enclosing.len(), group.clone(), start..start + count));
                enclosing.push(start + count);
            }
        }
        affected.sort_by_key(|(depth, ..)| *depth);
        let mut total = 0;
        let groups = affected.into_iter().map(|(_, group, range)| {
            total += range.len();
            (group, (total <= NOTES_MAX || range.len() <= EXEMPT_NAMES_MAX).then_some(range))
        });
        Notes { names, groups: groups.collect() }
    }

    /// The number of notes to write.
    pub(crate) fn count(&self) -> usize {
        self.groups.iter().map(|(_, range)| range.as_ref().map_or(1, Range::len)).sum()
    }

    pub(crate) fn write(self, lsn: Lsn) {
        for (group, range) in self.groups {
            match range {
                // The lock is released after each name, because the subscribers' threads take it too.
                Some(range) => {
                    self.names[range].iter().for_each(|name| _ = group.backlog.lock().note(name, lsn))
                }
                None => group.backlog.lock().overflow(),
            }
            group.notify.notify_waiters();
        }
    }
}
