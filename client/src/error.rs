use std::time::Duration;

use headwater_protocol::text::{Name, rounded};
use headwater_protocol::{Error, ErrorKind, Seqno, ShardName};
use thiserror::Error;

/// Why an operation failed. [`ClientError::kind`] tells whether it may still have taken effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The node rejected the request. The [`Error`](enum@Error) gives the reason.
    #[error(transparent)]
    Refused(Error),
    /// A write or watch failed because its shard is deleted.
    #[error("{refusal}")]
    #[non_exhaustive]
    ShardDeleted {
        /// The shard's last head. A [recreation](crate::Commit::recreate) must start above it.
        head: Seqno,
        /// The node's response.
        refusal: Error,
    },
    /// A watch, feed or view ended because the cluster has lost or replaced entries that it had passed.
    #[error("{why}")]
    HistoryChanged {
        /// What has changed, and the remedy.
        why: String,
    },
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
    /// The peer is not a node. Check the address.
    #[error("{address} {why}")]
    NotHeadwater {
        /// The address.
        address: String,
        /// What it is instead.
        why: String,
    },
    /// The node has no protocol version in common with this client. Upgrade the older one.
    #[error("{address} {why}")]
    OtherVersion {
        /// The node's address.
        address: String,
        /// The versions of both.
        why: String,
    },
    /// The node belongs to another cluster than this client, or than another of its seeds. Check the addresses.
    #[error("{address} {why}")]
    OtherCluster {
        /// The node's address.
        address: String,
        /// The ids of the clusters.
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
    /// The response is invalid. A write may have happened.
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

impl From<Error> for ClientError {
    fn from(error: Error) -> ClientError {
        match error {
            Error::ShardDeleted { head, .. } => ClientError::ShardDeleted { head, refusal: error },
            Error::HistoryLost(_) => ClientError::HistoryChanged { why: error.to_string() },
            error => ClientError::Refused(error),
        }
    }
}

impl ClientError {
    pub(crate) fn cluster_replaced(address: &str) -> ClientError {
        let why = format!(
            "history changed under the watch: {address} belongs to another cluster, as after a restore, and no node of \
             the view's cluster responds. Open the view with a new client"
        );
        ClientError::HistoryChanged { why }
    }

    /// Whether this is a [`ClientError::ShardDeleted`].
    pub fn is_shard_deleted(&self) -> bool {
        matches!(self, ClientError::ShardDeleted { .. })
    }

    /// The last head of that deleted shard. A [recreation](crate::Commit::recreate) must start above it.
    pub fn deleted_head(&self) -> Option<Seqno> {
        if let ClientError::ShardDeleted { head, .. } = self { Some(*head) } else { None }
    }

    /// The error's name in JSON, such as `timeout`.
    pub fn code(&self) -> &'static str {
        match self {
            ClientError::HistoryChanged { .. } => "history-changed",
            ClientError::Refused(error) | ClientError::ShardDeleted { refusal: error, .. } => error.code().1,
            ClientError::Unreachable { .. } => "unreachable",
            ClientError::ConnectionLost { .. } => "connection-lost",
            ClientError::Timeout { .. } => "timeout",
            ClientError::NotHeadwater { .. }
            | ClientError::OtherVersion { .. }
            | ClientError::OtherCluster { .. } => "not-headwater",
            ClientError::NotAdmitted { .. } => "not-admitted",
            ClientError::NoRw { .. } => "no-rw",
            ClientError::Malformed { .. } => "malformed",
            ClientError::InvalidArgument(_) => "invalid-argument",
        }
    }

    /// What refines the [code](ClientError::code): `shard-deleted`, `memory-quota` or `request-id-reused`.
    pub fn reason(&self) -> Option<&'static str> {
        match self {
            _ if self.is_shard_deleted() => Some("shard-deleted"),
            _ if self.is_memory_quota() => Some("memory-quota"),
            _ if self.is_request_id_reused() => Some("request-id-reused"),
            _ => None,
        }
    }

    /// Whether the [request id](crate::Client::with_request_id) belongs to another write. This one was not executed.
    pub fn is_request_id_reused(&self) -> bool {
        matches!(self, ClientError::Refused(Error::IdReused(_)))
    }

    /// Whether the RW rejected a write because of its memory quota. That persists until data is removed.
    pub fn is_memory_quota(&self) -> bool {
        matches!(self, ClientError::Refused(Error::MemoryQuota(_)))
    }

    pub(crate) fn superseded(address: &str, in_flight_write: bool) -> ClientError {
        let why = "it has not responded, and there is a new RW".into();
        ClientError::ConnectionLost { address: address.into(), why, in_flight_write }
    }

    pub(crate) fn prefix_history_changed(address: &str, shard: &ShardName) -> ClientError {
        let why = format!(
            "history changed under the watch on {address}: a change to shard {} was lost or replaced in a failover or rollback. Start again with a new cursor",
            Name(shard.as_str())
        );
        ClientError::HistoryChanged { why }
    }

    pub(crate) fn history_changed(address: &str, seqno: Seqno) -> ClientError {
        let why = format!(
            "history changed under the watch on {address}: entry {seqno} was lost or replaced in a failover or rollback. Read the shard again and start a new watch"
        );
        ClientError::HistoryChanged { why }
    }

    /// Whether this is a [`ClientError::HistoryChanged`].
    pub fn is_history_changed(&self) -> bool {
        matches!(self, ClientError::HistoryChanged { .. })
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
            | ClientError::OtherVersion { .. }
            | ClientError::OtherCluster { .. }
            | ClientError::NotAdmitted { .. }
            | ClientError::Malformed { .. }
            | ClientError::ShardDeleted { .. }
            | ClientError::HistoryChanged { .. }
            | ClientError::InvalidArgument(_) => false,
        }
    }

    /// Whether the node, not the request, caused the error, so that another node may serve the same read.
    pub(crate) fn is_node_failure(&self) -> bool {
        self.is_transient()
            || matches!(
                self,
                ClientError::NotHeadwater { .. }
                    | ClientError::OtherVersion { .. }
                    | ClientError::OtherCluster { .. }
                    | ClientError::NotAdmitted { .. }
                    | ClientError::Malformed { .. }
            )
    }
}
