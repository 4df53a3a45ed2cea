//! Visits shards for one window: takes their entries and removals, and finds the gaps.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::feed::{ChangeKind, Cursor, FeedChange, FeedGap};
use headwater_protocol::{EntryMeta, Lsn, Seqno, ShardName};

use super::schedule::{Due, Schedule};
use super::{Sorted, Window};
use crate::{ColdEntries, ColdRead, ColdStore, Expired, LargeEntry, Removal, Shard, ShardLog};

/// The names or entries that are read under one lock.
pub(super) const SLICE: u32 = 256;
/// The evicted entries without an LSN that are read at a time.
const COLD_SLICE_BYTES: u64 = 512 << 10;
/// The shards that a gap names.
const GAP_SHARDS_MAX: usize = 100;

pub(super) struct Walk<'a, 'm> {
    log: &'a ShardLog,
    /// `None` if it must not wait for the disk.
    store: Option<&'a Arc<dyn ColdStore>>,
    /// If the window's entries came from layers: the LSN up to which those of later windows do too.
    layers_end: Option<Lsn>,
    /// Whether the WAL can provide the window instead.
    pub(super) has_wal: bool,
    /// It must, because a removal may hide changes (O5).
    pub(super) needs_wal: bool,
    /// The log had every change up to here before the window began.
    end: Lsn,
    window: Window<'m>,
    slice: Vec<FeedChange>,
    gap: Option<FeedGap>,
    hides_deletion: bool,
    accepted: Lsn,
    seen: Lsn,
    /// The deletions whose expired tombstones it has visited.
    kept: Vec<Lsn>,
    /// The resident entries that it may still visit.
    pub(super) entries_left: u64,
    /// The visited shards that may have a change after the window, and those that have one after `end`.
    due: Schedule,
    newer: Schedule,
    memory_max: u64,
    /// No entry that is still to come has a lower LSN.
    pub(super) first_lsn: Lsn,
    /// The highest LSN of an evicted entry that is still to come.
    pub(super) last_cold: Option<Lsn>,
    /// The window lacks something that takes more effort.
    is_incomplete: bool,
}

/// Where a shard's next entries are.
enum Rest {
    None,
    Resident(u64),
    /// Entries without an LSN.
    Evicted(ColdRead),
}

impl<'a, 'm> Walk<'a, 'm> {
    pub(super) fn new(
        log: &'a ShardLog,
        store: Option<&'a Arc<dyn ColdStore>>,
        layers_end: Option<Lsn>,
        end: Lsn,
        window: Window<'m>,
        memory_max: u64,
    ) -> Self {
        let (accepted, seen, first_lsn) = (window.after().accepted, window.after().seen, end);
        let (slice, gap, last_cold, is_incomplete) = Default::default();
        Walk {
            log,
            store,
            layers_end,
            has_wal: false,
            needs_wal: false,
            memory_max,
            end,
            window,
            slice,
            gap,
            hides_deletion: false,
            accepted,
            seen,
            kept: Vec::new(),
            entries_left: u64::MAX,
            due: Schedule::new(),
            newer: Schedule::new(),
            first_lsn,
            last_cold,
            is_incomplete,
        }
    }

    /// Visits the shards that may have changed after the cursor.
    pub(super) fn visit_prefix(&mut self, prefix: &str) -> io::Result<()> {
        let cursor = self.window.after();
        let from = if cursor.precedes_lsn(cursor.lsn) || self.is_unordered() {
            cursor.lsn
        } else {
            cursor.lsn.advance(1)
        };
        let mut after: Option<ShardName> = None;
        loop {
            let last = after.as_ref().map(ShardName::as_str);
            let (mut names, more) = self.log.snapshot().changed_names(prefix, last, from, SLICE as usize);
            names.iter().try_for_each(|name| self.visit(name))?;
            if !more || self.needs_wal {
                return Ok(());
            }
            self.window.reserve(0)?;
            after = names.pop();
        }
    }

    /// Visits the shards that may have a change in the window, and returns the number of their items.
    pub(super) fn visit_due(&mut self, schedule: &Schedule) -> io::Result<u64> {
        let (mut visited, mut count) = (BTreeSet::new(), 0);
        for Due { first, name, .. } in schedule.iter() {
            if *first > self.window.end() || self.needs_wal {
                break;
            }
            if visited.insert(name) {
                self.visit(name)?;
            }
            count += 1;
        }
        Ok(count)
    }

