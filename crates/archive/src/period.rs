//! Measures a retention period so that one wrong clock cannot use it up.

use std::time::Duration;

use crate::time_search::{SKEW_MS_MAX, now_ms};
use crate::{Archive, ArchiveError};

impl Archive {
    /// The time for [`Archive::plan_prune`] that keeps the last `keep` restorable, in Unix ms.
    ///
    /// Time without uploads cannot be told from a clock jump. The period therefore ends at the last upload, and one
    /// pause between uploads counts for at most a quarter of it.
    pub async fn period_start(&self, keep: Duration) -> Result<u64, ArchiveError> {
        let keep_ms = keep.as_millis().try_into().unwrap_or(u64::MAX);
        if keep_ms == 0 {
            return Ok(now_ms());
        }
        self.check_directory().await?;
        let contents = self.contents().await?;
        let dirs = contents.dirs.values();
        let log = dirs.clone().flat_map(|dir| &dir.log).map(|object| object.uploaded_ms);
        let checkpoints = dirs.flat_map(|dir| &dir.checkpoints).map(|object| object.uploaded_ms);
        let last = log.clone().chain(checkpoints).max();
        Ok(start(log.chain(last).collect(), keep_ms, now_ms()))
    }
}

/// It is never later than `keep_ms` before `now_ms`.
fn start(mut uploads_ms: Vec<u64>, keep_ms: u64, now_ms: u64) -> u64 {
    uploads_ms.sort_unstable();
    let mut at = uploads_ms.last().map_or(now_ms, |last| now_ms.min(last.saturating_add(SKEW_MS_MAX)));
    let mut left = keep_ms;
    for upload in uploads_ms.into_iter().rev() {
        let counted = at.saturating_sub(upload).min(keep_ms / 4 + SKEW_MS_MAX);
        if counted >= left {
            break;
        }
        (at, left) = (at.min(upload), left - counted);
    }
    at.saturating_sub(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_does_not_use_up_the_period() {
        const DAY: u64 = 86_400_000;
        let daily = || (1..=100).map(|day| day * DAY);
        let start = |uploads: Vec<u64>, now| start(uploads, 20 * DAY, now * DAY) / DAY;
        assert_eq!(start(daily().collect(), 100), 80);
        assert_eq!(start(daily().collect(), 50), 30, "this host is behind");
        assert_eq!(start(daily().collect(), 465), 80, "this host is ahead");
        assert_eq!(start(daily().chain([465 * DAY]).collect(), 465), 85, "the store is ahead too");
        assert_eq!(start(Vec::new(), 100), 80);
    }
}
