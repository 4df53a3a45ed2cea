//! Waits for evicted entries without occupying the session thread (H4).

use std::ops::Range;
use std::time::Duration;

use headwater_protocol::{Entry, Error, Lsn, PackedMeta, Seqno, ShardName};
use headwater_shard_log::{AsyncLog, ColdRead, LargeEntry, Pin, Shard, not_loaded};

use crate::memory::Account;

/// The bounds on the memory of the entries that one job of a reader thread returns.
const SLICE_BYTES: Range<u64> = 4 << 10..512 << 10;
/// The timeout of one slice. A watch has no deadline, and would otherwise stay on a node whose disk hangs.
const SLICE_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const TIMED_OUT: &str = "timed out reading its history files";

/// The head that a pinned shard had, if that is `seqno` and has outlasted its removal. The caller has authorized the read.
pub async fn read_pinned(
    pin: &Pin,
    shard: &ShardName,
    seqno: Seqno,
    account: &Account,
) -> Result<Option<(Entry, PackedMeta)>, Error> {
    match pin.evicted_entry(shard, seqno) {
        Some((log, read)) => Ok(read_cold(&log, read, account, pin.lsn(), false).await?.pop()),
        None => Ok(pin.entry(shard, seqno)),
    }
}

/// Executes a slice of `read`. Returns no entries if the shard has meanwhile lost the first one.
/// If memory is short, it waits for a stream, and otherwise fails.
pub(crate) async fn read_cold(
    log: &AsyncLog,
    mut read: ColdRead,
    account: &Account,
    applied: Lsn,
    is_stream: bool,
) -> Result<Vec<(Entry, PackedMeta)>, Error> {
    read.memory_max = read.memory_max.min((account.room() / 8).clamp(SLICE_BYTES.start, SLICE_BYTES.end));
    read.entry_bytes_max = read.memory_max;
    let store =
        log.store().ok_or_else(|| Error::HistoryUnreadable { applied, why: not_loaded().to_string() })?;
    let mut charge = account.charge();
    let result = loop {
        // C4: charge before reading, because the result stays in memory for as long as a slow client blocks it.
        let bytes = read.memory_max + read.entry_bytes_max;
        match charge.raise_to(bytes) {
            Err(_) if is_stream => charge.wait_for(bytes).await?,
            charged => charged?,
        }
        let result = tokio::time::timeout(SLICE_TIMEOUT, store.clone().submit(read.clone())).await;
        let result = result.map_err(|_| Error::ReplicaBehind { applied, why: TIMED_OUT.into() })?;
        let result = result.map_err(|_| Error::Stopping)?;
        match result.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref::<LargeEntry>()) {
            Some(entry) => read.entry_bytes_max = entry.bytes,
            None => break result,
        }
    };
    let (shard, first) =
        (read.shard, if read.is_descending { read.seqnos.end - 1 } else { read.seqnos.start });
    let error = match result {
        Ok(entries) if !entries.is_empty() => return Ok(entries),
        // H3: until the state reaches its consistency point, a layer can lack entries whose removal is not yet applied.
        Ok(_) => Error::ReplicaBehind {
            applied,
            why: "it has not yet applied the removal of these entries".into(),
        },
        Err(error) => Error::HistoryUnreadable { applied, why: error.to_string() },
    };
    let is_removed = |now: &Shard| now.bounds().lo.get() > first || now.is_newer_than(read.cold.last_lsn());
    if log.view(&shard).await.read(is_removed) != Some(false) {
        return Ok(Vec::new());
    }
    // The shard should still have the entry, so fail. The error makes clients try another node.
    Err(error)
}
