//! Finds the producers whose receipts keep the name of a shard that is gone (X5).
//!
//! Their receipts are live entries, so an erasure cannot remove them.

use std::io;
use std::sync::Arc;

use headwater_protocol::receipt::producer::{RECEIPTS_KEPT, shard_of_receipt};
use headwater_protocol::status::ErasureStatus;
use headwater_protocol::text::Name;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{ColdRead, ShardLog, not_loaded};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::warn;

/// More than a producer's receipts can take.
const RECEIPTS_BYTES_MAX: u64 = 1 << 20;

/// The search for the last erasure. It starts when a status first needs its result.
pub(crate) struct ProducerSearch {
    runtime: Handle,
    last: Arc<Mutex<Last>>,
}

#[derive(Default)]
struct Last {
    erasure: Lsn,
    /// `None` while it runs.
    found: Option<u64>,
}

impl ProducerSearch {
    pub(crate) fn new(runtime: Handle) -> ProducerSearch {
        ProducerSearch { runtime, last: Arc::default() }
    }

    /// Adds the result to `status`. It never waits.
    pub(crate) fn report(&self, log: &Arc<ShardLog>, status: &mut ErasureStatus) {
        let mut last = self.last.lock();
        let erasure = status.lsn;
        if last.erasure < erasure {
            *last = Last { erasure, found: None };
            let log = log.clone();
            let result = self.last.clone();
            self.runtime.spawn_blocking(move || {
                let found = search(&log);
                let mut last = result.lock();
                if last.erasure == erasure {
                    last.found = Some(found);
                }
            });
        }
        status.producers_pending = last.found.is_none();
        status.producers = last.found.unwrap_or(0);
    }
}

/// Logs and counts the producers.
fn search(log: &ShardLog) -> u64 {
    let mut found = 0;
    for producer in log.producers() {
        let name = Name(producer.as_str());
        match last_with_erased_name(log, &producer) {
            Ok(None) => continue,
            Ok(Some(sequence)) => {
                warn!(producer = %name, %sequence, "a producer's receipt names a shard that is gone")
            }
            Err(error) => {
                warn!(producer = %name, %error, "cannot check a producer's receipts for erased names")
            }
        }
        found += 1;
    }
    found
}

/// The sequence number of the last receipt whose shard has left not even a tombstone.
fn last_with_erased_name(log: &ShardLog, producer: &ShardName) -> io::Result<Option<Seqno>> {
    let contents = log.read(producer.as_str(), |shard| {
        let first = (shard.bounds().head.get() + 1).saturating_sub(RECEIPTS_KEPT);
        let evicted = shard.cold().filter(|cold| cold.seqnos().end > first);
        let evicted =
            evicted.map(|cold| ColdRead::new(producer, cold, first..u64::MAX, false, RECEIPTS_BYTES_MAX));
        let first = Seqno::new(first).unwrap_or_default().max(shard.first_resident());
        (evicted, shard.scan(first, RECEIPTS_KEPT as u32, RECEIPTS_BYTES_MAX as u32).entries)
    });
    let Some((evicted, resident)) = contents else { return Ok(None) };
    let evicted = evicted.map_or(Ok(Vec::new()), |read| log.store().ok_or_else(not_loaded)?.read(&read))?;
    let is_gone = |shard: String| log.bounds(&shard).is_none() && log.tombstone(&shard).is_none();
    let mut entries = evicted.into_iter().map(|(entry, _)| entry).chain(resident);
    Ok(entries.rfind(|entry| shard_of_receipt(&entry.data).is_some_and(is_gone)).map(|entry| entry.seqno))
}
