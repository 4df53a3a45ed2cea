//! Reads the changes under a prefix in commit order. `docs/internals/rules.md` has the O rules.
//!
//! A [`Reader`] has two sources. The WAL has every recent change in order, but those of all prefixes. The state is ordered by
//! shard and lacks what was removed; a [`Window`] sorts the changes that it has of an LSN range. The reader takes the cheaper
//! source wherever both give the same result.

mod records;
mod schedule;
mod walk;
mod window;

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use headwater_protocol::feed::{Cursor, FeedChange, FeedGap};
use headwater_protocol::{Lsn, ShardName};

use crate::expiry::Keeper;
use crate::log::free;
use crate::{PrefixWatch, ShardLog};
pub use records::{Records, WalSource};
use schedule::{Due, Schedule};
use walk::Walk;
pub use window::{Meter, Window, change_memory, changes_memory};

/// A read of more shards, entries or bytes of the WAL is not [short](Effort::Short).
const SHORT_SHARDS: u64 = 256;
const SHORT_ENTRIES: u64 = 1024;
const SHORT_WAL_BYTES: u64 = 128 << 10;
/// The WAL is the cheaper source from this many shards on, unless it has more than these bytes for each.
const WAL_SHARDS_MIN: u64 = 1024;
const WAL_BYTES_PER_SHARD: u64 = 16 << 10;
/// A feed has caught up once a window of at most this size takes it to the log's end.
const CAUGHT_UP_BYTES: u64 = 256 << 10;
/// A schedule takes no more memory than this, or than a window.
const SCHEDULE_BYTES_MAX: u64 = 8 << 20;

/// What a read takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effort {
    /// It visits a few shards that have just changed.
    Short,
    /// It may visit every shard that has changed after the cursor.
    Long,
    /// It also reads layers.
    Disk,
    /// It reads the WAL, possibly from the disk. A small window is as efficient as a large one.
    Wal,
}

/// The result of one read.
#[derive(Default, Debug)]
pub struct Sorted {
    /// Whole commits, in order.
    pub changes: VecDeque<FeedChange>,
    /// What these and later changes lack.
    pub gap: Option<FeedGap>,
    /// Whether a gap may also hide a deletion, because its tombstone has expired (T7).
    pub hides_deletion: bool,
    /// The cursor after them.
    pub end: Cursor,
    /// The memory of the changes.
    pub memory: u64,
}

impl Drop for Sorted {
    fn drop(&mut self) {
        free(4 * self.changes.len(), std::mem::take(&mut self.changes));
    }
}

/// One feed's progress through a log.
///
/// Invariant: a shard that has changed after `cursor` is noted in `watches`, or was added to `schedule`, or that is `None`.
/// Entries up to the end of `cold` do not count, because layers provide them.
pub struct Reader {
    log: Arc<ShardLog>,
    prefixes: Vec<String>,
    watches: Vec<PrefixWatch>,
    cursor: Cursor,
    schedule: Option<Schedule>,
    wal: Option<Arc<dyn WalSource>>,
    /// It reads no earlier WAL: that was erased before the feed started (X3), or needs too much memory.
    wal_start: Lsn,
    /// If it started at the beginning, the removals up to here preceded it.
    began: Lsn,
    /// Bounds on the LSNs of the entries that must come from layers, as the last read found them.
    cold: Option<RangeInclusive<Lsn>>,
    /// What the next read takes at least.
    effort: Effort,
    /// Set while it catches up (T8).
    keeper: Option<Arc<Keeper>>,
}

impl ShardLog {
    /// The LSN up to which a feed can read a consistent state, or `None` before log format 3. It takes a snapshot.
    pub fn feed_end(&self) -> Option<Lsn> {
        Some(self.features().meta_since?.max(self.snapshot().lsn()))
    }
}

impl Reader {
    /// Starts after `cursor`; the default is the beginning. The prefixes are sorted and disjoint, and each has a watch.
    pub fn new(
        log: Arc<ShardLog>,
        prefixes: Vec<String>,
        watches: Vec<PrefixWatch>,
        cursor: Cursor,
    ) -> Reader {
        Reader {
            wal_start: log.erasure(),
            began: Lsn::ZERO,
            log,
            prefixes,
            watches,
            cursor,
            schedule: None,
            wal: None,
            cold: None,
            effort: Effort::Long,
            keeper: None,
        }
    }

