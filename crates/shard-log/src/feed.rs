//! Reads the changes under a prefix in commit order. `docs/feed.md` has the O rules.
//!
//! Memory and layers are both ordered by shard, and writers maintain no other index. A [`Reader`] therefore collects
//! the changes of an LSN range in a [`Window`], and sorts them.

mod walk;
mod window;

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use headwater_protocol::feed::{Cursor, FeedChange, FeedGap};
use headwater_protocol::{Lsn, ShardName};

use crate::log::free;
use crate::{PrefixWatch, ShardLog};
use walk::Walk;
pub use window::{Meter, Window, change_memory, changes_memory};

/// A read of more shards or entries is [long](Effort::Long).
const SHORT_SHARDS: u64 = 256;
const SHORT_ENTRIES: u64 = 1024;
/// The most shards that a reader remembers to visit again.
const BEHIND_MAX: usize = 100_000;

/// What a read takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Effort {
    /// It visits a few shards that have just changed.
    Short,
    /// It may visit every shard with the prefix.
    Long,
    /// It also reads layers.
    Disk,
}

/// The result of one read.
#[derive(Default, Debug)]
#[non_exhaustive]
pub struct Sorted {
    /// Whole commits, in order.
    pub changes: VecDeque<FeedChange>,
    /// What these and later changes lack.
    pub gap: Option<FeedGap>,
    /// The cursor after them.
    pub end: Cursor,
    /// The memory of the changes and of their reader.
    pub memory: u64,
}

impl Drop for Sorted {
    fn drop(&mut self) {
        free(4 * self.changes.len(), std::mem::take(&mut self.changes));
    }
}

/// One feed's progress through a log.
///
/// Invariant: a shard that has changed after `cursor` is noted in `watches`, or is in `behind`, or that is `None`.
pub struct Reader {
    log: Arc<ShardLog>,
    prefixes: Vec<String>,
    watches: Vec<PrefixWatch>,
    cursor: Cursor,
    behind: Option<Vec<ShardName>>,
    /// Bounds on the LSNs of the entries that must come from layers, as the last read found them.
    cold: Option<RangeInclusive<Lsn>>,
    /// What the next read takes at least.
    effort: Effort,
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
        Reader { log, prefixes, watches, cursor, behind: None, cold: None, effort: Effort::Long }
    }

    /// The watches to wait for before the next read, if it has read all other changes.
    pub fn idle_watches(&self) -> Option<&[PrefixWatch]> {
        (self.effort == Effort::Short && self.behind.as_ref()?.is_empty()).then_some(&self.watches)
    }

    /// What the next read takes.
    pub fn effort(&self) -> Effort {
        let behind = self.behind.as_ref().map_or(u64::MAX, |names| names.len() as u64);
        let shards = self.watches.iter().map(PrefixWatch::waiting).fold(behind, u64::saturating_add);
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
        // O1: read before the notes, so that they include every change up to it.
        let end = self.log.feed_end().unwrap_or_default();
        self.take_notes();
        if effort == Effort::Short
            && self.behind.as_ref().is_none_or(|names| names.len() as u64 > SHORT_SHARDS)
        {
            return Ok(None);
        }
        let mut window = Window::new(self.cursor.clone(), end, memory_max, meter);
        let store = self.log.store().filter(|_| effort == Effort::Disk);
        let layers = store.zip(self.cold.as_ref()).filter(|_| self.cursor.lsn > Lsn::ZERO);
        if let Some((store, cold)) = layers {
            window.end_at(*cold.end());
            store.collect(&self.log, &self.prefixes, *cold.start(), &mut window)?;
        }
        // O3: the walk comes last, so it finds the removal of every entry that the layers did not provide.
        let mut walk = Walk::new(&self.log, store, layers.is_none(), end, window);
        if effort == Effort::Short {
            walk.entries_left = SHORT_ENTRIES;
        }
        match &self.behind {
            Some(names) => names.iter().try_for_each(|name| walk.visit(name))?,
            None => self.prefixes.iter().try_for_each(|prefix| walk.visit_prefix(prefix))?,
        }
        let cold = walk.cold_lsns();
        let mut sorted = walk.finish().map(|(sorted, newer)| {
            self.cursor = sorted.end.clone();
            if self.cursor.lsn >= end {
                self.behind = Some(newer);
            }
            sorted
        });
        if sorted.is_none() && effort == Effort::Disk && store.is_none() {
            return Err(crate::not_loaded());
        }
        self.behind.take_if(|names| names.len() > BEHIND_MAX);
        self.cold = cold.filter(|cold| self.cursor.precedes_lsn(*cold.end()));
        self.effort = match &sorted {
            Some(_) if self.cursor.lsn >= end && self.cold.is_none() => Effort::Short,
            Some(_) if self.cold.is_none() => Effort::Long,
            None if self.cold.is_none() && effort == Effort::Short => Effort::Long,
            _ => Effort::Disk,
        };
        if let Some(sorted) = &mut sorted {
            sorted.memory +=
                self.behind.iter().flatten().map(|name| 64 + name.as_str().len() as u64).sum::<u64>();
        }
        Ok(sorted)
    }

    fn take_notes(&mut self) {
        for watch in &self.watches {
            match &mut self.behind {
                Some(names) => match watch.take(usize::MAX) {
                    Some(noted) => names.extend(noted),
                    None => self.behind = None,
                },
                None => watch.clear(),
            }
        }
        if let Some(names) = &mut self.behind {
            names.sort_unstable();
            names.dedup();
        }
    }
}
