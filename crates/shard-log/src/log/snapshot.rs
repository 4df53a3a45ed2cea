//! Reads of several shards at one LSN.

use std::sync::{Arc, Weak};

use headwater_protocol::{Lsn, ShardInfo, ShardName};
use parking_lot::RwLockReadGuard;

use super::ShardLog;
use crate::prefix_watch::{PrefixWatch, Subscription};

/// The applying thread holds this exclusively during each record, and a [`Snapshot`] shares it.
#[derive(Default)]
pub(super) struct Progress {
    /// The LSN of the newest change.
    last: Lsn,
    subscriptions: Vec<Weak<Subscription>>,
}

impl Progress {
    /// Records a change to `shard`.
    #[inline]
    pub(super) fn note(&mut self, shard: &ShardName, lsn: Lsn) {
        self.last = self.last.max(lsn);
        if !self.subscriptions.is_empty() {
            self.subscriptions.retain(|weak| weak.upgrade().inspect(|live| live.note(shard)).is_some());
        }
    }
}

/// The state between two records. Nothing is applied while it exists, so drop it within about a millisecond,
/// and take no second one meanwhile.
pub struct Snapshot<'a> {
    log: &'a ShardLog,
    progress: RwLockReadGuard<'a, Progress>,
}

impl Snapshot<'_> {
    /// The LSN of the newest change in the state.
    pub fn lsn(&self) -> Lsn {
        self.progress.last
    }

    /// A shard's state or tombstone; none if it was never written. It includes the head's data if
    /// `wants_data` accepts its size.
    pub fn info(&self, name: &ShardName, wants_data: impl FnOnce(usize) -> bool) -> Option<ShardInfo> {
        let live = self.log.read(name.as_str(), |shard| {
            let bounds = shard.bounds();
            let mut info = ShardInfo::new(name.clone(), bounds.lo, bounds.head, bounds.lsn, shard.size().1);
            info.head_data = wants_data(shard.head_data().len()).then(|| shard.head_data().clone());
            info
        });
        live.or_else(|| {
            let tombstone = self.log.tombstone(name.as_str())?;
            Some(ShardInfo::tombstone(name.clone(), tombstone.head, tombstone.lsn))
        })
    }
}

impl ShardLog {
    /// Pauses applying, so that several reads see the same state.
    pub fn snapshot(&self) -> Snapshot<'_> {
        Snapshot { log: self, progress: self.progress.read() }
    }

    /// Subscribes to the changes of all shards with a prefix. A reader that subscribes before it reads misses
    /// nothing. Every change costs one comparison per subscription.
    pub fn watch_prefix(&self, prefix: &str) -> PrefixWatch {
        let subscription = Arc::new(Subscription::new(prefix));
        let mut progress = self.progress.write();
        progress.subscriptions.retain(|weak| weak.strong_count() > 0);
        progress.subscriptions.push(Arc::downgrade(&subscription));
        PrefixWatch(subscription)
    }
}