    fn visit(&mut self, name: &ShardName) -> io::Result<()> {
        let (log, mut from) = (self.log, 0);
        // O3: the removal is read with or after the last entries, so it covers every one that was missing.
        let (lsn, entries, removal) = loop {
            let (rest, lsn, entries, removal) = log.read_with_removal(name.as_str(), |shard, removal| {
                let rest = shard.map_or(Rest::None, |shard| self.take_slice(name, shard, from));
                (
                    rest,
                    shard.map(|shard| shard.bounds().lsn),
                    shard.and_then(|shard| self.entries_to_come(shard)),
                    removal,
                )
            });
            self.push_slice()?;
            from = match rest {
                Rest::None => break (lsn, entries, removal),
                Rest::Resident(next) => next,
                Rest::Evicted(read) => self.take_unordered(read)?,
            };
        };
        let after = self.window.after();
        let is_to_come = |meta: &EntryMeta| (after.lsn, after.step) < (meta.lsn, meta.step);
        let removed = removal.and_then(|removal| removal.meta.get()).filter(is_to_come).map(|meta| meta.lsn);
        self.needs_wal |= self.has_wal && removed > Some(after.accepted);
        // A checkpoint's removal can be ahead of its shard. Replay then notes the shard again.
        self.schedule(
            name,
            entries,
            removed.filter(|removed| lsn.is_none_or(|lsn| *removed <= lsn.max(self.end))),
        );
        let Some(removal) = removal.filter(|_| !self.needs_wal) else { return Ok(()) };
        self.take_removal(name, removal);
        self.check_gap(name, removal)
    }

    /// Call it after the visits, for a tombstone that has expired and was kept (T8).
    pub(super) fn visit_expired(&mut self, name: &ShardName, removal: Removal) {
        self.needs_wal |= self.has_wal && removal.meta.lsn() > self.window.after().accepted;
        self.take_removal(name, removal);
        self.kept.push(removal.meta.lsn());
        // T6: no history file has its last entry any more, so the bounds decide.
        let is_certain = removal.is_exact || removal.follows(self.window.after());
        self.accept(name, removal, is_certain);
    }

    fn take_removal(&mut self, name: &ShardName, removal: Removal) {
        self.seen = self.seen.max(removal.meta.lsn());
        if !self.is_unordered() && self.window.after().precedes_lsn(removal.meta.lsn()) {
            let kind = if removal.is_delete { ChangeKind::Delete } else { ChangeKind::Truncate };
            self.window.push(FeedChange::new(
                kind,
                name.clone(),
                removal.last,
                Bytes::new(),
                removal.meta.get(),
            ));
        }
    }

    /// Call it after the visits. An expired tombstone leaves no name to report (T7). Deletions up to `began` do not count.
    pub(super) fn check_expiry(&mut self, Expired { deletion, lsn }: Expired, began: Lsn) {
        let after = self.window.after();
        if lsn > after.accepted
            && deletion.get().is_some_and(|deletion| deletion.lsn > began && after.precedes(deletion))
        {
            self.needs_wal |= self.has_wal;
            if *after != Cursor::default() || lsn > self.end {
                self.gap.get_or_insert_default();
                self.hides_deletion = true;
            }
            self.accepted = self.accepted.max(lsn.min(self.end));
        }
    }

    /// Bounds on the LSNs of a shard's entries that are still to come, and not from layers.
    fn entries_to_come(&self, shard: &Shard) -> Option<(Lsn, Lsn)> {
        let (after, last) =
            (self.layers_end.unwrap_or(self.window.after().lsn), shard.meta(shard.head()).lsn());
        if last <= after {
            return None;
        }
        let is_resident = shard.cold().is_none_or(|cold| cold.last_lsn() <= after);
        let next = Seqno::new(shard.resident_in(&(after..last)).start).ok().filter(|_| is_resident);
        Some((next.map_or(after.advance(1), |next| shard.meta(next).lsn()), last))
    }

