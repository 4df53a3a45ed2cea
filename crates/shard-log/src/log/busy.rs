//! Lets async readers wait for a long commit without blocking their thread on its locks (C3).
//!
//! This only saves time: the locks keep a commit atomic, also for a reader that checked just before it began.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use headwater_protocol::ShardName;
use tokio::sync::Notify;

use super::ShardLog;
use crate::map::hash_of;

/// After this many consecutive commits, a reader queues for the locks, which are fair.
const AWAITED_COMMITS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Busy {
    is_set: AtomicBool,
    ended: Notify,
}

/// Marks the log as busy until it is dropped. Only the applying thread has one.
pub(super) struct BusyGuard<'a>(&'a Busy);

impl Busy {
    pub(super) fn begin(&self) -> BusyGuard<'_> {
        self.is_set.store(true, SeqCst);
        BusyGuard(self)
    }
}

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.is_set.store(false, SeqCst);
        self.0.ended.notify_waiters();
    }
}

impl ShardLog {
    /// Whether a long commit is being applied. Snapshots, and reads of names or tombstones, would block until it ends.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.busy.is_set.load(SeqCst)
    }

    /// Whether a read of this shard's entries would block too.
    pub fn is_fenced(&self, shard: &str) -> bool {
        let hash = hash_of(shard);
        self.map(hash).read().is_fenced(hash)
    }

    /// Whether a read of one `shard`, or else of everything, would block.
    #[inline]
    pub(crate) fn blocks(&self, shard: Option<&ShardName>) -> bool {
        self.is_busy() && shard.is_none_or(|shard| self.is_fenced(shard.as_str()))
    }

    /// Waits while the log [is busy](ShardLog::is_busy). Cancel-safe.
    pub(crate) async fn idle(&self) {
        for _ in 0..AWAITED_COMMITS_MAX {
            let ended = self.busy.ended.notified();
            if !self.is_busy() {
                return;
            }
            ended.await;
        }
    }
}
