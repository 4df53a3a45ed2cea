//! Fills a feed's window from layers. A prefix is one range of rows in each.

mod part;

use std::io::{self, ErrorKind};
use std::sync::Arc;

use headwater_protocol::{EntryMeta, Lsn};
use headwater_shard_log::ShardLog;
use headwater_shard_log::feed::Window;

use super::source::Reach;
use super::{Layer, LayerStore};
use part::Part;

/// A window ends after this many layers, so that other feeds get their turn.
const LAYERS_MAX: usize = 64;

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
