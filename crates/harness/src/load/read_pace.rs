//! The pause between a reader's turns.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Progress, rest};

/// After this long without a commit, reads mostly repeat what the history already has.
const OUTAGE: Duration = Duration::from_secs(1);

pub(super) struct ReadPace {
    pace: Duration,
    /// The factor by which pauses grow during an outage.
    slowdown: u32,
    progress: Arc<Progress>,
    /// The number of commits, and when it last changed.
    committed: (u64, Instant),
}

impl ReadPace {
    pub(super) fn new(pace: Duration, slowdown: u32, progress: Arc<Progress>) -> ReadPace {
        ReadPace { pace, slowdown, committed: (progress.committed(), Instant::now()), progress }
    }

    /// A commit ends a long pause, because a stale read is most likely right after one.
    pub(super) async fn pause(&mut self) {
        for _ in 0..self.slowdown.max(1) {
            rest(self.pace).await;
            if self.committed.0 != self.progress.committed() {
                self.committed = (self.progress.committed(), Instant::now());
            }
            if self.committed.1.elapsed() < OUTAGE {
                return;
            }
        }
    }
}
