use std::fmt;
use std::str::FromStr;

use headwater_settings::with_argument;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

/// The largest number of ROs that a commit can wait for.
pub const COMMIT_REPLICAS_MAX: u8 = 16;

/// The acknowledgements that a write needs before it becomes visible. Every mode also waits for the RW's own flush.
///
/// Written `local`, `received 1`, `flushed 2` or `applied 1`. Parsing ignores letter case and also accepts `received:1`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CommitMode {
    /// Only the RW's flush.
    #[default]
    Local,
    /// This number of ROs have received and verified the record; 1 to [`COMMIT_REPLICAS_MAX`].
    Received(u8),
    /// This number of ROs have the record on their own disks; 1 to [`COMMIT_REPLICAS_MAX`].
    Flushed(u8),
    /// As `Received`; the response also waits until the write is visible on this number of ROs.
    Applied(u8),
}

/// How a cluster gets its default commit mode. Written `auto`, or as the mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CommitChoice {
    /// The mode follows the number of voters, so that no failover loses a write.
    #[default]
    Auto,
    /// This mode, however many voters there are.
    Fixed(CommitMode),
}

/// An invalid commit mode.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidCommitMode {
    /// The number of ROs is out of range.
    #[error("a commit waits for 1 to {COMMIT_REPLICAS_MAX} ROs, not {0}")]
    Replicas(u8),
    /// The text is not a commit mode.
    #[error(
        "expected local, received N, flushed N or applied N, with N from 1 to {COMMIT_REPLICAS_MAX}, not \"{0}\""
    )]
    Text(String),
    /// The text is neither a commit mode nor `auto`.
    #[error(
        "expected local, received N, flushed N, applied N or auto, with N from 1 to {COMMIT_REPLICAS_MAX}, not \"{0}\""
    )]
    Choice(String),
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

    /// Returns the mode if its number of ROs is in range.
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
        if with_argument(text, "local") == Some("") {
            return Ok(CommitMode::Local);
        }
        let replicas = |level| with_argument(text, level)?.parse().ok();
        let mode = replicas("received")
            .map(CommitMode::Received)
            .or_else(|| replicas("flushed").map(CommitMode::Flushed))
            .or_else(|| replicas("applied").map(CommitMode::Applied));
        mode.ok_or_else(|| InvalidCommitMode::Text(text.into()))?.checked()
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

impl CommitChoice {
    /// The mode, unless it follows the voters.
    pub fn fixed(self) -> Option<CommitMode> {
        match self {
            CommitChoice::Auto => None,
            CommitChoice::Fixed(mode) => Some(mode),
        }
    }
}

impl fmt::Display for CommitChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommitChoice::Auto => f.write_str("auto"),
            CommitChoice::Fixed(mode) => mode.fmt(f),
        }
    }
}

impl FromStr for CommitChoice {
    type Err = InvalidCommitMode;

    fn from_str(text: &str) -> Result<CommitChoice, InvalidCommitMode> {
        if with_argument(text, "auto") == Some("") {
            return Ok(CommitChoice::Auto);
        }
        text.parse().map(CommitChoice::Fixed).map_err(|error| match error {
            InvalidCommitMode::Text(text) => InvalidCommitMode::Choice(text),
            other => other,
        })
    }
}

impl Serialize for CommitChoice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for CommitChoice {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CommitChoice, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
