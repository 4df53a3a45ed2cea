use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use headwater_protocol::ShardName;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::prefix_watch::Subscription;

/// The shards that somebody watches.
///
/// - `count` is the length of `shards` plus that of `prefixes`, readable without their locks.
/// - A shard is there if and only if it has a [`Watch`].
#[derive(Default)]
pub(crate) struct Watches {
    count: AtomicUsize,
    shards: Mutex<HashMap<ShardName, watch::Sender<()>>>,
    prefixes: Mutex<Vec<Arc<Subscription>>>,
}

impl Watches {
    pub(crate) fn add(self: &Arc<Watches>, shard: &ShardName) -> Watch {
        let mut shards = self.shards.lock();
        let before = shards.len();
        let changes = shards.entry(shard.clone()).or_default().subscribe();
        self.count.fetch_add(shards.len() - before, Ordering::Relaxed);
        Watch { shard: shard.clone(), changes: Some(changes), watches: Arc::clone(self) }
    }

    pub(crate) fn add_prefix(&self, subscription: Arc<Subscription>) {
        self.prefixes.lock().push(subscription);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn prefixes(&self) -> usize {
        self.prefixes.lock().len()
    }

    pub(crate) fn remove_prefix(&self, subscription: &Arc<Subscription>) {
        self.prefixes.lock().retain(|other| !Arc::ptr_eq(other, subscription));
        self.count.fetch_sub(1, Ordering::Relaxed);
    }

    /// Tells the prefix watches that `shard` changes, and returns [`Watches::any`]. Call it under the shard's
    /// lock, so that a snapshot finds either the change and the note, or neither.
    #[inline]
    pub(crate) fn note(&self, shard: &ShardName) -> bool {
        let any = self.any();
        if any {
            self.note_prefixes(shard);
        }
        any
    }

    #[inline(never)]
    fn note_prefixes(&self, shard: &ShardName) {
        let prefixes = self.prefixes.lock();
        prefixes.iter().for_each(|subscription| subscription.note(shard, prefixes.len()));
    }

    /// Whether any shard is watched. To be asked under the lock of the shard that changes: a watcher that reads the
    /// shard before the change has then released that lock, and its registration, which it made earlier still, is
    /// seen here. One that reads the shard after the change needs no waking.
    pub(crate) fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) != 0
    }

    /// Wakes those who watch `shard`. To be called without any lock: wakers run code of the runtime.
    pub(crate) fn wake(&self, shard: &ShardName) {
        let changes = self.shards.lock().get(shard).cloned();
        if let Some(changes) = changes {
            changes.send_replace(());
        }
    }
}

/// A subscription to one shard's changes. It ends when dropped.
pub struct Watch {
    shard: ShardName,
    /// None only while it is dropped.
    changes: Option<watch::Receiver<()>>,
    watches: Arc<Watches>,
}

impl Watch {
    /// Returns once the shard has changed since the last call or, on the first call, since the subscription.
    /// Several changes count as one. Cancel-safe.
    ///
    /// To follow a shard without gaps, subscribe, then alternate between reading and waiting.
    pub async fn changed(&mut self) {
        if let Some(changes) = &mut self.changes {
            changes.changed().await.expect("the sender stays registered as long as this watch");
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut shards = self.watches.shards.lock();
        // Under the lock: of several that end together the last one finds that it is the last.
        self.changes = None;
        if shards.get(&self.shard).is_some_and(|changes| changes.receiver_count() == 0) {
            shards.remove(&self.shard);
            self.watches.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    #[test]
    fn watches_that_end_together_leave_nothing_behind() {
        let watches = Arc::new(Watches::default());
        let shard = ShardName::new("s").unwrap();
        for _ in 0..1000 {
            let ending: Vec<Watch> = (0..8).map(|_| watches.add(&shard)).collect();
            let together = Barrier::new(ending.len());
            thread::scope(|scope| {
                for watch in ending {
                    let together = &together;
                    scope.spawn(move || {
                        together.wait();
                        drop(watch);
                    });
                }
            });
            assert!(!watches.any());
        }
    }
}
