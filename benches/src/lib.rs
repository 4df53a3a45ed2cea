//! Shared code of the benchmarks.
//!
//! # Microbenchmarks
//!
//! `cargo bench -p benches` runs them with criterion. Add `--bench NAME` for one of them, or `-- WORD` for
//! those whose name contains the word. Logs are written under `TMPDIR`; point it at the disk to measure.
//!
//! | `NAME` | Measures |
//! | --- | --- |
//! | `frames` | encoding and decoding a request and a scan response |
//! | `wal` | `checksum`, `prepare` (encode, hash), `append`, `receive` (RO), `flush`, `write` (no flush) |
//! | `shard_log` | head, scan and apply |
//! | `timestamp` | updating, reusing and fetching a timestamp, and advancing a position |
//! | `link` | `fetch`, `post` (a write) and `wake-and-back` (a doorbell round trip), on shm and tcp |
//!
//! # Cluster benchmarks
//!
//! `scripts/bench` lists and runs the suites, most of which are in the program `runner`.
//! `headwater bench` measures a cluster that is already running.
//!
//! Measure release builds. With each result, report the machine and its cores, the disk and its flush latency
//! (`headwater doctor --data-dir DIR`), each RO's transport, the entry size, the numbers of clients and
//! connections, and whether the load is closed or open loop.

#[cfg(feature = "peers")]
pub mod figures;
#[cfg(feature = "peers")]
pub mod system;

#[cfg(feature = "workers")]
pub use headwater_harness::bench::workers;
pub use headwater_harness::bench::{load, machine};

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
// Only the example `two_sided` uses it, but Cargo has no optional development dependencies.
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::{Entry, Epoch, Lsn, Seqno, Served, ShardName};
use headwater_shard_log::{Change, ShardLog};
use headwater_timestamp::{Layout, Table};
use headwater_wal::{Appender, Receiver, Wal};
#[cfg(feature = "ibverbs")]
use ibverbs as _;
use tempfile::TempDir;

/// The size of a log's ring buffer, and of each segment.
pub const RING_BYTES: u64 = 64 << 20;

/// A shard name of realistic length: 19 bytes for a number below 1,000.
pub fn shard(number: usize) -> ShardName {
    ShardName::new(&format!("warehouse/table-{number:03}")).expect("a short name")
}

/// A seqno.
pub fn seqno(number: u64) -> Seqno {
    Seqno::new(number).expect("the seqno is in range")
}

/// An append of `data_bytes` bytes.
pub fn append(shard: ShardName, number: u64, data_bytes: usize) -> Change {
    Change::Append { shard, seqno: seqno(number), data: vec![7; data_bytes].into() }
}

/// Applies a change as a node does in the newest log format.
#[inline]
pub fn apply(log: &ShardLog, change: Change) {
    let applied = log.record(Lsn::new(8), std::hint::black_box(Some(1))).change(change);
    applied.expect("the change fits the shard");
}

/// A state of `shards` shards, each with `entries` entries of `data_bytes` bytes.
pub fn filled(shards: usize, entries: u64, data_bytes: usize) -> ShardLog {
    let log = ShardLog::new();
    log.record(Lsn::ZERO, None).start_meta();
    for number in 0..entries {
        for n in 0..shards {
            apply(&log, append(shard(n), number, data_bytes));
        }
    }
    log
}

/// Memory for a ring buffer, with every page already touched.
pub fn ring_memory() -> Arc<Vec<AtomicU64>> {
    Arc::new((0..RING_BYTES / 8).map(|_| AtomicU64::new(1)).collect())
}

/// A new log in a temporary directory, which is removed when the [`TempDir`] is dropped.
pub fn new_log(memory: Arc<Vec<AtomicU64>>) -> (TempDir, Arc<Wal>, Appender) {
    let dir = TempDir::new().expect("TMPDIR can be written");
    let opened = Wal::standalone(dir.path(), RING_BYTES, memory, RING_BYTES);
    let (wal, appender) = opened.expect("TMPDIR has room for a log");
    (dir, wal, appender)
}

/// An RO's receiver that reads the ring buffer of a [`new_log`] from its start.
pub fn receiver(memory: Arc<Vec<AtomicU64>>, wal: &Wal) -> Receiver {
    Receiver::new(memory, 0, RING_BYTES, wal.history().clone(), Lsn::ZERO, 0)
}

/// A request to append `data_bytes` bytes.
pub fn compare_and_set(data_bytes: usize) -> RequestFrame {
    let (shard, data) = (shard(1), vec![7; data_bytes].into());
    let request = Request::CompareAndSet { shard, expected: Some(seqno(41)), data, commit: None };
    RequestFrame { id: 1, deadline_ms: 5000, request }
}

/// A scan response with `entries` entries of `data_bytes` bytes.
pub fn scanned(entries: u64, data_bytes: usize) -> Response {
    let data = Bytes::from(vec![7; data_bytes]);
    let entries = (0..entries).map(|n| Entry { seqno: seqno(n), data: data.clone() }).collect();
    let reflects = Reflects { lsn: Lsn::new(64), served: Served::ReusedGlobal };
    Response::Scan { entries, more: false, reflects }
}

/// A timestamp table of the default size.
pub fn timestamps() -> Table {
    let layout = Layout { shard_slots: 16_384, page_slots: 65_536, page_entries: 64 };
    let memory: Arc<Vec<AtomicU64>> = Arc::new((0..layout.words()).map(|_| AtomicU64::new(0)).collect());
    Table::new(memory, layout, Epoch::new(1), Lsn::ZERO)
}
