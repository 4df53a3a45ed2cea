use std::io;

use headwater_protocol::{Epoch, Lsn};
use headwater_wal::{FileError, Flaw, OpenError};
use object_store::path::Path;
use thiserror::Error;

/// Why an operation on an archive failed.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// The location is invalid, missing, used by another branch of the log, or lacks history files.
    #[error("cannot use the archive {place}: {why}")]
    Place {
        /// As given.
        place: String,
        /// What is wrong with it.
        why: String,
    },
    /// The store failed. Try again.
    #[error("cannot {doing} {object}: {source}")]
    Store {
        /// The operation.
        doing: &'static str,
        /// The object.
        object: String,
        /// The cause.
        source: object_store::Error,
    },
    /// A download cannot be stored locally.
    #[error("cannot store a local copy of {object}: {source}")]
    Write {
        /// What was read.
        object: String,
        /// The cause.
        source: io::Error,
    },
    /// Each cluster needs an archive of its own.
    #[error(
        "the archive belongs to the cluster {found}, not {expected}; give each cluster its own directory or prefix"
    )]
    OtherCluster {
        /// The archive's cluster.
        found: String,
        /// This node's cluster.
        expected: String,
    },
    /// The history has forked, and the operator must choose a branch.
    #[error("epoch {epoch} was started several times; move all but one of these directories out of the archive: {}", folders.join(", "))]
    Forked {
        /// The newest epoch.
        epoch: Epoch,
        /// Its directories.
        folders: Vec<String>,
    },
    /// There is nothing to restore.
    #[error(
        "the archive is empty, or begins after the requested point; check its path and any --time or --lsn"
    )]
    Nothing,
    /// The requested point is in a gap or past the end of the log.
    #[error(
        "the archived log ends or has a gap at LSN {end}; `headwater archive verify` lists the LSNs that `--lsn` can restore"
    )]
    TooShort {
        /// Where it ends.
        end: Lsn,
    },
    /// A log object is corrupt.
    #[error("{object} is corrupt at LSN {lsn}: {what}")]
    Damaged {
        /// The object.
        object: String,
        /// Where in the log.
        lsn: Lsn,
        /// The failed check.
        what: Flaw,
    },
    /// A `history.json` is corrupt.
    #[error("{object} is corrupt: {source}; delete it, because checkpoints and log also hold the history")]
    History {
        /// The object.
        object: String,
        /// What is wrong with it.
        source: serde_json::Error,
    },
    /// The log holds a change that does not fit the state.
    #[error("the log does not match the checkpoint at LSN {lsn}: {what}")]
    Replay {
        /// The position in the log.
        lsn: Lsn,
        /// What is wrong.
        what: String,
    },
    /// This node's log cannot be read.
    #[error("the log cannot be read at LSN {lsn}: {what}")]
    Log {
        /// The position in the log.
        lsn: Lsn,
        /// The cause.
        what: String,
    },
    /// The target directory is in use.
    #[error("{0} already holds a log; restore into a new directory")]
    NotEmpty(String),
    /// A data directory or a checkpoint on this host.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A file on this host, or a [corrupt history file](ArchiveError::is_corrupt_layer).
    #[error(transparent)]
    File(#[from] FileError),
}

impl ArchiveError {
    /// Whether an object was read, and its contents are wrong.
    pub fn is_corruption(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. }
                | Self::Replay { .. }
                | Self::Open(OpenError::Checkpoint { .. } | OpenError::Version { .. })
        ) || self.is_corrupt_layer()
    }

    /// Whether a history file is corrupt.
    pub fn is_corrupt_layer(&self) -> bool {
        matches!(self, Self::File(error) if error.source.kind() == io::ErrorKind::InvalidData)
    }

    /// Whether an object was deleted after it was listed.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Store { source: object_store::Error::NotFound { .. }, .. })
    }

    /// The status with which the store responded. Its error types are private, so this reads their text.
    pub(crate) fn http_status(&self) -> Option<u16> {
        let Self::Store { source, .. } = self else { return None };
        source.to_string().split_once("status code: ")?.1.get(..3)?.parse().ok()
    }

    /// What stays the same while a failure lasts: no object name, duration or request id.
    pub(crate) fn cause(&self) -> String {
        let Self::Store { doing, source, .. } = self else { return self.to_string() };
        let mut root: &dyn std::error::Error = source;
        while let Some(source) = root.source() {
            root = source;
        }
        format!(
            "{doing}: {}",
            self.http_status().map_or_else(|| root.to_string(), |status| status.to_string())
        )
    }

    /// For `map_err`: this was tried on that object.
    pub(crate) fn store(doing: &'static str, object: &Path) -> impl Fn(object_store::Error) -> ArchiveError {
        let object = object.to_string();
        move |source| ArchiveError::Store { doing, object: object.clone(), source }
    }
}
