//! The write-ahead log of the shard log. It knows no network.
//!
//! A change is laid out as a [`Prepared`] record, given its place by the [`Appender`], which copies it into the
//! [`Ring`], written to segment files by the [`Flusher`], read back by [`DataDir::recover`] and [`check`], and verified on the
//! far side of the ring by a [`Receiver`]. An LSN is a byte position and always the exclusive end of something.
//!
//! Positions on the RW: `published <= flushed <= appended <= reserved`, and `reserved - flushed <= ring bytes` (W6).

#[cfg(not(target_endian = "little"))]
compile_error!("log words are little-endian in memory and on disk");

mod error;
mod record;
mod ring;
mod cursor;
mod segment;
mod data_dir;
mod dir_watch;
mod durable;
mod cow;
mod health;
mod recovered;
mod wal;
mod append;
mod flush;
mod recover;
mod receive;
mod reader;
mod copy;
pub mod checkpoint;

pub use append::Appender;
pub use copy::LogCopy;
pub use cow::CopyOnWrite;
pub use data_dir::DataDir;
pub use dir_watch::{DirWatch, FileLost};
pub use durable::{flushing_is_off, turn_flushing_off};
pub use error::{
    AppendError, CheckpointFlaw, Damage, FileError, Flaw, FlushError, OpenError, Overwritten, ReadError,
    Unverified,
};
pub use flush::{Duty, Flusher, spawn_flusher};
pub use health::DiskHealth;
pub use reader::LogReader;
pub use receive::{Received, Receiver};
pub use record::{HEADER_BYTES, Kind, Prepared, Record, RecordInfo};
pub use recover::{Report, Torn, check};
pub use recovered::{LogIdentity, Recovered, Standing};
pub use ring::{Ring, Words};
pub use wal::{ReignOptions, Wal};
