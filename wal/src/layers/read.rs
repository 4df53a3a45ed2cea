//! Finds and reads evicted entries.
//!
//! No index spans the layers. A shard's marks bound an entry's LSN, and a search among the layers of those LSNs finds it.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use headwater_layer::{Cursor, Found};
use headwater_protocol::{Entry, PackedMeta};
use headwater_shard_log::{ColdRead, entries_memory};

use super::{Layer, LayerStore};
use crate::error::FileError;

/// A larger run is one entry that has its row group to itself.
const LARGE_BYTES: u64 = 1 << 20;

pub(super) fn execute(store: &LayerStore, read: &ColdRead) -> Result<Vec<(Entry, PackedMeta)>, FileError> {
    loop {
        // Listed after the read was planned, so they include the layers of all its entries (H2).
        let (layers, mut entries) = (store.layers(), Vec::new());
        match (Search { store, layers: &layers, read, open: None }).collect(&mut entries) {
            // Compaction may have replaced a file.
            Err(_) if !Arc::ptr_eq(&layers, &store.layers()) => {}
            Err(error) if entries.is_empty() => return Err(error),
            _ => return Ok(entries),
        }
    }
}

struct Search<'a> {
    store: &'a LayerStore,
    layers: &'a [Arc<Layer>],
    read: &'a ColdRead,
    /// The layer that was probed last.
    open: Option<(usize, Cursor<File>)>,
}

impl Search<'_> {
    fn collect(mut self, entries: &mut Vec<(Entry, PackedMeta)>) -> Result<(), FileError> {
        let (mut left, mut memory) = (self.read.seqnos.clone(), 0);
        let is_descending = self.read.is_descending;
        while !left.is_empty() && self.find(if is_descending { left.end - 1 } else { left.start })? {
            let (index, cursor) = self.open.as_mut().expect("the entry's layer is open");
            // Decoding takes twice an entry's size, so large ones take turns.
            let large = (cursor.run().data_bytes > LARGE_BYTES).then(|| self.store.readers.large.lock());
            let mut run = cursor.entries().map_err(|error| self.store.failed(&self.layers[*index], error))?;
            run.retain(|(entry, _)| left.contains(&entry.seqno.get()));
            if is_descending {
                run.reverse();
            }
            for (Entry { seqno, data }, meta) in run {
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
        Ok(())
    }

    /// Opens the run with `seqno`. False if no layer has it.
    fn find(&mut self, seqno: u64) -> Result<bool, FileError> {
        let lsns = self.read.cold.lsn_of(seqno);
        let index_of = |lsn| self.layers.partition_point(|layer| layer.name.to < lsn);
        let mut candidates = index_of(*lsns.start())..self.layers.len().min(index_of(*lsns.end()) + 1);
        // After the first entry, the search goes outward from the previous one's layer. Before, it bisects.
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
                    // It matters only if no other layer has the entry.
                    Err(error) => result = Err(self.store.failed(&self.layers[index], error)),
                }
            }
        }
        result
    }

    fn probe(&mut self, index: usize, seqno: u64) -> std::io::Result<Found> {
        let open = self.open.take().filter(|(open, _)| *open == index);
        let mut cursor = open.map_or_else(|| self.layers[index].open(), |(_, cursor)| Ok(cursor))?;
        let found = cursor.seek(self.read.shard.as_str().as_bytes(), seqno)?;
        self.open = Some((index, cursor));
        Ok(found)
    }
}
