//! Validates and encodes requests.

use bytes::{Bytes, BytesMut};
use headwater_protocol::limits::{ENTRY_BYTES_MAX, HEADS_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::{CommitMode, Error, Lsn};
use tokio::time::Instant;

use crate::ClientError;
use crate::nodes::Link;
use crate::timing::Successor;

/// A plain [`Request`], or one attempt of a write. Dispatch is static, so reads pay nothing for request ids.
pub(crate) trait Message {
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

    /// Asks the node that receives it to forward it to the RW.
    fn request_forwarding(&mut self) {}

    /// Whether it changes state, so that its outcome is unknown if the response is lost.
    fn is_write(&self) -> bool;

    /// The approximate size of its payload, for the limit on bytes in flight.
    fn bytes(&self) -> usize;

    /// Rejects a request that exceeds the protocol's limits.
    fn check(&self) -> Result<(), ClientError>;

    /// Appends its frame.
    fn encode(self, id: u64, deadline_ms: u32, out: &mut BytesMut);
}

impl Message for Request {
    fn is_write(&self) -> bool {
        match self {
            Request::CompareAndSet { .. }
            | Request::Begin { .. }
            | Request::Truncate { .. }
            | Request::Order(_) => true,
            Request::Commit { commit, .. } => !commit.operations.is_empty(),
            Request::WriteShard { .. } | Request::SetRetention { .. } | Request::RemoveRetention { .. } => {
                true
            }
            Request::WithId(parts) => parts.1.is_write(),
            _ => false,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Request::CompareAndSet { data, .. } | Request::Begin { data, .. } => data.len(),
            Request::WithMeta(request) => request.bytes(),
            Request::Commit { commit, .. } => commit.bytes(),
            Request::WriteShard { write, .. } => write.bytes(),
            Request::WithId(parts) => parts.1.bytes(),
            Request::Heads { shards, .. } => shards.iter().map(|shard| 2 + shard.as_str().len()).sum(),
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
            Request::WithMeta(request) => request.check(),
            Request::Commit { commit, mode } => {
                // The RW applies its own `entry_bytes_max`, which clients do not know.
                commit.check(ENTRY_BYTES_MAX).map_err(|error| match error {
                    Error::InvalidArgument(why) => ClientError::InvalidArgument(why),
                    error => error.into(),
                })?;
                mode.map_or(Ok(()), check_mode)
            }
            Request::WriteShard { write, mode } => {
                write.data().map_or(Ok(()), check_entry).and(mode.map_or(Ok(()), check_mode))
            }
            Request::Heads { shards, .. } if shards.len() > HEADS_MAX => Err(ClientError::InvalidArgument(
                format!("the read names {} shards, but the limit is {HEADS_MAX}", shards.len()),
            )),
            Request::List { prefix, after, .. } => check_range(prefix, after),
            Request::WatchPrefix { prefix } | Request::Feed { prefix, .. } | Request::View { prefix, .. } => {
                check_range(prefix, "")
            }
            Request::SetRetention { policy, mode } => {
                policy.check().map_err(ClientError::InvalidArgument).and(mode.map_or(Ok(()), check_mode))
            }
            Request::RemoveRetention { prefix, mode } => {
                check_range(prefix, "").and(mode.map_or(Ok(()), check_mode))
            }
            _ => Ok(()),
        }
    }

    fn encode(self, id: u64, deadline_ms: u32, out: &mut BytesMut) {
        RequestFrame::new(id, deadline_ms, self).encode(out);
    }
}

/// The LSN that a response reflects, if any.
pub(crate) fn reflected(response: &Response) -> Option<Lsn> {
    match response {
        Response::Head { reflects, .. }
        | Response::Scan { reflects, .. }
        | Response::Shards { reflects, .. }
        | Response::Heads { reflects, .. }
        | Response::List { reflects, .. }
        | Response::Retention { reflects, .. } => Some(reflects.lsn),
        Response::Committed { lsn, .. }
        | Response::Mismatch { lsn, .. }
        | Response::Truncated { lsn, .. }
        | Response::Watched { lsn, .. } => Some(*lsn),
        Response::Commit(outcome) => Some(outcome.lsn()),
        Response::WithMeta(response, _) | Response::Recorded { response, .. } => reflected(response),
        Response::WatchEnded
        | Response::Status(_)
        | Response::Obeyed(_)
        | Response::Error(_)
        | Response::Changed { .. }
        | Response::Feed { .. }
        | Response::Mark { .. } => None,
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
