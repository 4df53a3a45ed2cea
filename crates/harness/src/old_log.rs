//! Writes a log that has not reached the current format, as an earlier release left it.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_protocol::{LastRecord, Seqno, ShardName, formats};
use headwater_shard_log::Change;
use headwater_wal::{AppendError, DataDir, EpochOptions, LogIdentity, Prepared, Wal, spawn_flusher};

const SEGMENT_BYTES: u64 = 64 << 10;
const RING_BYTES: u64 = 64 << 10;

/// Creates the log of the cluster `headwater` in the empty directory `dir`. `format` is 1 or 3. Each shard's entries get
/// the seqnos from 0 on.
pub fn write_old_log(dir: &Path, format: u32, entries: impl IntoIterator<Item = (ShardName, Bytes)>) {
    assert!([formats::FIRST, formats::ENTRY_META].contains(&format), "cannot write format {format}");
    let dir = Arc::new(DataDir::open(dir).expect("the directory can be opened"));
    let identity = LogIdentity::bootstrap("headwater", SEGMENT_BYTES);
    let options = EpochOptions::new(Duration::from_millis(20), Instant::now());
    let ring = Arc::new(Vec::from_iter((0..RING_BYTES / 8).map(|_| AtomicU64::new(0))));
    let (wal, mut appender) =
        Wal::start_epoch(dir, identity, LastRecord::default(), &options, ring, 0, RING_BYTES)
            .expect("the log can be created");
    let flusher = spawn_flusher(wal, || {}, |_| {}, |error| panic!("cannot flush the log: {error}"))
        .expect("the flusher starts");

    let mut next_seqnos: HashMap<ShardName, Seqno> = HashMap::new();
    let appends = entries.into_iter().map(|(shard, data)| {
        let next = next_seqnos.entry(shard.clone()).or_default();
        let seqno = std::mem::replace(next, next.next().expect("the shard has room"));
        Prepared::new(&Change::Append { shard, seqno, data })
    });
    let start_of_format = (format == formats::ENTRY_META).then(Prepared::format);
    for record in start_of_format.into_iter().chain(appends) {
        // The ring buffer and the next segment become available as the flusher proceeds.
        while let Err(error) = appender.append(&record) {
            assert!(matches!(error, AppendError::Overloaded), "cannot append: {error}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    // A log without room for the close record is complete too.
    let _ = appender.close();
    flusher.stop();
}