    fn schedule(&mut self, name: &ShardName, entries: Option<(Lsn, Lsn)>, removed: Option<Lsn>) {
        // O3: the next window accepts a removal after the end.
        let removal = removed.map(|lsn| (if lsn > self.end { Lsn::ZERO } else { lsn }, lsn));
        let both = entries.into_iter().chain(removal).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        let Some((first, last)) = both.filter(|_| !self.is_incomplete && !self.is_unordered()) else {
            return;
        };
        let due = Due { first, name: name.clone(), last };
        if last > self.end {
            self.newer.add(due.clone(), self.memory_max);
        }
        self.due.add(due, self.memory_max);
    }

    /// The changes, and the visited shards that may have later ones. `None` if the read takes more effort.
    pub(super) fn finish(self) -> Option<(Sorted, Schedule)> {
        let meta_since = self.log.features().meta_since.filter(|_| !self.is_incomplete)?;
        let was_accepted = self.window.after().accepted;
        // O2: the entries without an LSN are those before the format record, so their positions depend on it.
        let mut sorted = self.window.finish(meta_since, self.accepted.max(meta_since));
        // T8: only this stream has the kept tombstones. A position that accepted their expiry would skip their deletions.
        if let Some(owed) = self.kept.into_iter().filter(|lsn| *lsn > sorted.end.lsn).min() {
            sorted.end.accepted = sorted.end.accepted.min(owed.max(was_accepted));
        }
        (sorted.gap, sorted.end.seen) = (self.gap, self.seen);
        sorted.hides_deletion = self.hides_deletion;
        let due = if sorted.end.lsn >= self.end { self.newer } else { self.due };
        Some((sorted, due))
    }

    fn is_unordered(&self) -> bool {
        self.window.after().lsn == Lsn::ZERO
    }

    /// Runs under the shard's lock.
    fn take_slice(&mut self, name: &ShardName, shard: &Shard, from: u64) -> Rest {
        let after = self.window.after();
        if !after.precedes_lsn(shard.bounds().lsn) {
            return Rest::None;
        }
        let cold = shard.cold().filter(|cold| after.precedes_lsn(cold.last_lsn()));
        let first_resident = || shard.meta(shard.first_with_meta()).lsn();
        let first_lsn = cold.map_or_else(first_resident, |cold| *cold.lsn_of(cold.seqnos().start).start());
        self.first_lsn = self.first_lsn.min(first_lsn);
        self.last_cold = self.last_cold.max(cold.map(|cold| cold.last_lsn()));
        self.is_incomplete |= self.layers_end.is_none() && !self.is_unordered() && cold.is_some();
        if self.is_incomplete || self.layers_end.is_some() {
            return Rest::None;
        }
        if !self.is_unordered() {
            let lsns =
                Lsn::new(after.lsn.get() - u64::from(after.precedes_lsn(after.lsn)))..self.window.end();
            return self.take_resident(name, shard, from, &lsns);
        }
        let Some(first) = after.first_unordered(name).filter(|_| self.window.room() > 0) else {
            return Rest::None;
        };
        let from = from.max(first).max(shard.bounds().lo.get());
        match cold.filter(|cold| from < cold.seqnos().end && *cold.lsn_of(from).start() == Lsn::ZERO) {
            Some(cold) => Rest::Evicted(ColdRead::new(
                name,
                cold,
                from..u64::MAX,
                false,
                self.window.room().min(COLD_SLICE_BYTES),
            )),
            None => self.take_resident(name, shard, from, &(Lsn::ZERO..Lsn::ZERO)),
        }
    }

    fn take_resident(&mut self, name: &ShardName, shard: &Shard, from: u64, lsns: &Range<Lsn>) -> Rest {
        let mut seqnos = shard.resident_in(lsns);
        seqnos.start = seqnos.start.max(from);
        let count = seqnos.end.saturating_sub(seqnos.start).min(SLICE.into());
        self.is_incomplete |= count > self.entries_left;
        self.entries_left = self.entries_left.saturating_sub(count);
        let Ok(first) = Seqno::new(seqnos.start) else { return Rest::None };
        for (seqno, data) in
            seqnos.by_ref().take(count as usize).flat_map(Seqno::new).zip(shard.entries_from(first))
        {
            let meta = shard.meta(seqno).get();
            if meta.is_none_or(|meta| self.window.wants(meta)) {
                self.slice.push(FeedChange::new(ChangeKind::Append, name.clone(), seqno, data.clone(), meta));
            }
        }
        if seqnos.is_empty() { Rest::None } else { Rest::Resident(seqnos.start) }
    }

