//! Fills a feed's window from layers. A prefix is one range of rows in each.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use headwater_protocol::feed::{ChangeKind, FeedChange};
use headwater_protocol::{Entry, EntryMeta, Lsn, PackedMeta, ShardName};
use headwater_shard_log::ShardLog;
use headwater_shard_log::feed::{Window, changes_memory};

use super::compact::lowest;
use super::read::LARGE_BYTES;
use super::source::{Cursor, Reach};
use super::spill::{Builder, Spill};
use super::{Layer, LayerStore};

/// A window ends after this many layers, so that other feeds get their turn.
const LAYERS_MAX: usize = 64;
/// A part of a layer that fills more windows is spilled. Reading a smaller one twice costs less.
const WINDOWS_MAX: f64 = 1.5;
const SPILLS_MAX: usize = 16;
/// How long a spill stays after its last use, and after a feed has reached its end.
const SPILL_LIFETIME: Duration = Duration::from_secs(120);
const SPILL_GRACE: Duration = Duration::from_secs(1);

pub(super) fn collect(
    store: &LayerStore,
    log: &ShardLog,
    prefixes: &[String],
    first: Lsn,
    window: &mut Window<'_>,
) -> io::Result<()> {
    let after = window.after();
    let next = first.max(after.lsn.advance((!after.precedes_lsn(after.lsn)).into()));
    // Invariant: the window has been given the live entries up to `done`.
    let mut done = Lsn::new(next.get() - 1);
    if after.since_ms > 0 {
        done = search(store, done, window)?;
    }
    let (room, mut count) = (window.room(), 0);
    while count < LAYERS_MAX {
        // Stop once a quarter of the window's room is used: a further layer might fit only in part, and would then be
        // read again for the next window.
        let Some(layer) =
            store.layer_after(done).filter(|_| done < window.end() && window.room() >= room / 4 * 3)
        else {
            break;
        };
        let read = match store.cursor(&layer, Reach::SEQUENTIAL) {
            // Compaction replaced the layer before it could be opened. Retry with its replacement.
            Err(_) if !store.has(&layer) => continue,
            opened => opened.and_then(|cursor| {
                Part { store, log, layer: &layer, cursor, prefixes, done }.read(window, count == 0)
            }),
        };
        match read.map_err(|error| failed(store, &layer, error)) {
            Ok(end) => {
                (done, count) = (end, count + 1);
                if end < layer.name.to {
                    break;
                }
            }
            Err(error) if count == 0 => return Err(error),
            // H7: deliver the earlier layers' entries. The next window starts at this layer, and reports the error.
            Err(_) => break,
        }
    }
    window.end_at(done);
    Ok(())
}

/// Attributes a read error to the layer's file. `ErrorKind::Other` comes from the feed's `Window`, and is unchanged.
fn failed(store: &LayerStore, layer: &Arc<Layer>, error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::Other {
        error
    } else {
        io::Error::new(error.kind(), store.failed(layer, error))
    }
}

/// What a feed needs of one layer: the live entries under `prefixes` after `done`. Layers can overlap.
struct Part<'a> {
    store: &'a LayerStore,
    log: &'a ShardLog,
    layer: &'a Arc<Layer>,
    /// Before the first run.
    cursor: Cursor,
    prefixes: &'a [String],
    done: Lsn,
}

