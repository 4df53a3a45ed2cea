use std::io;
use std::path::{Path, PathBuf};

use headwater_client::ClientError;

/// Why a node is not running.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// Its program was not found.
    #[error(
        "{0} is not in this program's directory: build or install headwater, rw-node and ro-node together"
    )]
    Missing(&'static str),
    /// A file operation failed.
    #[error("cannot {op} {}: {source}", path.display())]
    File {
        /// The operation, as a verb.
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// It exited, or did not become ready in time.
    #[error("node {why}; its log ends:\n{log}")]
    Node {
        /// The node's name, and what happened.
        why: String,
        /// The last lines of its log.
        log: String,
    },
    /// A status request failed.
    #[error("{node}: {source}")]
    Status {
        /// The node's name and address.
        node: String,
        /// The cause.
        source: ClientError,
    },
}

impl LaunchError {
    pub(super) fn file(op: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LaunchError {
        move |source| LaunchError::File { op, path: path.to_owned(), source }
    }
}
