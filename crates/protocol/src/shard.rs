use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::Lsn;
use crate::limits::SHARD_NAME_BYTES_MAX;

/// A shard's name: 1 to 1,024 bytes of UTF-8. Cheap to clone.
///
/// `Display` gives the exact name. Use [`Name`](crate::text::Name) for terminals and logs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct ShardName(Arc<str>);

/// Why a shard name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidName {
    /// It is empty.
    #[error("a shard name must not be empty")]
    Empty,
    /// It has more than [`SHARD_NAME_BYTES_MAX`] bytes.
    #[error("a shard name must be at most {SHARD_NAME_BYTES_MAX} bytes long, not {0}")]
    TooLong(usize),
    /// It is not UTF-8.
    #[error("a shard name must be UTF-8: invalid byte at offset {0}")]
    NotUtf8(usize),
}

impl ShardName {
    /// Validates and copies `name`.
    pub fn new(name: &str) -> Result<ShardName, InvalidName> {
        match name.len() {
            0 => Err(InvalidName::Empty),
            n if n > SHARD_NAME_BYTES_MAX => Err(InvalidName::TooLong(n)),
            _ => Ok(ShardName(name.into())),
        }
    }

    /// Validates and copies a name given as bytes.
    pub fn from_bytes(name: &[u8]) -> Result<ShardName, InvalidName> {
        let name = std::str::from_utf8(name).map_err(|e| InvalidName::NotUtf8(e.valid_up_to()))?;
        ShardName::new(name)
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for ShardName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ShardName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for ShardName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// A version in a shard: 0, 1, 2, …; at most `i64::MAX`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seqno(u64);

/// A number past [`Seqno::MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a seqno must be at most {max}, not {0}", max = i64::MAX)]
pub struct InvalidSeqno(pub u64);

impl Seqno {
    /// The seqno of a shard's first entry.
    pub const ZERO: Seqno = Seqno(0);
    /// The largest seqno.
    pub const MAX: Seqno = Seqno(i64::MAX as u64);

    /// Checks the bound.
    pub const fn new(number: u64) -> Result<Seqno, InvalidSeqno> {
        if number > Self::MAX.0 { Err(InvalidSeqno(number)) } else { Ok(Seqno(number)) }
    }

    /// The number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The seqno after this one, or none after [`Seqno::MAX`].
    pub const fn next(self) -> Option<Seqno> {
        if self.0 == Self::MAX.0 { None } else { Some(Seqno(self.0 + 1)) }
    }
}

impl fmt::Display for Seqno {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A seqno and its bytes. Cloning shares the bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The entry's version.
    pub seqno: Seqno,
    /// The entry's bytes; 0 bytes is legal.
    pub data: Bytes,
}

/// A shard's bounds and size at one instant, or its tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ShardInfo {
    /// The shard.
    pub name: ShardName,
    /// The lowest seqno. In a tombstone it equals `head`.
    pub lo: Seqno,
    /// The largest seqno; in a tombstone, the head at the deletion.
    pub head: Seqno,
    /// The LSN of the last append, truncate or deletion.
    pub lsn: Lsn,
    /// The total size of the entries' data. Truncated entries that were on disk count until the node has looked up
    /// their size, in the background.
    pub data_bytes: u64,
    /// Whether this is a tombstone, which has no entries.
    pub deleted: bool,
    /// The data of the entry at `head`, if the request returns it.
    pub head_data: Option<Bytes>,
}

impl ShardInfo {
    /// Describes a shard that holds the entries `[lo, head]`.
    pub fn new(name: ShardName, lo: Seqno, head: Seqno, lsn: Lsn, data_bytes: u64) -> ShardInfo {
        ShardInfo { name, lo, head, lsn, data_bytes, deleted: false, head_data: None }
    }

    /// Describes a shard that was deleted at `lsn`.
    pub fn tombstone(name: ShardName, head: Seqno, lsn: Lsn) -> ShardInfo {
        ShardInfo { deleted: true, ..ShardInfo::new(name, head, head, lsn, 0) }
    }

    /// The number of entries.
    pub fn entries(&self) -> u64 {
        if self.deleted { 0 } else { self.head.0.saturating_sub(self.lo.0) + 1 }
    }
}
