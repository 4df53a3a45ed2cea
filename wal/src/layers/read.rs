//! Finds and reads evicted entries.
//!
//! No index spans the layers. A shard's marks bound an entry's LSN, and a search among the layers of those LSNs finds
//! it.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use headwater_layer::{Found, Selection};
use headwater_protocol::{Entry, PackedMeta};
use headwater_shard_log::{ColdEntries, ColdRead, LargeEntry, entries_memory};
use rustix::io::Errno;

use super::source::{Cursor, Reach};
use super::{Layer, LayerStore, UNAVAILABLE};

/// A run with more data than this is a single *large* entry, in a row group of its own.
pub(super) const LARGE_BYTES: u64 = 64 << 10;
/// After opening this many layers, a read returns the entries found so far, so that other reads get their turn.
const OPENED_MAX: u32 = 64;
/// The most runs that one read prefetches at a time. Each can keep a file open.
const PREFETCHED_MAX: usize = 8;

/// A position in the list of layers, and a cursor at a run in that layer.
type Position = (usize, Cursor);

pub(super) fn execute(store: &LayerStore, read: &ColdRead, reach: Reach) -> ColdEntries {
    loop {
        // The list of layers is taken after `read` was planned, so it covers all entries that were evicted then (H2).
        let (layers, mut entries) = (store.layers(), Vec::new());
        let mut search =
            Search { store, layers: &layers, read, reach, open: None, opened: 0, is_outdated: false };
        match search.collect(&mut entries) {
            Err(_) if entries.is_empty() && search.is_outdated => {}
            Err(error) if entries.is_empty() => return Err(error),
            _ => return Ok(entries),
        }
    }
}

pub(super) fn is_unavailable<T>(result: &io::Result<T>) -> bool {
    result.as_ref().is_err_and(|error| error.kind() == UNAVAILABLE)
}

/// Selects a run's part of `seqnos`. A request to the archive costs far more than its bytes, so it gets a whole row group.
fn select(cursor: &Cursor, seqnos: &Range<u64>, prefetches: bool) -> io::Result<Selection> {
    let source = cursor.place().0;
    let selection = if source.is_local() { cursor.select_pages(seqnos)? } else { cursor.select(seqnos) };
    if let Some(pages) = selection.pages().filter(|_| prefetches) {
        source.prefetch(pages)?;
    }
    Ok(selection)
}

struct Search<'a> {
    store: &'a LayerStore,
    layers: &'a [Arc<Layer>],
    read: &'a ColdRead,
    reach: Reach,
    /// The layer that was probed last.
    open: Option<Position>,
    opened: u32,
    /// Set if a layer failed to read and is no longer in the store, so a retry with the current layers may succeed.
    is_outdated: bool,
}

