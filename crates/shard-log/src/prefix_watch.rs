//! Subscriptions to the changes of all shards with a prefix.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_protocol::ShardName;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::log::free;
use crate::watch::Watches;

/// The names that one subscription remembers. Beyond that, the subscriber must list the prefix again.
const CHANGED_MAX: usize = 100_000;
/// The memory of a remembered name beside its text: its allocation, and its place in the set.
const NAME_BYTES: u64 = 64;
/// A subscription reserves memory in steps of this size.
const STEP_BYTES: u64 = 4 << 10;

/// Sets a subscription's memory to this many bytes, and returns whether it is granted. Lowering must succeed.
pub(crate) type Reserve = Box<dyn FnMut(u64) -> bool + Send>;

/// The shards that changed since their names were last taken.
///
/// Invariant: `bytes` is the memory of `names`, and at most `reserved`.
struct Changed {
    names: BTreeSet<ShardName>,
    overflowed: bool,
    bytes: u64,
    reserved: u64,
    reserve: Reserve,
}

impl Changed {
    /// Makes the reservation fit `bytes`.
    fn resize(&mut self) -> bool {
        let wanted = self.bytes.next_multiple_of(STEP_BYTES);
        let is_granted = wanted == self.reserved || (self.reserve)(wanted);
        self.reserved = if is_granted { wanted } else { self.reserved };
        is_granted
    }
}

fn memory(name: &ShardName) -> u64 {
    NAME_BYTES + name.as_str().len() as u64
}

pub(crate) struct Subscription {
    prefix: String,
    changed: Mutex<Changed>,
    notify: Notify,
}

impl Subscription {
    pub(crate) fn note(&self, shard: &ShardName) {
        if !shard.as_str().starts_with(&self.prefix) {
            return;
        }
        let mut changed = self.changed.lock();
        if changed.overflowed || !changed.names.insert(shard.clone()) {
            return;
        }
        changed.bytes += memory(shard);
        if changed.names.len() > CHANGED_MAX || !changed.resize() {
            let names = std::mem::take(&mut changed.names);
            (changed.bytes, changed.overflowed) = (0, true);
            changed.resize();
            free(names.len(), names);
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
    pub(crate) fn new(watches: Arc<Watches>, prefix: &str, reserve: Reserve) -> PrefixWatch {
        let subscription = Arc::new(Subscription {
            prefix: prefix.into(),
            changed: Mutex::new(Changed {
                names: BTreeSet::new(),
                overflowed: false,
                bytes: 0,
                reserved: 0,
                reserve,
            }),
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
        let names = Vec::from_iter(std::iter::from_fn(|| changed.names.pop_first()).take(limit));
        changed.bytes -= names.iter().map(memory).sum::<u64>();
        changed.resize();
        Some(names)
    }

    /// Returns once a change is waiting. Cancel-safe.
    pub async fn changed(&self) {
        while self.is_quiet() {
            self.subscription.notify.notified().await;
        }
    }
}
