//! Builds one layer from others: to compact them, or to take over a range from another node or the archive.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use headwater_protocol::Lsn;

use super::create::Draft;
use super::mirror::Mirror;
use super::remote::AHEAD_BYTES;
use super::source::Reach;
use super::{Layer, LayerStore, cover};
use crate::durable::flush_all;
use crate::error::FileError;

impl LayerStore {
    /// Extends the store to the end of `fetched`, a verified file on the same file system, which may be moved. It must
    /// start within the store, and the maintenance threads must not be running.
    ///
    /// The caller ensures that recovery reaches the file's horizon, in the same history (H3).
    pub fn extend(&self, fetched: &Arc<Layer>) -> Result<(), FileError> {
        let range = self.end()..fetched.name.to;
        if range.is_empty() { Ok(()) } else { self.import(range, std::slice::from_ref(fetched), &|| false) }
    }

    /// Replaces a corrupt layer with its range of the `fetched` files, as for [`LayerStore::extend`]. The maintenance
    /// threads may be running. Fails soon after `is_stopped` returns true.
    pub fn repair(
        &self,
        corrupt: &Arc<Layer>,
        fetched: &[Arc<Layer>],
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), FileError> {
        let _exclusive = (self.working.read(), self.replacing.lock());
        if self.has(corrupt) { self.import(corrupt.name.range(), fetched, is_stopped) } else { Ok(()) }
    }

    fn import(
        &self,
        range: Range<Lsn>,
        fetched: &[Arc<Layer>],
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), FileError> {
        let (names, gaps) = cover(fetched.iter().map(|layer| layer.name), range.clone());
        if let Some(Range { start, end }) = gaps.first() {
            let error = io::Error::other(format!("no file has the LSNs from {start} to {end}"));
            return Err(FileError::of("add history files to", &self.dir)(error));
        }
        let sources = Vec::from_iter(
            names.iter().filter_map(|name| fetched.iter().find(|layer| layer.name == *name)).cloned(),
        );
        if let [only] = &sources[..]
            && only.name.range() == range
        {
            File::open(&only.path)
                .and_then(|file| flush_all(&file))
                .map_err(FileError::of("flush", &only.path))?;
            self.create_dir()?;
            return self.publish(&only.path, only.name);
        }
        let stopped =
            || FileError::of("add history files to", &self.dir)(io::Error::other("the role is ending"));
        // T6: the sources stay apart, because only the state tells whether a name in two of them is the same shard.
        let (mut start, mut files) = (range.start, Vec::new());
        for source in sources.chunks(1) {
            let (end, horizon) = (source[0].name.to.min(range.end), source[0].name.horizon);
            // No layer may contain another, and a neighbour can overlap the range.
            let is_neighbour = |layer: &Arc<Layer>| {
                layer.name.range() != range && layer.name.from <= start && end <= layer.name.to
            };
            if self.layers().iter().any(is_neighbour) {
                start = end;
                continue;
            }
            let draft =
                self.merge(start..end, source, |_, _| if is_stopped() { Err(stopped()) } else { Ok(0) })?;
            let (temp, name) = draft.finish(horizon)?;
            files.push((temp, name.with_erasure(source[0].name.erasure)));
            start = end;
        }
        self.publish_all(range, &Vec::from_iter(files.iter().map(|(temp, name)| (&*temp.0, *name))))
    }

    /// Copies the entries of `range` from `sources`, which may overlap. `lowest` gives the first seqno to keep of a
    /// name in one source.
    pub(super) fn merge(
        &self,
        range: Range<Lsn>,
        sources: &[Arc<Layer>],
        lowest: impl Fn(&Layer, &[u8]) -> Result<u64, FileError>,
    ) -> Result<Draft<'_>, FileError> {
        let (mut draft, mut cursors) = (Draft::new(self, range.clone())?, Vec::new());
        for layer in sources {
            let ahead = Reach::Archive(AHEAD_BYTES / sources.len() as u64);
            let first = self
                .cursor(layer, Mirror::find(&self.scratch, layer).map_or(ahead, |_| Reach::Mirror))
                .and_then(|mut cursor| Ok(cursor.advance()?.then_some((layer, cursor))));
            cursors.extend(first.map_err(|error| self.failed(layer, error))?);
        }
        let is_in_range = |lsn| lsn <= range.end && (lsn > range.start || range.start == Lsn::ZERO);
        let (mut shard, mut next) = (Vec::new(), 0);
        loop {
            let runs = cursors.iter().map(|(_, cursor)| cursor.run()).enumerate();
            let Some((index, run)) = runs.min_by_key(|(_, run)| (&run.shard, run.seqnos.start)) else {
                return Ok(draft);
            };
            if run.shard != shard {
                shard.clone_from(&run.shard);
                next = 0;
            }
            let (layer, cursor) = &mut cursors[index];
            let first = next.max(lowest(layer, &shard)?);
            if cursor.run().seqnos.end > first {
                for (entry, meta) in cursor.entries().map_err(|error| self.failed(layer, error))? {
                    if entry.seqno.get() >= first && is_in_range(meta.lsn()) {
                        next = entry.seqno.get() + 1;
                        draft.push(&shard, entry, meta)?;
                    }
                }
            }
            if !cursor.advance().map_err(|error| self.failed(layer, error))? {
                cursors.swap_remove(index);
            }
        }
    }
}
