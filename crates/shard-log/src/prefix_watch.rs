//! Subscriptions to the changes of all shards with a prefix.
//!
//! A change is noted under its shard's lock, so its cost must not grow with the subscriptions. Those of one prefix
//! share a [`Backlog`], and a change finds its prefixes by search.

mod backlog;
mod notes;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use headwater_protocol::{Lsn, ShardName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::watch::Watches;
use backlog::Backlog;
pub(crate) use backlog::Reserve;
pub(crate) use notes::Notes;

/// The subscriptions of one prefix.
#[derive(Default)]
struct Group {
    backlog: Mutex<Backlog>,
    notify: Notify,
}

/// The watched prefixes. Invariant: each group has a subscriber, and `subscriptions` is their total.
#[derive(Default)]
pub(crate) struct Prefixes {
    groups: BTreeMap<Box<[u8]>, Arc<Group>>,
    pub(crate) subscriptions: usize,
    /// The subscriptions that remember no names.
    pub(crate) flags: usize,
}

impl Prefixes {
    pub(crate) fn note(&self, shard: &ShardName, lsn: Lsn) {
        // Every prefix of the name that has not been visited is a prefix of `rest`.
        let mut rest = shard.as_str().as_bytes();
        while let Some((prefix, group)) =
            self.groups.range::<[u8], _>((Bound::Unbounded, Bound::Included(rest))).next_back()
        {
            let common = prefix.iter().zip(rest).take_while(|(a, b)| a == b).count();
            if common < prefix.len() {
                rest = &rest[..common];
                continue;
            }
            if group.backlog.lock().note(shard, lsn) {
                group.notify.notify_waiters();
            }
            let Some(shorter) = common.checked_sub(1) else { return };
            rest = &rest[..shorter];
        }
    }
}

/// A subscription to the changes of all shards with a prefix. It ends when dropped.
pub struct PrefixWatch {
    prefix: Box<[u8]>,
    group: Arc<Group>,
    id: u64,
    is_flag: bool,
    watches: Arc<Watches>,
}

impl Drop for PrefixWatch {
    fn drop(&mut self) {
        self.watches.change_prefixes(|prefixes| {
            prefixes.subscriptions -= 1;
            prefixes.flags -= usize::from(self.is_flag);
            if self.group.backlog.lock().unsubscribe(self.id) {
                prefixes.groups.remove(&self.prefix);
            }
        });
    }
}

impl PrefixWatch {
    /// Without `reserve`, it overflows instead of remembering a name.
    pub(crate) fn new(watches: Arc<Watches>, prefix: &str, reserve: Option<Reserve>) -> PrefixWatch {
        let (is_flag, reserve) = (reserve.is_none(), reserve.unwrap_or_else(|| Box::new(|bytes| bytes == 0)));
        let prefix: Box<[u8]> = prefix.as_bytes().into();
        let (id, group) = watches.change_prefixes(|prefixes| {
            prefixes.subscriptions += 1;
            prefixes.flags += usize::from(is_flag);
            let group = prefixes.groups.entry(prefix.clone()).or_default();
            (group.backlog.lock().subscribe(reserve), group.clone())
        });
        PrefixWatch { prefix, group, id, is_flag, watches }
    }

    /// Whether no change is waiting to be taken.
    pub fn is_quiet(&self) -> bool {
        self.waiting() == 0
    }

    /// At most this many changes are waiting to be taken.
    pub fn waiting(&self) -> u64 {
        self.group.backlog.lock().waiting(self.id)
    }

    /// Takes the names of the `limit` shards that changed first, sorted. `None` means that too many changed, and that
    /// the caller must now read the whole prefix again.
    pub fn take(&self, limit: usize) -> Option<Vec<ShardName>> {
        let mut names = self.group.backlog.lock().take(self.id, limit)?;
        names.sort_unstable();
        Some(names)
    }

    /// No change that is waiting has a lower LSN.
    pub fn first_lsn(&self) -> Lsn {
        self.group.backlog.lock().first_lsn(self.id)
    }

    /// Forgets the changes so far.
    pub(crate) fn clear(&self) {
        self.group.backlog.lock().clear(self.id);
    }

