//! Reads a feed's part of one layer: directly, or through a spill if it fills several windows.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use headwater_protocol::feed::{ChangeKind, FeedChange};
use headwater_protocol::{Entry, Lsn, PackedMeta, ShardName};
use headwater_shard_log::ShardLog;
use headwater_shard_log::feed::{Window, changes_memory};

use crate::layers::compact::lowest;
use crate::layers::read::LARGE_BYTES;
use crate::layers::source::Cursor;
use crate::layers::spill::{Builder, Spill};
use crate::layers::{Layer, LayerStore};

/// A part of a layer that fills more windows is spilled. Reading a smaller one twice costs less.
const WINDOWS_MAX: f64 = 1.5;
const SPILLS_MAX: usize = 16;
/// How long a spill stays after its last use, and after a feed has reached its end.
const SPILL_LIFETIME: Duration = Duration::from_secs(120);
const SPILL_GRACE: Duration = Duration::from_secs(1);

/// What a feed needs of one layer: the live entries under `prefixes` after `done`. Layers can overlap.
pub(super) struct Part<'a> {
    pub(super) store: &'a LayerStore,
    pub(super) log: &'a ShardLog,
    pub(super) layer: &'a Arc<Layer>,
    /// Before the first run.
    pub(super) cursor: Cursor,
    pub(super) prefixes: &'a [String],
    pub(super) done: Lsn,
}

impl Part<'_> {
    /// Adds entries to the window, and returns the LSN up to which it has added all. That is past `done` if `is_first`.
    pub(super) fn read(&self, window: &mut Window<'_>, is_first: bool) -> io::Result<Lsn> {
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
            let lowest = lowest(self.log, self.layer, &run.shard).0;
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
        let Some(out) = scratch.create(has_slot, Spill::bytes_max(count, bytes)) else {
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
                    if self.wants(window, meta) && entry.seqno.get() >= lowest(self.log, self.layer, shard).0
                    {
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