    /// Lets it read recent changes from `wal`. Call it before the first read.
    #[must_use]
    pub fn with_wal(mut self, wal: Option<Arc<dyn WalSource>>) -> Reader {
        if let Some(lsn) = wal.as_ref().and_then(|wal| wal.before_time(self.cursor.since_ms)) {
            self.skip_to(lsn);
        }
        Reader { wal, ..self }
    }

    /// The watches to wait for before the next read, if it has read all other changes.
    pub fn idle_watches(&self) -> Option<&[PrefixWatch]> {
        (self.effort == Effort::Short && self.scheduled() == 0).then_some(&self.watches)
    }

    /// What the next read takes.
    pub fn effort(&self) -> Effort {
        let shards =
            self.watches.iter().map(PrefixWatch::waiting).fold(self.scheduled(), u64::saturating_add);
        if self.effort == Effort::Short && shards > SHORT_SHARDS { Effort::Long } else { self.effort }
    }

    /// Whether the next read starts among entries that may be only in the archive.
    pub fn may_need_archive(&self) -> bool {
        let first = self.cold.as_ref().map_or(0, |cold| cold.start().get());
        let after = self.cursor.lsn.get().max(first.saturating_sub(1));
        self.effort == Effort::Disk
            && self.log.store().is_some_and(|store| after < store.offloaded_end().get())
    }

    /// Reads the next changes, with about `memory_max` unless one commit needs more. `None` means that it takes more than
    /// `effort`. The log must be consistent and in format 3. After an error, the reader has not advanced.
    pub fn read(&mut self, effort: Effort, memory_max: u64, meter: Meter<'_>) -> io::Result<Option<Sorted>> {
        if effort != Effort::Short && self.keeper.is_none() {
            self.keeper = Some(self.log.scopes.lock().keep(&self.prefixes, self.passed()));
        }
        let Some(sorted) = self.read_window(effort, memory_max, meter)? else { return Ok(None) };
        self.keeper.iter().for_each(|keeper| keeper.pass(self.passed()));
        // The consumer of a large last window is still behind.
        if self.effort == Effort::Short && sorted.memory <= CAUGHT_UP_BYTES {
            self.keeper = None;
        }
        Ok(Some(sorted))
    }

    fn read_window(
        &mut self,
        effort: Effort,
        memory_max: u64,
        meter: Meter<'_>,
    ) -> io::Result<Option<Sorted>> {
        if self.effort == Effort::Wal {
            return self.read_wal(effort, memory_max, meter);
        }
        // O1: read before the notes, so that they include every change up to it.
        let end = self.end();
        if self.idle_watches().is_some() {
            let first = self.watches.iter().map(PrefixWatch::first_lsn).min().unwrap_or_default();
            self.skip_to(end.min(Lsn::new(first.get().saturating_sub(1))));
        }
        self.take_notes();
        if effort == Effort::Short && self.scheduled() > SHORT_SHARDS {
            return Ok(None);
        }
        if self.is_wal_cheaper(end) {
            self.effort = Effort::Wal;
            return Ok(None);
        }
        match self.read_state(effort, end, memory_max, meter)? {
            None if self.effort == Effort::Wal => self.read_wal(effort, memory_max, meter),
            sorted => Ok(sorted),
        }
    }

    /// The memory that it keeps between reads.
    pub fn memory(&self) -> u64 {
        self.schedule.as_ref().map_or(0, |schedule| schedule.memory)
            + self.keeper.as_ref().map_or(0, |keeper| keeper.memory())
    }

    /// Reads the changes so far from the state, because a record of the WAL does not fit in memory.
    pub(crate) fn avoid_wal(&mut self) {
        self.wal_start = self.end();
    }

    /// It waits for a change in progress.
    fn end(&self) -> Lsn {
        self.log.feed_end().unwrap_or_default()
    }

