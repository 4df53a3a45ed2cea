//! A write whose attempts carry a request id, if the RW supports them.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;
use headwater_protocol::Lsn;
use headwater_protocol::forwarding::{Author, Hop};
use headwater_protocol::request_id::{RequestId, WriteAttempt};
use headwater_protocol::v2::{self, Request, RequestFrame, Response};
use tokio::time::Instant;

use super::message::Message;
use crate::ClientError;
use crate::nodes::Link;
use crate::timing::Successor;

const WITHOUT_ID: u64 = u64::MAX;

/// What the attempts of one call share.
pub(crate) struct Call {
    id: Option<RequestId>,
    is_retry: bool,
    /// [`WriteAttempt::since`] of the latest attempt, or [`WITHOUT_ID`].
    since: AtomicU64,
}

impl Call {
    pub(crate) fn new(id: Option<RequestId>) -> Call {
        Call { id, is_retry: false, since: AtomicU64::new(WITHOUT_ID) }
    }

    /// Notes that the latest attempt has an unknown outcome. Returns whether it is safe to send another.
    pub(crate) fn retry(&mut self) -> bool {
        self.is_retry = true;
        *self.since.get_mut() != WITHOUT_ID
    }
}

/// One attempt of a call.
pub(crate) struct Identified<'a> {
    call: &'a Call,
    request: Request,
    attempt: Option<WriteAttempt>,
    hop: Option<Hop>,
}

impl Identified<'_> {
    /// `author` is the user for whom a node sends it.
    pub(crate) fn new<'a>(call: &'a Call, request: Request, author: Option<&Author>) -> Identified<'a> {
        Identified { call, request, attempt: None, hop: author.cloned().map(Hop::ToRw) }
    }
}

impl Message for Identified<'_> {
    type Response = Response;

    // `prepare` checks the version that this request needs.
    const VERSION: u16 = 1;
    const TRACKS_LOG_END: bool = true;

    async fn prepare(
        &mut self,
        link: &Link,
        successor: Successor<'_>,
        expires: Instant,
    ) -> Result<(), ClientError> {
        self.check()?;
        // An earlier release gets the plain request: its RO names the RW, and its RW trusts the forwarding node.
        self.hop.take_if(|_| !link.forwards_writes());
        let Call { id, is_retry, since } = self.call;
        let is_optional = !is_retry && matches!(id, None | Some(RequestId::Generated(_)));
        let needed = match self.request {
            _ if !is_optional => v2::IDS_VERSION,
            Request::V1(_) => 1,
            Request::Commit { .. } => v2::VERSION,
            Request::SetRetention { ref policy, .. } if policy.tombstone_age_ms.is_some() => v2::IDS_VERSION,
            Request::SetRetention { .. } | Request::RemoveRetention { .. } => v2::META_VERSION,
            _ => v2::IDS_VERSION,
        };
        if link.version() < needed {
            return Err(ClientError::old_protocol(link.address(), link.version()));
        }
        let Some(id) = id.as_ref().filter(|_| !is_optional || link.logs_receipts()) else {
            since.store(WITHOUT_ID, Relaxed);
            return Ok(());
        };
        // I3: `since` precedes every attempt that may have been executed. Only a rollback can lower it.
        let end = link.log_end(self.hop == Some(Hop::ToAnyNode), successor, expires).await?.get();
        let lowest = if *is_retry { end.min(since.load(Relaxed)) } else { end };
        since.store(lowest, Relaxed);
        let attempt = self.attempt.insert(WriteAttempt::first(id.clone()));
        (attempt.since, attempt.is_retry) = (Some(Lsn::new(lowest)), *is_retry);
        Ok(())
    }

    fn request_forwarding(&mut self) {
        self.hop = Some(Hop::ToAnyNode);
    }

    fn has_fallback(&self) -> bool {
        matches!(self.request, Request::WriteShard { .. })
    }

    fn is_write(&self) -> bool {
        self.request.is_write()
    }

    fn bytes(&self) -> usize {
        self.request.bytes()
    }

    fn check(&self) -> Result<(), ClientError> {
        self.call.id.iter().try_for_each(RequestId::check).map_err(ClientError::InvalidArgument)?;
        self.request.check()
    }

    fn encode(self, _version: u16, id: u64, deadline_ms: u32, out: &mut BytesMut) {
        let frame = RequestFrame::new(id, deadline_ms, self.request);
        match (self.hop, self.attempt) {
            (None, Some(attempt)) => frame.encode_with_id(&attempt, out),
            (None, None) => frame.encode(out),
            (Some(hop), attempt) => {
                let request = match attempt {
                    Some(attempt) => Request::WithId(Box::new((attempt, frame.request))),
                    None => frame.request,
                };
                RequestFrame::new(id, deadline_ms, Request::Forwarded(Box::new((hop, request)))).encode(out);
            }
        }
    }

    fn response(response: Response) -> Option<Response> {
        Some(response)
    }

    fn reflected(response: &Response) -> Option<Lsn> {
        Request::reflected(if let Response::Recorded { response, .. } = response {
            response
        } else {
            response
        })
    }
}
