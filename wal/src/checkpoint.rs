//! Checkpoints: the state in one file, so that recovery need not replay the log from its start.
//!
//! A checkpoint is fuzzy: it is written shard by shard while changes are applied, and each shard has its own
//! last LSN. It contains everything up to `from`, the log's last record when writing began. `whole`, the
//! consistency point, is the applied LSN when the last shard was copied. The state is consistent only once
//! the log has been replayed from `from` to at least `whole`
//! ([`ShardLog::replay`](headwater_shard_log::ShardLog::replay) skips changes that a shard already has).
//!
//! # Format
//!
//! The file `<from LSN, 20 digits>.checkpoint` is little-endian: a 4,096-byte header, the history, blocks of
//! 1 MiB (the last may be shorter), and a 64-byte trailer.
//!
//! | byte | size | header |
//! | --- | --- | --- |
//! | 0 | 8 | magic: `HEADCKP` and a zero |
//! | 8 | 4 | format version: that of the log, 1 to 3 |
//! | 12 | 4 | bytes of the cluster's name, 1 to 64 |
//! | 16 | 16 | cluster id |
//! | 32 | 8 | segment bytes of the log |
//! | 40 | 8 | `from`: LSN |
//! | 48 | 8 | `from`: where the record begins |
//! | 56 | 8 | `from`: the chained checksum after it |
//! | 64 | 8 | `from`: its epoch |
//! | 72 | 8 | `from`: when it was appended, in Unix ms |
//! | 80 | 8 | when writing began, in Unix ms |
//! | 88 | 8 | epochs in the history |
//! | 96 | 8 | XXH3-64 of the history |
//! | 104 | 64 | cluster's name, then zeros |
//! | 168 | 8 | format 3: the LSN of the format record |
//! | 176 | 8 | format 3: 1 if the log has had an atomic commit, or 0 |
//! | 184 | 8 | format 3: 1 if evicted entries are left to the [layers](crate::layers), or 0 |
//! | 192 | 3,896 | zeros |
//! | 4,088 | 8 | XXH3-64 of the bytes before it |
//!
//! The history has 56 bytes per epoch, oldest first: the epoch, start, previous end, previous chain and lease
//! in ms as u64, then the RW's 16-byte node id.
//!
//! A block ends with an 8-byte checksum: the XXH3-64 of its other bytes, seeded with the previous block's
//! checksum (for the first block, the header's). Without their checksums, the blocks concatenate to a
//! sequence of runs of entries, which may span blocks:
//!
//! | byte | size | run |
//! | --- | --- | --- |
//! | 0 | 8 | the shard's LSN |
//! | 8 | 8 | the shard's head |
//! | 16 | 8 | seqno of the run's first entry |
//! | 24 | 4 | entries, 1 to 16,384; 0 for a tombstone (format 2) |
//! | 28 | 2 | bytes of the shard's name; 0 in a run that continues the previous run's shard |
//! | 30 | 2 | words that describe the [evicted entries](headwater_shard_log::Cold) below the run |
//! | 32 | ... | name; those words; then for each entry its [metadata](headwater_protocol::PackedMeta) (format 3), u32 bytes of data, data |
//!
//! A shard's last run ends with its head. If a run starts past the end of the previous one, the shard was
//! truncated or evicted in between: the earlier runs are discarded, and the shard starts with this one.
//!
//! An idle shard (format 4) is one run without entries or words, which starts after its head. Its name is followed by a
//! u32 length and its [encoding](headwater_shard_log::Shard::encode_idle).
//!
//! | byte | size | trailer |
//! | --- | --- | --- |
//! | 0 | 8 | magic: `HEADEND` and a zero |
//! | 8 | 8 | bytes of the file |
//! | 16 | 8 | `whole` |
//! | 24 | 8 | shards |
//! | 32 | 8 | entries |
//! | 40 | 8 | bytes of data in them |
//! | 48 | 8 | the last block's checksum (without blocks: the header's) |
//! | 56 | 8 | XXH3-64 of the bytes before it in the trailer, seeded with the header's checksum |
//!
//! With layers, the trailer has one more word before its checksum: the LSN up to which they are needed.
//!
//! The file has the suffix `.creating` until it is complete and durable.

use std::fs;
use std::path::{Path, PathBuf};

use headwater_protocol::{History, LastRecord, Lsn};
use uuid::Uuid;

use crate::error::{FileError, OpenError};
use crate::segment::files_with;

mod blocks;
mod budget;
mod expired;
mod layout;
mod load;
mod receipts;
mod write;

pub use crate::checkpointer::{Checkpointer, Sources};
pub(crate) use budget::Budget;
pub(crate) use layout::file_name;
pub use layout::inspect_prefix;
pub(crate) use load::{Missing, load_within, verify_while};
pub use load::{evicted_memory, load, load_available, resident_memory, verify};
pub use write::{write, write_quiescent, write_with_pauses};

/// Extension of a checkpoint that could not be read.
pub(crate) const DAMAGED: &str = "damaged";

/// The log that a checkpoint belongs to, and its position in that log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Metadata {
    /// The cluster's name, 1 to 64 bytes.
    pub cluster: String,
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// The log bytes per segment.
    pub segment_bytes: u64,
    /// The log's epochs at `from`.
    pub history: History,
    /// The last record that was applied when writing began. Replay begins after it.
    pub from: LastRecord,
}

/// A summary of a checkpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Info {
    /// The file.
    pub path: PathBuf,
    /// The last record that was applied when writing began. Replay begins after it.
    pub from: LastRecord,
    /// The consistency point: the LSN that replay must reach to make the state consistent.
    pub whole: Lsn,
    /// The file's size.
    pub bytes: u64,
    /// The number of shards.
    pub shards: u64,
    /// The number of entries in the file, which omits evicted ones.
    pub entries: u64,
    /// The total size of the entries' data.
    pub data_bytes: u64,
    /// When writing began, in Unix milliseconds by the writer's clock.
    pub created: u64,
}

/// The checkpoints in a directory with their start LSNs, newest first. Reads only the file names.
pub fn list(dir: &Path) -> Result<Vec<(Lsn, PathBuf)>, FileError> {
    let mut checkpoints = Vec::new();
    for path in files_with(dir, &["checkpoint"])? {
        let name = path.file_name().unwrap_or_default();
        // Accepts only the canonical name: 20 digits, without a sign.
        if let Some(lsn) = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).map(Lsn::new)
            && name == layout::file_name(lsn).as_str()
        {
            checkpoints.push((lsn, path));
        }
    }
    checkpoints.sort_by(|(a, _), (b, _)| b.cmp(a));
    Ok(checkpoints)
}

/// Quarantines a corrupt checkpoint: renames it so that it can be inspected but is no longer used.
pub fn quarantine(path: &Path, why: &OpenError) -> Result<(), FileError> {
    tracing::error!(error = %why, "corrupt checkpoint quarantined");
    fs::rename(path, path.with_extension(DAMAGED)).map_err(FileError::of("quarantine", path))
}

/// Reads a checkpoint's metadata. Verifies the header, history, trailer and file length, but does not read
/// the blocks.
pub fn inspect(path: &Path) -> Result<(Metadata, Info), OpenError> {
    let opened = layout::Opened::open(path)?;
    Ok((opened.metadata, opened.info))
}

/// The LSN up to which a checkpoint needs layers; zero if it has all entries itself.
pub fn layers_end(path: &Path) -> Result<Lsn, OpenError> {
    Ok(layout::Opened::open(path)?.layers_end.unwrap_or_default())
}
