use std::time::Duration;

use headwater_protocol::text::{Name, rounded};
use headwater_protocol::{Error, ErrorKind, Seqno, ShardName};
use thiserror::Error;

/// Why an operation failed. [`ClientError::kind`] tells whether it may still have taken effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ClientError {
    /// The node rejected the request. The [`Error`](enum@Error) gives the reason.
    #[error(transparent)]
    Refused(#[from] Error),
    /// The connection could not be opened, so nothing was sent. Retry, or use another node.
    #[error("{address} cannot be reached: {why}")]
    Unreachable {
        /// The node's address.
        address: String,
        /// What went wrong.
        why: String,
    },
    /// The connection closed before the response arrived. A read can be retried; a write may have committed.
    #[error("the connection to {address} was lost: {why}{}", unknown_outcome(*.in_flight_write))]
    ConnectionLost {
        /// The node's address.
        address: String,
        /// What ended it.
        why: String,
        /// Whether the request was a write in flight.
        in_flight_write: bool,
    },
    /// The deadline passed. A read can be retried; a write that was sent may have committed, or may still commit.
    #[error("{address} did not respond within {:?}{}", rounded(*.after), unknown_outcome(*.in_flight_write))]
    Timeout {
        /// The node's address.
        address: String,
        /// The time waited.
        after: Duration,
        /// Whether the request was a write in flight.
        in_flight_write: bool,
    },
    /// The peer is not a node, has an incompatible version, or belongs to another cluster. Check the address.
    #[error("{address} {why}")]
    NotHeadwater {
        /// The address.
        address: String,
        /// What it is instead.
        why: String,
    },
    /// Authentication or TLS verification failed. Check the user, secret and certificates.
    #[error("cannot connect to {address}: {why}")]
    NotAdmitted {
        /// The address.
        address: String,
        /// The cause and the remedy.
        why: String,
    },
    /// No node that could be reached knows an RW. Retry when there is one.
    #[error("no RW found through {nodes}; check `headwater status`")]
    NoRw {
        /// The addresses tried, for display.
        nodes: String,
    },
    /// The response is invalid, or contradicts earlier ones ([`ClientError::is_history_changed`]). A write may have
    /// happened.
    #[error("{address} sent an unexpected response: {why}{}", unknown_outcome(*.in_flight_write))]
    Malformed {
        /// The node's address.
        address: String,
        /// What is wrong with the response.
        why: String,
        /// Whether the request was a write.
        in_flight_write: bool,
    },
    /// The request is invalid and was not sent.
    #[error("invalid argument: {0}")]
    InvalidArgument(String),
}

fn unknown_outcome(in_flight_write: bool) -> &'static str {
    if in_flight_write { "; the write may have happened" } else { "" }
}

/// Marks the [`ClientError::Malformed`] that reports a changed history. The enum is exhaustive, so it cannot gain a
/// variant.
const HISTORY_CHANGED: &str = "history changed under the watch";

/// Marks the [`ClientError::NotHeadwater`] for a request that the node's protocol version lacks.
const OLD_PROTOCOL: &str = "is too old for this request";

/// Marks the [`ClientError::NotHeadwater`] for a node whose cluster is not the client's.
pub(crate) const OTHER_CLUSTER: &str = "belongs to another cluster";

impl ClientError {
    pub(crate) fn is_other_cluster(&self) -> bool {
        matches!(self, ClientError::NotHeadwater { why, .. } if why.starts_with(OTHER_CLUSTER))
    }

    pub(crate) fn cluster_replaced(address: &str) -> ClientError {
        let why = format!(
            "{HISTORY_CHANGED}: it {OTHER_CLUSTER}, as after a restore, and no node of the view's cluster responds. \
             Open the view with a new client"
        );
        ClientError::Malformed { address: address.into(), why, in_flight_write: false }
    }

    pub(crate) fn old_protocol(address: &str, version: u16) -> ClientError {
        let why = format!("{OLD_PROTOCOL}: it only supports protocol version {version}; upgrade that node");
        ClientError::NotHeadwater { address: address.into(), why }
    }

    pub(crate) fn is_old_protocol(&self) -> bool {
        matches!(self, ClientError::NotHeadwater { why, .. } if why.starts_with(OLD_PROTOCOL))
    }

    /// Whether the request needs a newer release on the node that the message names, or a newer log format. Nothing
    /// was written.
    pub fn is_upgrade_needed(&self) -> bool {
        self.is_old_protocol() || matches!(self, ClientError::Refused(error) if error.is_upgrade_needed())
    }

