//! The write-ahead log, checkpoints, history files and recovery. The crate uses no network: the caller supplies
//! the ring buffer's memory, and may share it. After a disk error it writes nothing more (W5).
//!
//! A change is encoded as a [`Prepared`] record. The [`Appender`] assigns its LSN and copies it into the
//! [`Ring`], and the [`Flusher`] writes it to segment files. [`DataDir::recover_log`] and [`check_log`] read it
//! back, and on a read replica (RO) a [`Receiver`] verifies it. An LSN is a byte position; a record's LSN is
//! its exclusive end.
//!
//! Positions on the primary (RW): `published <= flushed <= appended <= reserved`, and
//! `reserved - flushed <= ring bytes` (W6).
//!
//! # Reading order
//!
//! | Topic | Start with |
//! | --- | --- |
//! | Records and the ring buffer | `record.rs`, `ring.rs` |
//! | Segment files | `segment.rs` |
//! | Recovery of the log | `recover.rs`, `recovered.rs` |
//! | Writing on an RW, and on an RO | `wal.rs`, `append.rs`, `flush.rs`; `copy.rs` |
//! | The state on disk | [`checkpoint`], [`layers`], `bounded.rs`, `data_dir.rs` |
//! | Background upkeep | `upkeep.rs` |
//!
//! The first four topics do not mention history files, which the code calls *layers*.

#[cfg(not(target_endian = "little"))]
compile_error!("log words are little-endian in memory and on disk");

// Records and the ring buffer.
mod error;
mod record;
mod clock;
mod cursor;
mod ring;
mod receive;
mod reader;

// Segments, and the other files of the log.
mod durable;
mod dir_watch;
mod segment;
mod sentinel;
mod direct;
mod cow;
mod marker;
mod flush_mark;
mod node_file;
mod reserve;
mod truncate;
mod read_ahead;
mod health;

// Recovery of the log.
mod identity;
mod recover;
mod recovered;

// The open log of an RW, and an RO's copy.
mod wal;
mod append;
mod flush;
mod segment_reader;
mod range_verifier;
mod integrity;
mod recent;
mod copy;

// The state on disk. Only the modules from here on know of history files.
pub mod checkpoint;
pub mod layers;
mod bounded;
mod space;
mod data_dir;

// Background upkeep.
pub mod upkeep;
mod checkpointer;
mod scrub;
mod pace;

pub use append::Appender;
pub use bounded::RecoveredState;
pub use copy::LogCopy;
pub use cow::CopyOnWrite;
pub use data_dir::DataDir;
pub use data_dir::read_only::{LogEnd, ReadOnlyDir};
pub use data_dir::stored_mode::StoredMode;
pub use dir_watch::{DirWatch, FileLost};
pub use direct::turn_direct_io_off;
pub use durable::{flushing_is_off, turn_flushing_off};
pub use error::{
    AppendError, CheckpointFlaw, Corruption, FileError, Flaw, FlushError, OpenError, Overwritten, ReadError,
    Unverified,
};
pub use flush::{Flusher, InlineFlush, spawn_flusher};
pub use health::DiskHealth;
pub use identity::LogIdentity;
pub use range_verifier::RangeVerifier;
pub use reader::LogReader;
pub use receive::{Received, Receiver};
pub use recent::RecentLog;
pub use record::{HEADER_BYTES, Kind, Prepared, Record, RecordInfo, now_ms};
pub use recover::{Report, Torn, check_log};
pub use recovered::{LogState, Recovered};
pub use ring::{Ring, Words};
pub use scrub::Scrubber;
pub use segment_reader::{SegmentRange, SegmentReader};
pub use wal::{EpochOptions, Wal};