    /// Takes evicted entries without an LSN, and returns the seqno at which to continue.
    fn take_unordered(&mut self, read: ColdRead) -> io::Result<u64> {
        let (name, mut next) = (read.shard.clone(), read.seqnos.start);
        let entries = self.read_cold(read)?;
        let is_removed = || {
            self.log.read(name.as_str(), |now| now.bounds().lo.get() > next || now.is_newer_than(Lsn::ZERO))
                != Some(false)
        };
        if entries.is_empty() && !self.is_incomplete && !is_removed() {
            return Err(io::Error::other("its history files are ahead of its state"));
        }
        for (entry, meta) in entries {
            if !meta.is_none() {
                return Ok(u64::MAX);
            }
            next = entry.seqno.get() + 1;
            self.slice.push(FeedChange::new(ChangeKind::Append, name.clone(), entry.seqno, entry.data, None));
        }
        Ok(next)
    }

    fn push_slice(&mut self) -> io::Result<()> {
        if self.slice.is_empty() {
            return Ok(());
        }
        for change in self.slice.drain(..) {
            if change.meta.is_some() || self.window.room() > 0 {
                self.window.push(change);
            }
        }
        self.window.reserve(0)
    }

    /// Without a store, it returns nothing and marks the window as incomplete.
    fn read_cold(&mut self, mut read: ColdRead) -> ColdEntries {
        self.is_incomplete |= self.store.is_none();
        let Some(store) = self.store else { return Ok(Vec::new()) };
        read.entry_bytes_max = 0;
        loop {
            self.window.reserve(read.memory_max + read.entry_bytes_max)?;
            let result = store.read(&read);
            match result.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref::<LargeEntry>()) {
                Some(entry) => read.entry_bytes_max = entry.bytes,
                None => return result,
            }
        }
    }

    fn check_gap(&mut self, name: &ShardName, mut removal: Removal) -> io::Result<()> {
        let mut is_certain = removal.is_exact || removal.follows(self.window.after());
        let is_doubtful = !is_certain && may_be_gap(self.window.after(), name, &removal);
        if is_doubtful && !self.precedes_feed(&removal) && self.log.store().is_some() {
            if let Some((_, entry)) = self.read_cold(removal.lookup(name))?.pop() {
                self.log.correct_removal(name, removal, entry);
                removal = removal.corrected(entry);
            } else if let Some(now) = self.log.removal(name.as_str()).filter(|now| *now != removal) {
                // Compaction drops the entry only after the removal is corrected or superseded.
                return self.check_gap(name, now);
            }
            is_certain = removal.is_exact;
        }
        self.accept(name, removal, is_certain);
        Ok(())
    }

    fn precedes_feed(&self, removal: &Removal) -> bool {
        *self.window.after() == Cursor::default() && removal.meta.lsn() <= self.end
    }

    /// Reports a removal as a gap if it may be one, and accepts it.
    fn accept(&mut self, name: &ShardName, removal: Removal, is_certain: bool) {
        if !may_be_gap(self.window.after(), name, &removal) {
            return;
        }
        if !self.precedes_feed(&removal) {
            let gap = self.gap.get_or_insert_default();
            gap.shards.extend((gap.shards.len() < GAP_SHARDS_MAX).then(|| (name.clone(), removal.last)));
            (gap.shard_count, gap.is_certain) = (gap.shard_count + 1, gap.is_certain || is_certain);
        }
        // The walk may have missed other removals after the end, so none of those is accepted yet.
        if removal.meta.lsn() <= self.end {
            self.accepted = self.accepted.max(removal.meta.lsn());
        }
    }
}

/// Whether `removal` is new to a feed at `cursor`, and may have taken an entry that was still to come.
fn may_be_gap(cursor: &Cursor, shard: &ShardName, removal: &Removal) -> bool {
    let is_to_come = match removal.entry.get() {
        Some(entry) => cursor.precedes(entry),
        None => cursor.first_unordered(shard).is_some_and(|first| first <= removal.last.get()),
    };
    is_to_come && removal.meta.lsn() > cursor.accepted
}
