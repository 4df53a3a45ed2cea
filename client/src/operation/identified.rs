//! A write whose attempts carry a request id.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;
use headwater_protocol::Lsn;
use headwater_protocol::forwarding::{Author, Hop};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::request_id::{RequestId, WriteAttempt};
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
    const TRACKS_LOG_END: bool = true;

    async fn prepare(
        &mut self,
        link: &Link,
        successor: Successor<'_>,
        expires: Instant,
    ) -> Result<(), ClientError> {
        self.check()?;
        let Call { id, is_retry, since } = self.call;
        let Some(id) = id else { return Ok(()) };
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

    fn encode(self, id: u64, deadline_ms: u32, out: &mut BytesMut) {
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
}
