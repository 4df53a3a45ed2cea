use headwater_client::ClientError;
use thiserror::Error;

/// Why a replica cannot start to replicate.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// An option is out of range.
    #[error("invalid replica option: {0}")]
    InvalidOption(String),
    /// The client cannot connect, or finds no RW.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The user's role, the RW's settings or version, or the transport does not allow the replica.
    #[error("cannot replicate: {0}")]
    Refused(String),
    /// The selected data exceeds this `memory_bytes_max`.
    #[error("the data exceeds memory_bytes_max ({0} bytes); raise it, or set `prefixes` or `newest`")]
    TooLarge(u64),
    /// Replication has failed or stalled. A retry may succeed.
    #[error("replication is unavailable: {0}")]
    Unavailable(String),
}

impl OpenError {
    pub(crate) fn unavailable(why: impl ToString) -> OpenError {
        OpenError::Unavailable(why.to_string())
    }
}
