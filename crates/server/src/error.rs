//! The errors that end a node.

use headwater_archive::ArchiveError;
use headwater_node::ServerError;
use headwater_node::config::ConfigError;
use headwater_ro_node::RoError;
use headwater_rw_node::RwError;
use headwater_settings::Given;
use headwater_wal::{FileError, OpenError};
use thiserror::Error;

/// Why the process ends.
#[derive(Debug, Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    Log(#[from] OpenError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[cfg(feature = "etcd")]
    #[error("etcd: {0}")]
    Etcd(#[from] headwater_coordination::Error),
    #[error(
        "cannot bootstrap: this cluster already exists in etcd. Join it with `ro-node` or `--peers`, or choose another name with `--cluster`"
    )]
    AlreadyBootstrapped,
    #[error("{0}")]
    MissingSegments(String),
    #[error(transparent)]
    Rw(#[from] RwError),
    #[error(transparent)]
    Ro(#[from] RoError),
}

impl RunError {
    /// The message, with the name and source of the setting that caused the error.
    pub(crate) fn explain(self, given: &Given) -> String {
        let message = match self {
            RunError::Config(error) | RunError::Server(ServerError::Config(error)) => error.0,
            RunError::Server(ServerError::Listen { .. })
            | RunError::Rw(RwError::Server(ServerError::Listen { .. }))
            | RunError::Ro(RoError::Server(ServerError::Listen { .. })) => format!("listen: {self}"),
            RunError::Log(OpenError::OtherCluster { .. })
            | RunError::Rw(RwError::Log(OpenError::OtherCluster { .. }))
            | RunError::Ro(RoError::Open(OpenError::OtherCluster { .. })) => format!("cluster: {self}"),
            RunError::Server(ServerError::ReadyFile { .. }) => format!("ready_file: {self}"),
            RunError::Archive(_) => format!("archive: {self}"),
            #[cfg(feature = "etcd")]
            RunError::Etcd(headwater_coordination::Error::Invalid(why)) if why.starts_with("etcd_") => why,
            #[cfg(feature = "etcd")]
            RunError::Etcd(headwater_coordination::Error::Invalid(_)) => self.to_string(),
            _ => return self.to_string(),
        };
        ConfigError(given.annotate(&message)).to_string()
    }
}