    /// An upper bound on the number of shards to visit, without those that are only noted.
    fn scheduled(&self) -> u64 {
        self.schedule.as_ref().filter(|schedule| schedule.is_complete()).map_or(u64::MAX, Schedule::len)
    }

    fn skip_to(&mut self, lsn: Lsn) {
        if lsn > self.cursor.lsn && self.cursor.lsn > Lsn::ZERO {
            (self.cursor.lsn, self.cursor.step) = (lsn, u16::MAX);
        }
    }

    /// The feed needs nothing of the records that end by this LSN.
    fn passed(&self) -> Lsn {
        Lsn::new(self.cursor.lsn.get().saturating_sub(self.cursor.precedes_lsn(self.cursor.lsn).into()))
    }

    /// The size of the WAL from the cursor to `end`, if the node has all of that.
    fn wal_bytes(&self, end: Lsn) -> Option<u64> {
        self.wal
            .as_ref()
            .filter(|_| self.cursor.lsn > Lsn::ZERO && self.cursor.lsn >= self.wal_start)?
            .bytes_between(self.passed(), end)
    }

    fn is_wal_cheaper(&self, end: Lsn) -> bool {
        let may_be_wide = self.scheduled() >= WAL_SHARDS_MIN || self.cold.is_some();
        let Some(bytes) = may_be_wide.then(|| self.wal_bytes(end)).flatten() else { return false };
        let mut missing = (bytes / WAL_BYTES_PER_SHARD).max(WAL_SHARDS_MIN);
        // Reading layers takes long however few of their shards have changed.
        let from = if self.cold.is_some() { Lsn::ZERO } else { self.passed().advance(1) };
        for prefix in &self.prefixes {
            let (mut names, mut more) = (Vec::new(), true);
            while more && missing > 0 {
                let after = names.last().map(ShardName::as_str);
                (names, more) = self.log.snapshot().changed_names(prefix, after, from, walk::SLICE as usize);
                missing = missing.saturating_sub(names.len() as u64);
            }
        }
        missing == 0
    }

    fn read_wal(&mut self, effort: Effort, memory_max: u64, meter: Meter<'_>) -> io::Result<Option<Sorted>> {
        // Cleared before the end is read, so that the notes keep every later change.
        self.watches.iter().for_each(PrefixWatch::clear);
        (self.schedule, self.cold) = (None, None);
        let (end, may_block) = (self.end(), matches!(effort, Effort::Wal | Effort::Disk));
        let Some((wal, bytes)) = self.wal.as_ref().zip(self.wal_bytes(end)) else {
            self.effort = Effort::Long;
            return Ok(None);
        };
        let window = Window::new(self.cursor.clone(), end, memory_max, meter);
        let mut records = Records::new(&self.log, &self.prefixes, window, self.passed());
        if may_block || bytes <= SHORT_WAL_BYTES {
            wal.read(&mut records, may_block)?;
        }
        let (passed, mut window) = (records.passed(), records.window);
        if passed == self.passed() && passed < end {
            return Ok(None);
        }
        window.end_at(passed);
        window.reserve(0)?;
        let meta_since = self.log.features().meta_since.unwrap_or_default();
        let mut sorted = window.finish(meta_since, self.cursor.accepted.max(meta_since));
        sorted.end.seen = self.cursor.seen;
        self.cursor = sorted.end.clone();
        if self.cursor.lsn >= end {
            (self.schedule, self.effort) = (Some(Schedule::new()), Effort::Short);
        }
        Ok(Some(sorted))
    }

