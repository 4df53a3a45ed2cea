//! Keeps the tombstones that expire under a feed while it catches up (T8).

use std::sync::Arc;

use headwater_protocol::{Lsn, ShardName};
use parking_lot::Mutex;

use super::{Expired, Scopes};
use crate::Removal;

/// The memory for one feed's tombstones.
const BYTES_MAX: usize = 1 << 20;
/// The memory of a tombstone without the text of its name.
const TOMBSTONE_BYTES: usize = 128;

/// The expired tombstones under a feed's prefixes.
///
/// Invariant: each whose deletion follows `passed` is in `tombstones`, or is covered by its prefix's bounds in `lost`.
pub(crate) struct Keeper {
    prefixes: Vec<String>,
    kept: Mutex<Kept>,
}

struct Kept {
    passed: Lsn,
    tombstones: Vec<(ShardName, Removal)>,
    bytes: usize,
    lost: Vec<Expired>,
}

fn memory(name: &ShardName) -> usize {
    TOMBSTONE_BYTES + name.as_str().len()
}

impl Scopes {
    /// Starts to keep tombstones for a feed that has passed an LSN. That ends when the result is dropped.
    pub(crate) fn keep(&mut self, prefixes: &[String], passed: Lsn) -> Arc<Keeper> {
        let lost = prefixes.iter().map(|prefix| self.under(prefix.as_bytes())).collect();
        let kept = Mutex::new(Kept { passed, tombstones: Vec::new(), bytes: 0, lost });
        let keeper = Arc::new(Keeper { prefixes: prefixes.to_vec(), kept });
        self.keepers.retain(|keeper| keeper.strong_count() > 0);
        self.keepers.push(Arc::downgrade(&keeper));
        keeper
    }

    /// Reports an expiry. Without its `tombstone`, it counts for all of `scope`.
    pub(crate) fn tell_keepers(
        &mut self,
        scope: &[u8],
        expired: Expired,
        tombstone: Option<(&ShardName, Removal)>,
    ) {
        self.keepers
            .retain(|keeper| keeper.upgrade().map(|keeper| keeper.add(scope, expired, tombstone)).is_some());
    }
}

impl Keeper {
    fn add(&self, scope: &[u8], expired: Expired, tombstone: Option<(&ShardName, Removal)>) {
        let is_affected = |prefix: &str| match tombstone {
            Some((name, _)) => name.as_str().starts_with(prefix),
            None => scope.starts_with(prefix.as_bytes()) || prefix.as_bytes().starts_with(scope),
        };
        for (index, _) in self.prefixes.iter().enumerate().filter(|(_, prefix)| is_affected(prefix)) {
            let mut kept = self.kept.lock();
            match tombstone {
                _ if expired.deletion.lsn() <= kept.passed => {}
                Some((name, removal)) if kept.bytes + memory(name) <= BYTES_MAX => {
                    kept.bytes += memory(name);
                    kept.tombstones.push((name.clone(), removal));
                }
                _ => kept.lost[index] = kept.lost[index].max(expired),
            }
        }
    }

    /// The kept tombstones with their deletions, and each prefix's bounds on all others.
    pub(crate) fn contents(&self) -> (Vec<(ShardName, Removal)>, Vec<Expired>) {
        let kept = self.kept.lock();
        (kept.tombstones.clone(), kept.lost.clone())
    }

    /// Drops the tombstones of the deletions up to `lsn`.
    pub(crate) fn pass(&self, lsn: Lsn) {
        let mut kept = self.kept.lock();
        kept.passed = lsn;
        kept.tombstones.retain(|(_, removal)| removal.meta.lsn() > lsn);
        kept.bytes = kept.tombstones.iter().map(|(name, _)| memory(name)).sum();
    }

    pub(crate) fn memory(&self) -> u64 {
        self.kept.lock().bytes as u64
    }
}