impl Part<'_> {
    /// Adds entries to the window, and returns the LSN up to which it has added all. That is past `done` if `is_first`.
    fn read(&self, window: &mut Window<'_>, is_first: bool) -> io::Result<Lsn> {
        let mut spill = self.renew_spill(SPILL_LIFETIME);
        // A window that searches for a time is small only once.
        if spill.is_none() && window.after().since_ms == 0 {
            let ((count, bytes), name) = (self.size()?, self.layer.name);
            let share = name.to.min(window.end()).since(self.done) as f64 / name.to.since(name.from) as f64;
            if changes_memory(count, bytes) as f64 * share > window.room() as f64 * WINDOWS_MAX {
                if !is_first {
                    return Ok(self.done);
                }
                spill = self.spill(count, bytes, window)?;
            }
        }
        match spill {
            Some(spill) => self.read_spill(&spill, window),
            None => self.read_directly(window),
        }
    }

    fn read_directly(&self, window: &mut Window<'_>) -> io::Result<Lsn> {
        self.for_each_entry(window, 0, |window, shard, entry, meta| self.push(window, shard, entry, meta))?;
        Ok(self.layer.name.to)
    }

    fn for_each_run(&self, mut visit: impl FnMut(&mut Cursor) -> io::Result<()>) -> io::Result<()> {
        let mut cursor = self.cursor.clone();
        for prefix in self.prefixes.iter().map(String::as_bytes) {
            let mut has_run = cursor.seek_prefix(prefix)?;
            while has_run && cursor.run().shard.starts_with(prefix) {
                visit(&mut cursor)?;
                has_run = cursor.advance()?;
            }
        }
        Ok(())
    }

    /// The number of all the layer's entries under the prefixes, and the size of their names and data. It reads only the index.
    fn size(&self) -> io::Result<(u64, u64)> {
        let (mut count, mut bytes) = (0, 0);
        self.for_each_run(|cursor| {
            let run = cursor.run();
            let entries = run.seqnos.end - run.seqnos.start;
            (count, bytes) = (count + entries, bytes + entries * run.shard.len() as u64 + run.data_bytes);
            Ok(())
        })?;
        Ok((count, bytes))
    }

    /// Visits the live entries that have an LSN, also those up to `done`. The caller holds `memory` beside the window.
    fn for_each_entry(
        &self,
        window: &mut Window<'_>,
        memory: u64,
        mut visit: impl FnMut(&mut Window<'_>, &ShardName, Entry, PackedMeta),
    ) -> io::Result<()> {
        self.for_each_run(|cursor| {
            let run = cursor.run();
            let lowest = lowest(self.log, &run.shard).0;
            let is_live = run.seqnos.end > lowest;
            window.reserve(memory + if is_live { run.data_bytes } else { 0 })?;
            if is_live {
                let shard = name_of(&run.shard)?;
                self.store.read_bytes.fetch_add(run.data_bytes, Relaxed);
                let _large = self.store.readers.lock_if_large(cursor);
                for (entry, meta) in cursor.entries()? {
                    if entry.seqno.get() >= lowest && !meta.is_none() {
                        visit(window, &shard, entry, meta);
                    }
                }
            }
            Ok(())
        })
    }

    #[inline]
    fn wants(&self, window: &Window<'_>, meta: PackedMeta) -> bool {
        meta.get().is_some_and(|meta| meta.lsn > self.done && window.wants(meta))
    }

    #[inline]
    fn push(
        &self,
        window: &mut Window<'_>,
        shard: &ShardName,
        Entry { seqno, data }: Entry,
        meta: PackedMeta,
    ) {
        if self.wants(window, meta) {
            let data = if data.len() as u64 > LARGE_BYTES { data } else { window.copy(&data) };
            window.push(FeedChange::new(ChangeKind::Append, shard.clone(), seqno, data, meta.get()));
        }
    }

    fn renew_spill(&self, lifetime: Duration) -> Option<Arc<Spill>> {
        self.store.scratch.spills.renew(self.layer, lifetime, |spill| spill.prefixes == self.prefixes)
    }

    /// Writes a spill, which other feeds of the same prefixes share. `None` if there is no room for it.
    fn spill(&self, count: u64, bytes: u64, window: &mut Window<'_>) -> io::Result<Option<Arc<Spill>>> {
        let scratch = &self.store.scratch;
        let (has_slot, memory) =
            (scratch.spills.has_room(SPILL_LIFETIME, SPILLS_MAX), changes_memory(count, bytes));
        let Some(out) = has_slot.then(|| scratch.create(Spill::bytes_max(count, bytes))).flatten() else {
            return Ok(None);
        };
        let mut builder = Builder::new(out, self.prefixes, self.layer.name.range(), memory, window.room());
        let mut written = Ok(());
        self.for_each_entry(window, builder.memory(), |_, shard, entry, meta| {
            if written.is_ok() {
                written = builder.push(shard.as_str().as_bytes(), entry, meta);
            }
        })?;
        let spill = written.and_then(|()| builder.finish()).inspect_err(|error| scratch.fail(error)).ok();
        // Another feed may have written the same one meanwhile.
        let add = || Some(scratch.spills.add(self.layer, spill?, SPILL_LIFETIME, SPILLS_MAX));
        Ok(self.renew_spill(SPILL_LIFETIME).or_else(add))
    }

    /// Adds the next bucket, and those that fit after it.
    fn read_spill(&self, spill: &Spill, window: &mut Window<'_>) -> io::Result<Lsn> {
        let mut done = self.done;
        for (bucket, end) in spill.buckets_after(self.done) {
            // A window that searches for a time takes nothing of the buckets before that.
            let fits = bucket.memory <= window.room() || window.after().since_ms > 0;
            if done >= window.end() || (done > self.done && !fits) {
                return Ok(done);
            }
            let mut link = bucket.last;
            while link.bytes > 0 {
                window.reserve(link.bytes)?;
                let previous = spill.read(link, |shard, entry, meta| {
                    // The entry may have been removed since the spill was written.
                    if self.wants(window, meta) && entry.seqno.get() >= lowest(self.log, shard).0 {
                        self.push(window, &name_of(shard)?, entry, meta);
                    }
                    Ok(())
                });
                let Ok(previous) = previous.inspect_err(|error| self.store.scratch.fail(error)) else {
                    window.forget_after(self.done);
                    return self.read_directly(window);
                };
                link = previous;
            }
            done = end;
        }
        if done <= window.end() {
            self.renew_spill(SPILL_GRACE);
        }
        Ok(done)
    }
}

