//! Advances retention's searches. They go through the layers together, so that each is opened once.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use headwater_protocol::Lsn;
use headwater_shard_log::retention::Search;

use super::source::{Cursor, Reach};
use super::{Layer, LayerStore};

/// Stepping over this many runs costs about as much as a seek.
const STEPS_MAX: usize = 128;

pub(super) fn advance(
    store: &LayerStore,
    searches: &mut [Search],
    should_stop: &dyn Fn(&[Search]) -> bool,
) -> io::Result<()> {
    let (mut done, mut result, mut reach) = (Lsn::ZERO, Ok(()), Reach::Mirror);
    while let Some(first) = searches
        .iter()
        .filter(|search| is_pending(search, done))
        .map(|search| search.lsns.start().get())
        .min()
        && let Some(layer) = store.layer_after(done.max(Lsn::new(first.saturating_sub(1))))
        && !should_stop(searches)
    {
        match advance_in(store, &layer, searches, reach) {
            // Compaction has replaced the layer. Retry with its replacement.
            Err(_) if !store.has(&layer) => continue,
            Err(error) => {
                reach = reach.after(&error);
                result = result.and(Err(io::Error::new(error.kind(), store.failed(&layer, error))));
            }
            Ok(()) => {}
        }
        done = layer.name.to;
    }
    // If every search has finished, none needed the layers that failed, so their errors are ignored.
    if searches.iter().all(|search| search.left.is_empty()) { Ok(()) } else { result }
}

/// Whether a layer after `lsn` can advance the search. Entries without an LSN are in the first layer.
fn is_pending(search: &Search, lsn: Lsn) -> bool {
    !search.left.is_empty() && (*search.lsns.end() > lsn || lsn == Lsn::ZERO)
}

fn advance_in(
    store: &LayerStore,
    layer: &Arc<Layer>,
    searches: &mut [Search],
    reach: Reach,
) -> io::Result<()> {
    let mut cursor = store.cursor(layer, reach)?;
    for search in searches
        .iter_mut()
        .filter(|search| is_pending(search, layer.name.from) && *search.lsns.start() <= layer.name.to)
    {
        while !search.left.is_empty()
            && find(&mut cursor, search.shard.as_str().as_bytes(), search.left.start)?
        {
            let run = cursor.run();
            if !search.pass_run(&run.seqnos, run.data_bytes) {
                store.read_bytes.fetch_add(run.data_bytes, Relaxed);
                let _large = store.readers.lock_if_large(&cursor);
                let first = search.left.start;
                cursor.entries()?.iter().for_each(|(entry, meta)| search.visit(entry, *meta));
                if search.left.start > first {
                    *layer.last_expiry.lock() = Some(Instant::now());
                }
            }
        }
    }
    Ok(())
}

/// Moves the cursor forward to the run that contains `seqno` of `shard`. False if the layer lacks that entry.
fn find(cursor: &mut Cursor, shard: &[u8], seqno: u64) -> io::Result<bool> {
    let mut steps = if cursor.run().seqnos.is_empty() { STEPS_MAX } else { 0 };
    while (&*cursor.run().shard, cursor.run().seqnos.end) <= (shard, seqno) {
        if steps == STEPS_MAX {
            cursor.seek(shard, seqno)?;
        } else if !cursor.advance()? {
            break;
        }
        steps += 1;
    }
    Ok(cursor.run().shard == shard && cursor.run().seqnos.contains(&seqno))
}
