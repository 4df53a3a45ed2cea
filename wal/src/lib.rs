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

#[cfg(not(target_endian = "little"))]
compile_error!("log words are little-endian in memory and on disk");

mod error;
mod record;
mod ring;
mod clock;
mod cursor;
mod segment;
mod truncate;
mod reserve;
mod space;
mod erasure;
mod marker;
mod flush_mark;
mod data_dir;
mod dir_watch;
mod durable;
mod direct;
mod cow;
mod health;
mod recovered;
mod bounded;
mod wal;
mod append;
mod flush;
mod read_ahead;
mod recover;
mod receive;
mod reader;
mod recent;
mod segment_reader;
mod sentinel;
mod range_verifier;
mod integrity;
mod scrub;
mod copy;
pub mod checkpoint;
pub mod layers;
mod compat;

/// Shared between this workspace's crates, without any promise of stability.
#[doc(hidden)]
pub mod internal {
    pub use crate::copy::fit_copy_to_quota;
    pub use crate::data_dir::absence::{absence, can_store_absence, set_absence};
    pub use crate::data_dir::doubt::doubt_limit;
    pub use crate::data_dir::moved::{is_copied, replace_members};
    pub use crate::data_dir::read_only::{LogEnd, ReadOnlyDir};
    pub use crate::data_dir::stored_mode::{StoredMode, reset_for_new_cluster, restored_mode};
}

pub use append::Appender;
pub use bounded::RecoveredState;
#[allow(deprecated)]
pub use compat::{Damage, Duty, RecordInfoV2, RecordV2, ReignOptions, Standing, check, check_v2};
pub use copy::LogCopy;
pub use cow::CopyOnWrite;
pub use data_dir::DataDir;
pub use dir_watch::{DirWatch, FileLost};
pub use direct::turn_direct_io_off;
pub use durable::{flushing_is_off, turn_flushing_off};
pub use error::{
    AppendError, CheckpointFlaw, Corruption, FileError, Flaw, FlushError, OpenError, Overwritten, ReadError,
    Unverified,
};
pub use flush::{Flusher, InlineFlush, spawn_flusher};
pub use health::DiskHealth;
pub use range_verifier::RangeVerifier;
pub use reader::LogReader;
pub use receive::{Received, Receiver};
pub use recent::RecentLog;
pub use record::{AnyRecord, AnyRecordInfo, HEADER_BYTES, Kind, Prepared, Record, RecordInfo, now_ms};
pub use recover::{Report, Torn, check_log};
pub use recovered::{LogIdentity, LogState, Recovered};
pub use ring::{Ring, Words};
pub use scrub::Scrubber;
pub use segment_reader::{SegmentRange, SegmentReader};
pub use wal::{EpochOptions, Wal};
