//! Validates and encodes the requests of each protocol version.

use bytes::{Bytes, BytesMut};
use headwater_protocol::limits::{ENTRY_BYTES_MAX, HEADS_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::{CommitMode, Error, Lsn, v2};
use tokio::time::Instant;

use crate::ClientError;
use crate::nodes::Link;
use crate::timing::Successor;

/// A request of one protocol version. Dispatch is static, so version 1 requests pay nothing for later versions.
pub(crate) trait Message {
    type Response;

    /// The protocol version that a connection needs for it.
    const VERSION: u16;

    /// Whether its response updates [`Link::log_end`].
    const TRACKS_LOG_END: bool = false;

    /// Adapts it to the node that is about to receive it.
    fn prepare(
        &mut self,
        _link: &Link,
        _successor: Successor<'_>,
        _expires: Instant,
    ) -> impl Future<Output = Result<(), ClientError>> + Send {
        async { Ok(()) }
    }

    /// Asks the node that receives it to forward it to the RW, if the node can.
    fn request_forwarding(&mut self) {}

    /// Whether the caller uses other requests for an RW that is too old for it.
    fn has_fallback(&self) -> bool {
        false
    }

    /// Whether it changes state, so that its outcome is unknown if the response is lost.
    fn is_write(&self) -> bool;

    /// The approximate size of its payload, for the limit on bytes in flight.
    fn bytes(&self) -> usize;

    /// Rejects a request that exceeds the protocol's limits.
    fn check(&self) -> Result<(), ClientError>;

    /// Appends its frame for a connection that negotiated `version`.
    fn encode(self, version: u16, id: u64, deadline_ms: u32, out: &mut BytesMut);

    /// Converts a decoded response; `None` if it exists only in a later protocol version than this request's.
    fn response(response: v2::Response) -> Option<Self::Response>;

    /// The LSN that a response reflects, if any.
    fn reflected(response: &Self::Response) -> Option<Lsn>;
}

impl Message for Request {
    type Response = Response;

    const VERSION: u16 = 1;

    fn is_write(&self) -> bool {
        matches!(
            self,
            Request::CompareAndSet { .. }
                | Request::Begin { .. }
                | Request::Truncate { .. }
                | Request::Order(_)
        )
    }

    fn bytes(&self) -> usize {
        match self {
            Request::CompareAndSet { data, .. } | Request::Begin { data, .. } => data.len(),
            _ => 0,
        }
    }

    fn check(&self) -> Result<(), ClientError> {
        match self {
            Request::CompareAndSet { data, commit, .. } | Request::Begin { data, commit, .. } => {
                check_entry(data).and(commit.map_or(Ok(()), check_mode))
            }
            Request::Truncate { commit: Some(mode), .. } => check_mode(*mode),
            Request::Shards { prefix, after, .. } => check_range(prefix, after),
            _ => Ok(()),
        }
    }

    fn encode(self, _version: u16, id: u64, deadline_ms: u32, out: &mut BytesMut) {
        RequestFrame { id, deadline_ms, request: self }.encode(out);
    }

    fn response(response: v2::Response) -> Option<Response> {
        match response {
            v2::Response::V1(response) => Some(response),
            _ => None,
        }
    }

    fn reflected(response: &Response) -> Option<Lsn> {
        match response {
            Response::Head { reflects, .. }
            | Response::Scan { reflects, .. }
            | Response::Shards { reflects, .. } => Some(reflects.lsn),
            Response::Committed { lsn, .. }
            | Response::Mismatch { lsn, .. }
            | Response::Truncated { lsn, .. }
            | Response::Watched { lsn, .. } => Some(*lsn),
            Response::WatchEnded | Response::Status(_) | Response::Obeyed(_) | Response::Error(_) => None,
        }
    }
}

impl Message for v2::Request {
    type Response = v2::Response;

    const VERSION: u16 = v2::VERSION;

    fn is_write(&self) -> bool {
        match self {
            v2::Request::V1(request) => request.is_write(),
            v2::Request::Commit { commit, .. } => !commit.operations.is_empty(),
            v2::Request::WriteShard { .. }
            | v2::Request::SetRetention { .. }
            | v2::Request::RemoveRetention { .. } => true,
            v2::Request::WithId(parts) => parts.1.is_write(),
            _ => false,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            v2::Request::V1(request) => request.bytes(),
            v2::Request::Commit { commit, .. } => commit.bytes(),
            v2::Request::WriteShard { write, .. } => write.bytes(),
            v2::Request::WithId(parts) => parts.1.bytes(),
            v2::Request::Heads { shards, .. } => shards.iter().map(|shard| 2 + shard.as_str().len()).sum(),
            _ => 0,
        }
    }

    fn check(&self) -> Result<(), ClientError> {
        match self {
            v2::Request::V1(request) => request.check(),
            v2::Request::Commit { commit, mode } => {
                // The RW applies its own `entry_bytes_max`, which clients do not know.
                commit.check(ENTRY_BYTES_MAX).map_err(|error| match error {
                    Error::InvalidArgument(why) => ClientError::InvalidArgument(why),
                    error => error.into(),
                })?;
                mode.map_or(Ok(()), check_mode)
            }
            v2::Request::WriteShard { write, mode } => {
                write.data().map_or(Ok(()), check_entry).and(mode.map_or(Ok(()), check_mode))
            }
            v2::Request::Heads { shards, .. } if shards.len() > HEADS_MAX => {
                Err(ClientError::InvalidArgument(format!(
                    "the read names {} shards, but the limit is {HEADS_MAX}",
                    shards.len()
                )))
            }
            v2::Request::List { prefix, after, .. } => check_range(prefix, after),
            v2::Request::WatchPrefix { prefix }
            | v2::Request::Feed { prefix, .. }
            | v2::Request::View { prefix, .. } => check_range(prefix, ""),
            v2::Request::SetRetention { policy, mode } => {
                policy.check().map_err(ClientError::InvalidArgument).and(mode.map_or(Ok(()), check_mode))
            }
            v2::Request::RemoveRetention { prefix, mode } => {
                check_range(prefix, "").and(mode.map_or(Ok(()), check_mode))
            }
            _ => Ok(()),
        }
    }

    fn encode(self, _version: u16, id: u64, deadline_ms: u32, out: &mut BytesMut) {
        v2::RequestFrame::new(id, deadline_ms, self).encode(out);
    }

    fn response(response: v2::Response) -> Option<v2::Response> {
        Some(response)
    }

    fn reflected(response: &v2::Response) -> Option<Lsn> {
        match response {
            v2::Response::V1(response) => Request::reflected(response),
            v2::Response::Commit(outcome) => Some(outcome.lsn()),
            v2::Response::Heads { reflects, .. }
            | v2::Response::List { reflects, .. }
            | v2::Response::Retention { reflects, .. } => Some(reflects.lsn),
            _ => None,
        }
    }
}

fn check_entry(data: &Bytes) -> Result<(), ClientError> {
    if data.len() > ENTRY_BYTES_MAX {
        let why = format!("the entry has {} bytes, but the limit is {ENTRY_BYTES_MAX}", data.len());
        return Err(ClientError::InvalidArgument(why));
    }
    Ok(())
}

fn check_range(prefix: &str, after: &str) -> Result<(), ClientError> {
    if prefix.len().max(after.len()) > SHARD_NAME_BYTES_MAX {
        let why = format!("`prefix` and `after` must not exceed {SHARD_NAME_BYTES_MAX} bytes");
        return Err(ClientError::InvalidArgument(why));
    }
    Ok(())
}

fn check_mode(mode: CommitMode) -> Result<(), ClientError> {
    mode.checked().map(drop).map_err(|error| ClientError::InvalidArgument(error.to_string()))
}
