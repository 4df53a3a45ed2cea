use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;
use headwater_protocol::{Lsn, ShardName};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::prefix_watch::{Notes, Prefixes};
use crate::step::Step;

/// The number of locks over the watched shards. It is fixed, so that simulations do not depend on the CPU count.
const LOCKS: usize = 32;

/// The watched shards and prefixes.
///
/// - `count` is the length of `shards` plus the prefix subscriptions, readable without their locks. A shard is counted while
///   its entry is locked, so a second subscriber never returns before the first one's increment.
/// - A shard is in `shards` if and only if it has a [`Watch`].
/// - No guard of `shards` outlives the statement that took it.
pub(crate) struct Watches {
    count: AtomicUsize,
    shards: DashMap<ShardName, watch::Sender<()>>,
    prefixes: Mutex<Prefixes>,
}

impl Default for Watches {
    fn default() -> Watches {
        Watches {
            count: AtomicUsize::new(0),
            shards: DashMap::with_shard_amount(LOCKS),
            prefixes: Mutex::default(),
        }
    }
}

impl Watches {
    pub(crate) fn add(self: &Arc<Watches>, shard: &ShardName) -> Watch {
        let register = || {
            self.count.fetch_add(1, Ordering::Relaxed);
            watch::Sender::default()
        };
        let changes = self.shards.entry(shard.clone()).or_insert_with(register).subscribe();
        Watch { shard: shard.clone(), changes: Some(changes), watches: Arc::clone(self) }
    }

    /// Adds or removes prefix subscriptions.
    pub(crate) fn change_prefixes<R>(&self, change: impl FnOnce(&mut Prefixes) -> R) -> R {
        let mut prefixes = self.prefixes.lock();
        let before = prefixes.subscriptions;
        let result = change(&mut prefixes);
        self.count.fetch_add(prefixes.subscriptions.wrapping_sub(before), Ordering::Relaxed);
        result
    }

    pub(crate) fn prefixes(&self) -> usize {
        let prefixes = self.prefixes.lock();
        prefixes.subscriptions - prefixes.flags
    }

    /// Tells the prefix watches that `shard` changes, and returns [`Watches::any`]. Call it under the shard's
    /// lock, so that a snapshot finds either the change and the note, or neither.
    #[inline]
    pub(crate) fn note(&self, shard: &ShardName, lsn: Lsn) -> bool {
        let any = self.any();
        if any {
            self.note_prefixes(shard, lsn);
        }
        any
    }

    #[inline(never)]
    fn note_prefixes(&self, shard: &ShardName, lsn: Lsn) {
        self.prefixes.lock().note(shard, lsn);
    }

    /// Finds the prefix watches that a commit affects. Call it while no snapshot can be taken.
    pub(crate) fn plan_notes<'a>(&self, steps: &'a [Step], lsn: Lsn) -> Notes<'a> {
        if self.any() { Notes::plan(&self.prefixes, steps, lsn) } else { Notes::default() }
    }

    /// Whether any shard is watched. To be asked under the lock of the shard that changes: a watcher that reads the
    /// shard before the change has then released that lock, and its registration, which it made earlier still, is
    /// seen here. One that reads the shard after the change needs no waking.
    pub(crate) fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) != 0
    }

    /// Wakes the watches of `shard`. Call it without any lock, because wakers run the runtime's code.
    pub(crate) fn wake(&self, shard: &ShardName) {
        let changes = self.shards.get(shard).map(|changes| changes.value().clone());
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
        // The receiver goes first, so the last of several concurrent drops finds none left. The check holds the entry's
        // lock, as `add` does, so a sender with a new subscriber is never removed.
        self.changes = None;
        if self.watches.shards.remove_if(&self.shard, |_, changes| changes.receiver_count() == 0).is_some() {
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

    #[test]
    fn a_watch_is_woken_while_others_of_its_shard_begin_and_end() {
        let watches = Arc::new(Watches::default());
        let shard = ShardName::new("s").unwrap();
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..5000 {
                        let watch = watches.add(&shard);
                        assert!(watches.any());
                        watches.wake(&shard);
                        assert!(watch.changes.as_ref().unwrap().has_changed().unwrap());
                    }
                });
            }
        });
        assert!(!watches.any() && watches.shards.is_empty());
    }
}
