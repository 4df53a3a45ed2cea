//! Measures for how long an RW's own disk has stalled its commits (F16).

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use crate::view::SLOW_DISK;
use crate::{NodeRole, NodeView};

/// The recent periods in which the log could not grow, or a commit waited for a slow flush.
#[derive(Clone, Debug, Default)]
pub(super) struct Stalls {
    /// Ascending and disjoint.
    periods: VecDeque<Range<Duration>>,
    /// The last check, if the log could not grow then.
    full_at: Option<Duration>,
    /// No earlier time counts: it is in `periods` already, or no commit was waiting.
    counted_until: Duration,
}

impl Stalls {
    /// Records a check. Returns whether commits are stalled now, and have been for `limit` within twice that time.
    pub(super) fn observe(&mut self, own: &NodeView, limit: Duration, now: Duration) -> bool {
        let full_since = std::mem::replace(&mut self.full_at, own.log_cannot_grow.then_some(now));
        if own.role != NodeRole::Rw || (full_since.is_some() && !own.log_cannot_grow) {
            self.periods.clear();
        }
        let began = match own.log_cannot_grow {
            true => Some(full_since.unwrap_or(now)),
            false => waits_for_flush(own).then(|| now.saturating_sub(own.disk_wait)),
        };
        self.periods.extend(began.map(|began| began.max(self.counted_until)..now));
        if began.is_some() || own.committed() == own.end() {
            self.counted_until = now;
        }
        self.periods.retain(|period| period.end + 2 * limit > now);
        let total: Duration = self.periods.iter().map(|period| period.end.saturating_sub(period.start)).sum();
        began.is_some() && total >= limit
    }

    pub(super) fn is_empty(&self) -> bool {
        self.periods.is_empty()
    }
}

/// Whether `node` is an RW with a write that waits for a slow flush.
fn waits_for_flush(node: &NodeView) -> bool {
    node.role == NodeRole::Rw && node.disk_wait >= SLOW_DISK && node.committed() != node.end()
}
