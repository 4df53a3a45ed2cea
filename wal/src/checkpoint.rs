//! Checkpoints: the whole state in one file, so that a start need not replay the log from its beginning.
//!
//! A checkpoint is written shard by shard while changes are applied beside it, and each shard comes with its own last
//! LSN. `from` is the log's last record when it began, and everything up to there is in it; `whole` is where the state
//! stood when its last shard was taken. So it is the state of no one LSN until the log has been replayed over it from
//! `from` to `whole` at least ([`ShardLog::replay`](headwater_shard_log::ShardLog::replay) passes over what a shard
//! has already).
//!
//! # Format
//!
//! The file `<from LSN, 20 digits>.checkpoint`, little-endian: a header block of 4,096 bytes, the history, blocks of
//! 1 MiB (the last may be shorter), and a trailer of 64 bytes.
//!
//! | byte | size | header |
//! | --- | --- | --- |
//! | 0 | 8 | magic: `HEADCKP` and a zero |
//! | 8 | 4 | format version: 1 |
//! | 12 | 4 | bytes of the cluster's name, 1 to 64 |
//! | 16 | 16 | cluster id |
//! | 32 | 8 | segment bytes of the log |
//! | 40 | 8 | `from`: LSN |
//! | 48 | 8 | `from`: where the record begins |
//! | 56 | 8 | `from`: the chained checksum after it |
//! | 64 | 8 | `from`: its epoch |
//! | 72 | 8 | `from`: when it was appended, ms since 1970 |
//! | 80 | 8 | when writing began, ms since 1970 |
//! | 88 | 8 | epochs in the history |
//! | 96 | 8 | XXH3-64 of the history |
//! | 104 | 64 | cluster's name, then zeros |
//! | 168 | 3,920 | zeros |
//! | 4,088 | 8 | XXH3-64 of the bytes before it |
//!
//! The history has 56 bytes an epoch, oldest first: u64 epoch, start, previous end, previous chain, lease in ms; 16 bytes, the node that
//! reigns.
//!
//! A block ends with 8 bytes: XXH3-64 of the bytes before them in the block, seeded with what ends the block before it
//! (for the first: with what ends the header). Together the blocks without these 8 bytes are one run of entries after
//! the other, cut anywhere:
//!
//! | byte | size | run |
//! | --- | --- | --- |
//! | 0 | 8 | the shard's LSN |
//! | 8 | 8 | the shard's head |
//! | 16 | 8 | seqno of the run's first entry |
//! | 24 | 4 | entries, 1 to 16,384 |
//! | 28 | 2 | bytes of the shard's name; 0 in a run that goes on with the shard of the run before it |
//! | 30 | 2 | zeros |
//! | 32 | ... | name; then for each entry u32 bytes of data, data |
//!
//! A shard's last run ends with its head. Where a run begins past the end of the one before it, the shard was truncated
//! in between: what came before does not belong to the shard, whose lowest seqno is the run's first.
//!
//! | byte | size | trailer |
//! | --- | --- | --- |
//! | 0 | 8 | magic: `HEADEND` and a zero |
//! | 8 | 8 | bytes of the file |
//! | 16 | 8 | `whole` |
//! | 24 | 8 | shards |
//! | 32 | 8 | entries |
//! | 40 | 8 | bytes of data in them |
//! | 48 | 8 | what ends the last block (without blocks: the header) |
//! | 56 | 8 | XXH3-64 of the bytes before it in the trailer, seeded with what ends the header |
//!
//! A file gets its name only when it is whole and durable; until then `.creating` follows it.

use std::fs;
use std::path::{Path, PathBuf};

use headwater_protocol::{History, LastRecord, Lsn};
use uuid::Uuid;

use crate::data_dir::DAMAGED;
use crate::error::{FileError, OpenError};

mod keeper;
mod layout;
mod load;
mod write;

pub use keeper::{Checkpointer, Sources};
pub(crate) use layout::file_name;
pub use layout::inspect_prefix;
pub use load::{load, verify};
pub use write::{write, write_alone};

/// The log that a checkpoint belongs to, and the place in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct About {
    /// The cluster's name, 1 to 64 bytes.
    pub cluster: String,
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// Bytes of the log in each of its segments.
    pub segment_bytes: u64,
    /// The log's epochs at `from`.
    pub history: History,
    /// The last record that was applied when writing began. Replay begins after it.
    pub from: LastRecord,
}

/// What a checkpoint holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Info {
    /// The file.
    pub path: PathBuf,
    /// The last record that was applied when writing began. Replay begins after it.
    pub from: LastRecord,
    /// Where replay must have come before the state is one that was.
    pub whole: Lsn,
    /// Bytes of the file.
    pub bytes: u64,
    /// Shards in it.
    pub shards: u64,
    /// Entries in these.
    pub entries: u64,
    /// Bytes of data in these.
    pub data_bytes: u64,
    /// When writing began, ms since 1970, by the clock of the node that wrote it.
    pub created: u64,
}

/// The checkpoints in a directory, by name: each with the LSN that it is from, newest first. Nothing in them is looked
/// at.
pub fn list(dir: &Path) -> Result<Vec<(Lsn, PathBuf)>, FileError> {
    let mut checkpoints = Vec::new();
    for entry in fs::read_dir(dir).map_err(FileError::of("list", dir))? {
        let path = entry.map_err(FileError::of("list", dir))?.path();
        let name = path.file_name().unwrap_or_default();
        // Only a number that gives the same name again: no sign, no other count of digits.
        if let Some(lsn) = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).map(Lsn::new)
            && name == layout::file_name(lsn).as_str()
        {
            checkpoints.push((lsn, path));
        }
    }
    checkpoints.sort_by(|(a, _), (b, _)| b.cmp(a));
    Ok(checkpoints)
}

/// Keeps one that is damaged for people, and from everybody else.
pub fn set_aside(path: &Path, why: &OpenError) -> Result<(), FileError> {
    tracing::error!(error = %why, "corrupt checkpoint quarantined");
    fs::rename(path, path.with_extension(DAMAGED)).map_err(FileError::of("quarantine", path))
}

/// What a checkpoint says of itself. Header, history and trailer are verified, and that the file has the right length;
/// the blocks are not read.
pub fn inspect(path: &Path) -> Result<(About, Info), OpenError> {
    let opened = layout::Opened::open(path)?;
    Ok((opened.about, opened.info))
}