impl Search<'_> {
    fn collect(&mut self, entries: &mut Vec<(Entry, PackedMeta)>) -> io::Result<()> {
        let (mut left, mut memory) = (self.read.seqnos.clone(), 0);
        let is_descending = self.read.is_descending;
        loop {
            let runs = self.prefetch(left.clone(), memory)?;
            if runs.is_empty() {
                return Ok(());
            }
            let was_offloaded = runs.iter().any(|(index, _)| self.layers[*index].is_offloaded());
            // The pages of all runs are requested before the first is awaited, as their directories were.
            let selections = Vec::from_iter(
                runs.iter().enumerate().map(|(place, (_, cursor))| select(cursor, &left, place > 0)),
            );
            for ((index, cursor), selection) in runs.into_iter().zip(selections) {
                let large = self.store.readers.lock_if_large(&cursor);
                let run = selection.and_then(|selection| cursor.read_selected(selection));
                let mut run = run.map_err(|error| self.failed(index, error))?;
                // Runs can overlap, because layers can.
                run.retain(|(entry, _)| left.contains(&entry.seqno.get()));
                if is_descending {
                    run.reverse();
                }
                for (Entry { seqno, data }, meta) in run {
                    // T6: the name has been reused since the read was planned.
                    if !self.read.cold.lsns().contains(&meta.lsn()) {
                        return Ok(());
                    }
                    left = if is_descending { left.start..seqno.get() } else { seqno.get() + 1..left.end };
                    memory += entries_memory(1, data.len() as u64);
                    self.store.read_bytes.fetch_add(data.len() as u64, Relaxed);
                    let data = if large.is_some() { data } else { Bytes::copy_from_slice(&data) };
                    entries.push((Entry { seqno, data }, meta));
                    if memory >= self.read.memory_max {
                        return Ok(());
                    }
                }
            }
            // Return after one round of archive requests, so that a scan of a slow archive can end by its deadline.
            if was_offloaded {
                return Ok(());
            }
        }
    }

    /// Finds the next runs with the seqnos `left`, and starts to read them. An error after the first run only shortens
    /// the result.
    fn prefetch(&mut self, mut left: Range<u64>, mut memory: u64) -> io::Result<Vec<Position>> {
        let (mut runs, is_descending) = (Vec::with_capacity(PREFETCHED_MAX), self.read.is_descending);
        while !left.is_empty()
            && runs.len() < PREFETCHED_MAX
            && self.opened < OPENED_MAX
            && memory <= self.read.memory_max
        {
            match self.find(if is_descending { left.end - 1 } else { left.start }) {
                Ok(true) => {}
                Err(error) if runs.is_empty() => return Err(error),
                _ => break,
            }
            let (index, cursor) = self.open.clone().expect("the entry's layer is open");
            let (run, (source, offset, bytes)) = (cursor.run(), cursor.place());
            if run.data_bytes > self.read.entry_bytes_max.max(LARGE_BYTES) {
                return if runs.is_empty() { Err(LargeEntry::error(run.data_bytes)) } else { Ok(runs) };
            }
            let directory = cursor.directory_for(&left).filter(|_| source.is_local());
            if let Err(error) = source
                .prefetch(directory.unwrap_or(offset..offset + bytes))
                .map_err(|error| self.failed(index, error))
            {
                return if runs.is_empty() { Err(error) } else { Ok(runs) };
            }
            left = if is_descending { left.start..run.seqnos.start } else { run.seqnos.end..left.end };
            memory += entries_memory(run.seqnos.end - run.seqnos.start, run.data_bytes);
            runs.push((index, cursor));
        }
        Ok(runs)
    }

    /// Opens the run with `seqno`. False if no layer has it.
    fn find(&mut self, seqno: u64) -> io::Result<bool> {
        let lsns = self.read.cold.lsn_of(seqno);
        let index_of = |lsn| self.layers.partition_point(|layer| layer.name.to < lsn);
        let mut candidates = index_of(*lsns.start())..self.layers.len().min(index_of(*lsns.end()) + 1);
        // Start at the layer that was probed last, because consecutive entries lie close together. Without one, bisect.
        let previous = self.open.as_ref().map(|(index, _)| *index);
        let mut result = Ok(false);
        while !candidates.is_empty() {
            let Range { start, end } = candidates;
            let pivot = previous.map_or(start.midpoint(end), |previous| previous.clamp(start, end - 1));
            candidates.end = pivot;
            for index in pivot..end {
                match self.probe(index, seqno) {
                    Ok(Found::Here) => return Ok(true),
                    Ok(Found::Earlier) => break,
                    Ok(Found::Later) => {
                        candidates = index + 1..end;
                        break;
                    }
                    Ok(_) => {}
                    // Keep searching: the error is returned only if no other layer has the entry.
                    Err(error) => {
                        let error = self.failed(index, error);
                        // Report an unavailable archive in preference to corruption: the entry may be intact there.
                        result = if error.kind() == UNAVAILABLE && !is_unavailable(&result) {
                            Err(error)
                        } else {
                            result.and(Err(error))
                        };
                    }
                }
            }
        }
        result
    }

    fn failed(&mut self, index: usize, error: io::Error) -> io::Error {
        self.reach = self.reach.after(&error);
        self.is_outdated |= !self.store.has(&self.layers[index]);
        // The wrapped error has no code, so its kind must show that an unreadable sector is corruption.
        let kind = if Errno::from_io_error(&error) == Some(Errno::IO) {
            io::ErrorKind::InvalidData
        } else {
            error.kind()
        };
        io::Error::new(kind, self.store.failed(&self.layers[index], error))
    }

    fn probe(&mut self, index: usize, seqno: u64) -> io::Result<Found> {
        let open = self.open.take().filter(|(open, _)| *open == index);
        self.opened += u32::from(open.is_none());
        let mut cursor = open.map_or_else(
            || self.store.cached_cursor(&self.layers[index], self.reach),
            |(_, cursor)| Ok(cursor),
        )?;
        let found = cursor.seek(self.read.shard.as_str().as_bytes(), seqno)?;
        self.open = Some((index, cursor));
        Ok(found)
    }
}