    fn read_state(
        &mut self,
        effort: Effort,
        end: Lsn,
        memory_max: u64,
        meter: Meter<'_>,
    ) -> io::Result<Option<Sorted>> {
        let (log, mut window) = (self.log.clone(), Window::new(self.cursor.clone(), end, memory_max, meter));
        window.end_at(self.schedule.as_ref().map_or(end, Schedule::end));
        let store = log.store().filter(|_| effort == Effort::Disk);
        let layers = self.cold.clone().filter(|_| self.cursor.lsn > Lsn::ZERO);
        match (&layers, store) {
            (Some(cold), Some(store)) => {
                window.end_at(*cold.end());
                store.collect(&log, &self.prefixes, *cold.start(), &mut window)?;
                // O3: the walk comes last, so it finds the removal of every entry that the layers did not provide.
                self.take_notes();
            }
            (Some(_), None) => self.schedule = None,
            (None, _) => {}
        }
        let (layers, memory_max) = (layers.filter(|_| store.is_some()), memory_max.min(SCHEDULE_BYTES_MAX));
        let mut walk =
            Walk::new(&log, store, layers.as_ref().map(|cold| *cold.end()), end, window, memory_max);
        walk.has_wal = self.wal_bytes(end).is_some();
        if effort == Effort::Short {
            walk.entries_left = SHORT_ENTRIES;
        }
        let visited = match &self.schedule {
            Some(schedule) => walk.visit_due(schedule)?,
            None => self.prefixes.iter().try_for_each(|prefix| walk.visit_prefix(prefix)).map(|()| 0)?,
        };
        // A feed from the beginning is owed no deletion before its first window.
        let (tombstones, lost) = match self.keeper.as_ref().filter(|_| self.cursor != Cursor::default()) {
            Some(keeper) => keeper.contents(),
            None => (Vec::new(), self.prefixes.iter().map(|prefix| log.expired(prefix)).collect()),
        };
        tombstones.into_iter().for_each(|(name, removal)| walk.visit_expired(&name, removal));
        lost.into_iter().for_each(|expired| walk.check_expiry(expired, self.began));
        if walk.needs_wal {
            self.effort = Effort::Wal;
            return Ok(None);
        }
        // Only a walk of all shards knows where the evicted entries start.
        let first = if self.schedule.is_none() { walk.first_lsn } else { self.cursor.lsn };
        let cold = layers.map(|cold| *cold.end()).or(walk.last_cold).map(|last| first.min(last)..=last);
        let sorted = walk.finish().map(|(sorted, due)| self.advance(sorted, due, visited, memory_max));
        if sorted.is_none() && effort == Effort::Disk && store.is_none() {
            return Err(crate::not_loaded());
        }
        self.cold = cold.filter(|cold| self.cursor.precedes_lsn(*cold.end()));
        self.effort = match &sorted {
            Some(_) if self.cursor.lsn >= end && self.cold.is_none() => Effort::Short,
            Some(_) if self.cold.is_none() => Effort::Long,
            None if self.cold.is_none() && effort == Effort::Short => Effort::Long,
            _ => Effort::Disk,
        };
        Ok(sorted)
    }

    /// Moves past a window from the state. Its walk has visited the first `visited` scheduled shards, and found `due`.
    fn advance(&mut self, mut sorted: Sorted, due: Schedule, visited: u64, memory_max: u64) -> Sorted {
        // A feed from the beginning that has delivered nothing can as well start after the walk.
        if self.cursor == Cursor::default() && sorted.changes.is_empty() && sorted.gap.take().is_some() {
            sorted.end.accepted = self.end();
        }
        if self.cursor == Cursor::default() {
            self.began = sorted.end.accepted;
        }
        let was_ordered = std::mem::replace(&mut self.cursor, sorted.end.clone()).lsn > Lsn::ZERO;
        let mut schedule = self.schedule.take().unwrap_or_else(Schedule::new);
        schedule.replace_first(visited, due, self.cursor.lsn, memory_max);
        self.schedule = Some(schedule)
            .filter(|schedule| was_ordered && (schedule.is_complete() || schedule.end() > self.cursor.lsn));
        sorted
    }

    fn take_notes(&mut self) {
        for watch in &self.watches {
            match &mut self.schedule {
                Some(schedule) => match watch.take(usize::MAX) {
                    Some(noted) => noted.into_iter().for_each(|name| schedule.add(Due::now(name), u64::MAX)),
                    None => self.schedule = None,
                },
                None => watch.clear(),
            }
        }
        // O1: a commit is noted before it locks its shards. A walk that overtook it would miss it for good.
        drop(self.log.snapshot());
    }
}