    /// Returns once a change is waiting. Cancel-safe.
    pub async fn changed(&self) {
        loop {
            let notified = self.group.notify.notified();
            if !self.is_quiet() {
                return;
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use headwater_protocol::Seqno;

    use super::*;
    use crate::{ShardLog, Step, StepKind};

    fn append(name: &str) -> Step {
        Step::adding(StepKind::Append, ShardName::new(name).unwrap(), Seqno::ZERO, "".into())
    }

    #[test]
    fn the_largest_commit_overflows_only_deeply_nested_prefixes() {
        let (log, deep) = (ShardLog::new(), "a".repeat(10));
        let nested = Vec::from_iter((1..=10).map(|bytes| log.watch_prefix(&deep[..bytes])));
        let others = [format!("{deep}/1/100"), format!("{deep}/x"), "b".into()]
            .map(|prefix| log.watch_prefix(&prefix));
        let commit = |lsn, deep_shards| {
            let name = |n| format!("{}/{lsn}/{n}", if n < deep_shards { &deep } else { "b" });
            log.record(Lsn::new(lsn), None).commit((0..10_000).map(|n| append(&name(n))).collect()).unwrap();
        };
        let taken = |watch: &PrefixWatch| watch.take(usize::MAX).map(|names| names.len());
        commit(1, 9000);
        assert_eq!(Vec::from_iter(nested.iter().map(taken)), [&[Some(9000); 8][..], &[None; 2]].concat());
        assert_eq!(others.each_ref().map(taken), [Some(11), Some(0), Some(1000)]);
        commit(2, 7000);
        assert_eq!(Vec::from_iter(nested.iter().map(taken)), [Some(7000); 10]);
    }

    /// Compares with one set of names per subscription. Every third has memory for no name.
    #[test]
    fn each_subscription_takes_exactly_the_changes_of_its_prefix() {
        let mut seed = 1u64;
        let mut random = |below: usize| {
            seed = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes());
            seed as usize % below
        };
        let (watches, mut open) = (Arc::new(Watches::default()), Vec::new());
        for step in 0..20_000 {
            let (action, length) = (random(8), random(4));
            let text = String::from_iter((0..length).map(|_| ['a', 'b', 'é'][random(3)]));
            match (action, ShardName::new(&text)) {
                (0, _) if open.len() < 30 => {
                    let has_memory = step % 3 > 0;
                    let watch = PrefixWatch::new(
                        watches.clone(),
                        &text,
                        has_memory.then(|| Box::new(|_| true) as Reserve),
                    );
                    open.push((watch, text, has_memory, BTreeSet::new()));
                }
                (0, _) => drop(open.swap_remove(random(30))),
                (1..4, _) if !open.is_empty() => {
                    let index = random(open.len());
                    let (watch, _, has_memory, changed) = &mut open[index];
                    assert_eq!(watch.is_quiet(), changed.is_empty(), "step {step}");
                    let Some(taken) = watch.take(length) else {
                        assert!(!*has_memory && !std::mem::take(changed).is_empty(), "step {step}");
                        continue;
                    };
                    assert_eq!(taken.len(), length.min(changed.len()), "step {step}");
                    assert!(taken.iter().all(|name| changed.remove(name)), "step {step}");
                }
                (_, Ok(name)) => {
                    let mut steps = vec![append(name.as_str())];
                    for _ in 0..random(2) * random(10) {
                        steps.push(append(&String::from_iter(
                            (0..=random(3)).map(|_| ['a', 'b', 'é'][random(3)]),
                        )));
                    }
                    watches.plan_notes(&steps, Lsn::ZERO).write(Lsn::ZERO);
                    for (_, prefix, _, changed) in &mut open {
                        let names = steps.iter().map(|step| step.shard.clone());
                        changed.extend(names.filter(|name| name.as_str().starts_with(&**prefix)));
                    }
                }
                _ => {}
            }
        }
        drop(open);
        assert!(!watches.any() && watches.change_prefixes(|prefixes| prefixes.groups.is_empty()));
    }
}
