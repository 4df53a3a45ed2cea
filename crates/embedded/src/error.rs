use headwater_client::ClientError;
use headwater_protocol::{Error, Lsn};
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
    /// The user's role does not allow a replica.
    #[error("cannot replicate: {0}")]
    Denied(String),
    /// The RW's settings or version, or the transport does not allow the replica.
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
    /// The error that a client reports for the same cause. `None` if only a replica can have that.
    pub fn client_error(&self) -> Option<ClientError> {
        Some(match self.clone() {
            OpenError::Client(error) => error,
            OpenError::InvalidOption(why) => ClientError::InvalidArgument(why),
            OpenError::Denied(why) => Error::Denied(why).into(),
            OpenError::Unavailable(why) => Error::ReplicaBehind { applied: Lsn::ZERO, why }.into(),
            OpenError::Refused(_) | OpenError::TooLarge(_) => return None,
        })
    }

    pub(crate) fn unavailable(why: impl ToString) -> OpenError {
        OpenError::Unavailable(why.to_string())
    }
}