    /// Whether a write or watch failed because its shard is deleted.
    pub fn is_shard_deleted(&self) -> bool {
        matches!(self, ClientError::Refused(error) if error.is_shard_deleted())
    }

    /// The last head of that deleted shard. A [recreation](crate::Commit::recreate) must start above it.
    pub fn deleted_head(&self) -> Option<Seqno> {
        if let ClientError::Refused(error) = self { error.deleted_head() } else { None }
    }

    /// The error's name in JSON, such as `timeout`.
    pub fn code(&self) -> &'static str {
        match self {
            _ if self.is_history_changed() => "history-changed",
            ClientError::Refused(error) => error.code().1,
            ClientError::Unreachable { .. } => "unreachable",
            ClientError::ConnectionLost { .. } => "connection-lost",
            ClientError::Timeout { .. } => "timeout",
            ClientError::NotHeadwater { .. } => "not-headwater",
            ClientError::NotAdmitted { .. } => "not-admitted",
            ClientError::NoRw { .. } => "no-rw",
            ClientError::Malformed { .. } => "malformed",
            ClientError::InvalidArgument(_) => "invalid-argument",
        }
    }

    /// What refines the [code](ClientError::code): `shard-deleted`, `memory-quota`, `upgrade-needed` or
    /// `request-id-reused`.
    pub fn reason(&self) -> Option<&'static str> {
        match self {
            _ if self.is_shard_deleted() => Some("shard-deleted"),
            _ if self.is_memory_quota() => Some("memory-quota"),
            _ if self.is_upgrade_needed() => Some("upgrade-needed"),
            _ if self.is_request_id_reused() => Some("request-id-reused"),
            _ => None,
        }
    }

    /// Whether the [request id](crate::Client::with_request_id) belongs to another write. This one was not executed.
    pub fn is_request_id_reused(&self) -> bool {
        matches!(self, ClientError::Refused(error) if error.is_id_reused())
    }

    /// Whether the RW rejected a write because of its memory quota. That persists until data is removed.
    pub fn is_memory_quota(&self) -> bool {
        matches!(self, ClientError::Refused(error) if error.is_memory_quota())
    }

    pub(crate) fn superseded(address: &str, in_flight_write: bool) -> ClientError {
        let why = "it has not responded, and there is a new RW".into();
        ClientError::ConnectionLost { address: address.into(), why, in_flight_write }
    }

    pub(crate) fn prefix_history_changed(address: &str, shard: &ShardName) -> ClientError {
        let why = format!(
            "{HISTORY_CHANGED}: a change to shard {} was lost or replaced in a failover or rollback. Start again with a new cursor",
            Name(shard.as_str())
        );
        ClientError::Malformed { address: address.into(), why, in_flight_write: false }
    }

    pub(crate) fn history_changed(address: &str, seqno: Seqno) -> ClientError {
        let why = format!(
            "{HISTORY_CHANGED}: entry {seqno} was lost or replaced in a failover or rollback. Read the shard again and start a new watch"
        );
        ClientError::Malformed { address: address.into(), why, in_flight_write: false }
    }

    /// Whether a watch or feed ended because the cluster has lost or replaced entries that it had passed.
    pub fn is_history_changed(&self) -> bool {
        matches!(self, ClientError::Malformed { why, .. } if why.starts_with(HISTORY_CHANGED))
            || matches!(self, ClientError::Refused(error) if error.is_history_lost())
    }

    /// Whether the operation may have happened.
    pub fn kind(&self) -> ErrorKind {
        match self {
            ClientError::Refused(error) => error.kind(),
            ClientError::ConnectionLost { in_flight_write: true, .. }
            | ClientError::Timeout { in_flight_write: true, .. }
            | ClientError::Malformed { in_flight_write: true, .. } => ErrorKind::Indeterminate,
            _ => ErrorKind::Determinate,
        }
    }

    /// Whether the same request may succeed later. Before retrying a write, check [`ClientError::kind`].
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Refused(error) => error.is_transient(),
            ClientError::Unreachable { .. }
            | ClientError::ConnectionLost { .. }
            | ClientError::Timeout { .. }
            | ClientError::NoRw { .. } => true,
            ClientError::NotHeadwater { .. }
            | ClientError::NotAdmitted { .. }
            | ClientError::Malformed { .. }
            | ClientError::InvalidArgument(_) => false,
        }
    }

    /// Whether the node, not the request, caused the error, so that another node may serve the same read.
    pub(crate) fn is_node_failure(&self) -> bool {
        self.is_transient()
            || matches!(
                self,
                ClientError::NotHeadwater { .. }
                    | ClientError::NotAdmitted { .. }
                    | ClientError::Malformed { .. }
            )
    }
}
