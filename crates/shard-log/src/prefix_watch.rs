//! Subscriptions to the changes of all shards with a prefix.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_protocol::ShardName;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::watch::Watches;

/// The names that one subscription remembers, and that all share equally. Beyond its part, a subscriber must
/// list the prefix again.
const CHANGED_MAX: usize = 100_000;
const ALL_CHANGED_MAX: usize = 1_000_000;

/// The shards that changed since their names were last taken.
#[derive(Default)]
struct Changed {
    names: BTreeSet<ShardName>,
    overflowed: bool,
}

pub(crate) struct Subscription {
    prefix: String,
    changed: Mutex<Changed>,
    notify: Notify,
}

impl Subscription {
    pub(crate) fn note(&self, shard: &ShardName, subscriptions: usize) {
        if !shard.as_str().starts_with(&self.prefix) {
            return;
        }
        let mut changed = self.changed.lock();
        if changed.overflowed || changed.names.contains(shard) {
            return;
        }
        if changed.names.len() < CHANGED_MAX.min(ALL_CHANGED_MAX / subscriptions) {
            changed.names.insert(shard.clone());
        } else {
            *changed = Changed { names: BTreeSet::new(), overflowed: true };
        }
        self.notify.notify_one();
    }
}

/// A subscription to the changes of all shards with a prefix. It ends when dropped.
pub struct PrefixWatch {
    subscription: Arc<Subscription>,
    watches: Arc<Watches>,
}

impl Drop for PrefixWatch {
    fn drop(&mut self) {
        self.watches.remove_prefix(&self.subscription);
    }
}

impl PrefixWatch {
    pub(crate) fn new(watches: Arc<Watches>, prefix: &str) -> PrefixWatch {
        let subscription = Arc::new(Subscription {
            prefix: prefix.into(),
            changed: Mutex::default(),
            notify: Notify::new(),
        });
        watches.add_prefix(subscription.clone());
        PrefixWatch { subscription, watches }
    }

    /// Whether no change is waiting to be taken.
    pub fn is_quiet(&self) -> bool {
        let changed = self.subscription.changed.lock();
        changed.names.is_empty() && !changed.overflowed
    }

    /// Takes up to `limit` names of changed shards. `None` means that too many changed, and that the caller
    /// must now read the whole prefix again.
    pub fn take(&self, limit: usize) -> Option<Vec<ShardName>> {
        let mut changed = self.subscription.changed.lock();
        if std::mem::take(&mut changed.overflowed) {
            return None;
        }
        Some(std::iter::from_fn(|| changed.names.pop_first()).take(limit).collect())
    }

    /// Returns once a change is waiting. Cancel-safe.
    pub async fn changed(&self) {
        while self.is_quiet() {
            self.subscription.notify.notified().await;
        }
    }
}
