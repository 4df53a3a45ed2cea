//! Removes tombstones (T6).

use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use headwater_protocol::{EntryMeta, Lsn, ShardName};

use super::{ShardLog, free};
use crate::map::hash_of;
use crate::memory::tombstone_memory;
use crate::{Expired, Removal, Step, Violation};

impl ShardLog {
    /// The LSN of the last expiry of a tombstone, or 0. It takes no lock.
    #[inline]
    pub fn last_expiry(&self) -> Lsn {
        Lsn::new(self.last_expiry.load(SeqCst))
    }

    /// Bounds on the expired tombstones with a prefix. Call it after a read: it covers all that this found missing (T7).
    #[inline]
    pub fn expired(&self, prefix: &str) -> Expired {
        if self.last_expiry() == Lsn::ZERO {
            Expired::default()
        } else {
            self.scopes.lock().under(prefix.as_bytes())
        }
    }

    /// All that it remembers of expired tombstones, for a checkpoint.
    pub fn expired_scopes(&self) -> Vec<(Box<[u8]>, Expired)> {
        self.scopes.lock().all.clone().into_iter().collect()
    }

    /// Installs one of a checkpoint's [scopes](ShardLog::expired_scopes).
    pub fn install_expired(&self, scope: &[u8], expired: Expired) {
        self.note_expiry(scope, expired, None);
        self.begin_change().applied(expired.lsn);
    }

    /// Lets replay up to `lsn` skip the changes of missing shards, for a state that has no scopes.
    pub(crate) fn assume_expiry(&self, lsn: Lsn) {
        self.last_expiry.fetch_max(lsn.get(), SeqCst);
    }

    /// Removes a shard or tombstone that a checkpoint lacks, unless it has changed since that began at `from`. It was
    /// removed by the checkpoint's consistency point `whole`. Call it from the applying thread.
    pub fn install_absence(&self, name: &ShardName, from: Lsn, whole: Lsn) {
        if self.has_reached(name.as_str(), from.advance(1)) {
            return;
        }
        let hash = hash_of(name.as_str());
        let mut names = self.names.write();
        let mut change = self.begin_change();
        let mut map = self.map(hash).write();
        let count = self.count_names(&names);
        self.note_disappearance(whole);
        self.remove_tombstone(name, hash, &mut map);
        self.unpack(name, hash, &mut map, &mut names);
        map.take_removal(hash, name.as_str());
        let removed = self.remove_shard(name, hash, &mut map, &mut names);
        self.index_name(name, count, &names, &mut change);
        self.watches.note(name, Lsn::ZERO);
        drop((map, change, names));
        self.watches.wake(name);
        free(removed.len(), removed);
    }

    /// The caller has locked the names and the step's map.
    #[cold]
    pub(super) fn expire(
        &self,
        Step { shard, last, data: scope, .. }: Step,
        lsn: Lsn,
    ) -> Result<(), Violation> {
        let found = self.packed.read().deleted.get(shard.as_str());
        let Some((tombstone, removal)) = found.filter(|(tombstone, _)| tombstone.head == last) else {
            return Err(Violation::NeverWritten { shard });
        };
        let removal = removal.filter(|removal| removal.meta.lsn() == tombstone.lsn);
        let deletion = removal.map_or(EntryMeta::new(tombstone.lsn, 0, 0).into(), |removal| removal.meta);
        // T7: before the tombstone disappears.
        self.note_expiry(&scope, Expired::new(deletion, lsn), removal.map(|removal| (&shard, removal)));
        self.packed.write().deleted.remove(shard.as_str());
        self.names_memory.fetch_sub(tombstone_memory(&shard), Relaxed);
        Ok(())
    }

    fn note_expiry(&self, scope: &[u8], expired: Expired, tombstone: Option<(&ShardName, Removal)>) {
        let mut scopes = self.scopes.lock();
        scopes.add(scope, expired);
        scopes.tell_keepers(scope, expired, tombstone);
        drop(scopes);
        self.assume_expiry(expired.lsn);
        self.note_disappearance(expired.lsn);
    }
}
