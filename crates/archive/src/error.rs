use std::io;

use headwater_protocol::{Epoch, Lsn};
use headwater_wal::{FileError, Flaw, OpenError};
use object_store::path::Path;
use thiserror::Error;

/// What is wrong with an archive, or with what is asked of it.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// Correct the setting.
    #[error("the archive {place}: {why}")]
    Place {
        /// As given.
        place: String,
        /// What is wrong with it.
        why: String,
    },
    /// The store failed. Try again.
    #[error("cannot {doing} {object}: {source}")]
    Store {
        /// What was tried.
        doing: &'static str,
        /// On what.
        object: String,
        /// What the store says.
        source: object_store::Error,
    },
    /// What was read cannot be written here.
    #[error("cannot write what {object} holds: {source}")]
    Write {
        /// What was read.
        object: String,
        /// What the system says.
        source: io::Error,
    },
    /// Each cluster needs an archive of its own.
    #[error("the archive is that of cluster {found}, not {expected}")]
    OtherCluster {
        /// Whose it is.
        found: String,
        /// Whose it should be.
        expected: String,
    },
    /// Only a person can say which of them counts: move the other folders away.
    #[error("several nodes began epoch {epoch}: {}", folders.join(", "))]
    Forked {
        /// The newest epoch.
        epoch: Epoch,
        /// Its folders.
        folders: Vec<String>,
    },
    /// There is nothing to restore.
    #[error("the archive holds nothing as of then")]
    Nothing,
    /// Ask for an earlier place.
    #[error("the archive holds the log without a gap up to LSN {end} only")]
    TooShort {
        /// Where it ends.
        end: Lsn,
    },
    /// An object is not what was put there.
    #[error("{object} is damaged at LSN {lsn}: {what}")]
    Damaged {
        /// Which.
        object: String,
        /// Where in the log.
        lsn: Lsn,
        /// How.
        what: Flaw,
    },
    /// An object is not what was put there.
    #[error("{object}: {source}")]
    History {
        /// Which.
        object: String,
        /// What is wrong with it.
        source: serde_json::Error,
    },
    /// The log holds a change that does not fit the state.
    #[error("the log does not fit the checkpoint at LSN {lsn}: {what}")]
    Replay {
        /// Where.
        lsn: Lsn,
        /// What is wrong.
        what: String,
    },
    /// This node's log cannot be read.
    #[error("the log cannot be read at LSN {lsn}: {what}")]
    Log {
        /// Where.
        lsn: Lsn,
        /// Why not.
        what: String,
    },
    /// Restore into a folder of its own.
    #[error("{0} holds a log already")]
    NotEmpty(String),
    /// A data directory or a checkpoint on this host.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A file on this host.
    #[error(transparent)]
    File(#[from] FileError),
}

impl ArchiveError {
    /// For `map_err`: this was tried on that object.
    pub(crate) fn store(doing: &'static str, object: &Path) -> impl Fn(object_store::Error) -> ArchiveError {
        let object = object.to_string();
        move |source| ArchiveError::Store { doing, object: object.clone(), source }
    }
}