fn name_of(shard: &[u8]) -> io::Result<ShardName> {
    ShardName::from_bytes(shard).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

/// For a feed that starts at the time `since_ms`, returns an LSN up to which it can skip the layers. Bisects those
/// after `done`, by the time of one entry in each.
fn search(store: &LayerStore, mut done: Lsn, window: &mut Window<'_>) -> io::Result<Lsn> {
    let layers = store.layers();
    let mut candidates = &layers[layers.partition_point(|layer| layer.name.to <= done)..];
    let mut reach = Reach::Archive(0);
    while !candidates.is_empty() {
        // Probe the local layers first, so that a recent start time needs no request to the archive.
        let local = candidates.iter().rposition(|layer| layer.is_offloaded()).map(|index| index + 1);
        let pivot = local.filter(|index| *index < candidates.len()).unwrap_or(candidates.len() / 2);
        let (earlier, later) = candidates.split_at(pivot);
        let mut sample =
            |layer| sample(store, layer, reach).inspect_err(|error| reach = reach.after(error)).ok()?;
        window.reserve(0)?;
        match later.iter().enumerate().find_map(|(index, layer)| Some((index, sample(layer)?))) {
            Some((index, meta)) if meta.time_ms < window.after().since_ms => {
                (done, candidates) = (done.max(meta.lsn), &later[index + 1..]);
            }
            _ => candidates = earlier,
        }
    }
    Ok(done)
}

/// The metadata of one of the layer's entries. [`search`] ignores errors, because the feed may not need this layer.
fn sample(store: &LayerStore, layer: &Arc<Layer>, reach: Reach) -> io::Result<Option<EntryMeta>> {
    let mut cursor = store.cursor(layer, reach)?;
    if !cursor.advance()? {
        return Ok(None);
    }
    let _large = store.readers.lock_if_large(&cursor);
    Ok(cursor.entries()?.pop().and_then(|(_, meta)| meta.get()))
}
