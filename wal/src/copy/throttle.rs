//! Slows down an RO whose disk is nearly full (W12).

use std::sync::Arc;
use std::time::Instant;

use crate::data_dir::DataDir;

/// Holds back an RO that has taken a segment from its headroom, until it has had a chance to free space.
///
/// Only the RW can refuse appends, and it may free its own space sooner. An RO that fills its disk completely frees none,
/// because checkpoints and compaction wait for its log.
pub(super) struct Throttle {
    dir: Arc<DataDir>,
    since: Instant,
}

impl Throttle {
    /// `None` if the budget has room for another segment.
    pub(super) fn if_exhausted(dir: &Arc<DataDir>) -> Option<Throttle> {
        (!dir.may_grow()).then(|| Throttle { dir: dir.clone(), since: Instant::now() })
    }

    #[cold]
    pub(super) fn has_ended(&self) -> bool {
        self.dir.space.last_cleanup().is_after(self.since)
            || self.dir.health().budget().is_none_or(|budget| !budget.exhausted)
    }
}
