use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

/// ROs that a commit can wait for at most.
pub const COMMIT_REPLICAS_MAX: u8 = 16;

/// What a write waits for before anybody sees it, beside the flush on the RW's own disk, which all of them wait for and which goes on
/// at the same time.
///
/// Its text, in settings and on command lines, is `local`, `received 1`, `flushed 2`, `applied 1`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CommitMode {
    /// Nothing else.
    #[default]
    Local,
    /// So many ROs have received and verified the record; 1 to [`COMMIT_REPLICAS_MAX`].
    Received(u8),
    /// So many ROs have the record on their own disks; 1 to [`COMMIT_REPLICAS_MAX`].
    Flushed(u8),
    /// As `Received`; the answer, but not the write's visibility, waits also until so many ROs show the write to their readers.
    Applied(u8),
}

/// Why a commit mode is none.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidCommitMode {
    /// It waits for none, or for too many.
    #[error("a commit waits for 1 to {COMMIT_REPLICAS_MAX} ROs, not {0}")]
    Replicas(u8),
    /// A text that is not one of those.
    #[error(
        "expected local, received N, flushed N or applied N, with N from 1 to {COMMIT_REPLICAS_MAX}, not {0:?}"
    )]
    Text(String),
}

impl CommitMode {
    /// How many ROs it waits for; 0 for `local`.
    pub fn replicas(self) -> u8 {
        match self {
            CommitMode::Local => 0,
            CommitMode::Received(replicas)
            | CommitMode::Flushed(replicas)
            | CommitMode::Applied(replicas) => replicas,
        }
    }

    /// The mode, if the number of ROs in it is one that a node takes.
    pub fn checked(self) -> Result<CommitMode, InvalidCommitMode> {
        match self.replicas() {
            0 if self == CommitMode::Local => Ok(self),
            1..=COMMIT_REPLICAS_MAX => Ok(self),
            replicas => Err(InvalidCommitMode::Replicas(replicas)),
        }
    }
}

impl fmt::Display for CommitMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommitMode::Local => f.write_str("local"),
            CommitMode::Received(replicas) => write!(f, "received {replicas}"),
            CommitMode::Flushed(replicas) => write!(f, "flushed {replicas}"),
            CommitMode::Applied(replicas) => write!(f, "applied {replicas}"),
        }
    }
}

impl FromStr for CommitMode {
    type Err = InvalidCommitMode;

    fn from_str(text: &str) -> Result<CommitMode, InvalidCommitMode> {
        let unknown = || InvalidCommitMode::Text(text.into());
        if text == "local" {
            return Ok(CommitMode::Local);
        }
        let (level, replicas) = text.split_once(' ').ok_or_else(unknown)?;
        let replicas = replicas.parse().map_err(|_| unknown())?;
        let mode = match level {
            "received" => CommitMode::Received(replicas),
            "flushed" => CommitMode::Flushed(replicas),
            "applied" => CommitMode::Applied(replicas),
            _ => return Err(unknown()),
        };
        mode.checked()
    }
}

impl Serialize for CommitMode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for CommitMode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CommitMode, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
