//! Sets, lists and removes retention policies.

use bytes::BytesMut;
use headwater_protocol::response::Reflects;
use headwater_protocol::v2::{self, Request, Response};

use crate::operation::Operation;
use crate::operation::message::Message;
use crate::session::ReadResult;
use crate::{Client, ClientError, Consistency, Lsn, Outcome, RetentionPolicy};

/// The result of [`Client::retention`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Retention {
    /// The policies, sorted by prefix.
    pub policies: Vec<RetentionPolicy>,
    /// The log position that the result reflects.
    pub reflects: Reflects,
}

impl ReadResult for Retention {
    fn lsn_mut(&mut self) -> &mut Lsn {
        &mut self.reflects.lsn
    }
}

impl Client {
    /// Replaces the policy for its prefix, and returns whether that changed anything. The RW then **removes the
    /// entries** beyond its limits, in the background. Once this returns, the previous policy removes nothing more,
    /// unless a failover loses this write.
    ///
    /// It needs the role `admin`, access to the prefix and log format 3. It is safe to repeat.
    pub async fn set_retention(&self, policy: &RetentionPolicy) -> Result<bool, ClientError> {
        self.change_retention(policy, false).await.map(has_effect)
    }

    /// Like [`Client::set_retention`], to remove the policy for exactly this prefix. One with a shorter prefix then
    /// applies.
    pub async fn remove_retention(&self, prefix: &str) -> Result<bool, ClientError> {
        self.change_retention(&RetentionPolicy::new(prefix), true).await.map(has_effect)
    }

    /// Internal: sets or removes a policy, for a node that forwards the change.
    #[doc(hidden)]
    pub async fn change_retention(
        &self,
        policy: &RetentionPolicy,
        is_removal: bool,
    ) -> Result<Outcome, ClientError> {
        let request = if is_removal {
            Request::RemoveRetention { prefix: policy.prefix.clone(), mode: self.commit }
        } else {
            Request::SetRetention { policy: Box::new(policy.clone()), mode: self.commit }
        };
        self.write_once(change(request), self.expiry()).await
    }

    /// The policies whose prefixes overlap the user's.
    pub async fn retention(&self, consistency: Consistency) -> Result<Retention, ClientError> {
        let list = |consistency| Operation {
            request: RetentionRequest(Request::Retention { consistency }),
            parse: |response| match response {
                Response::Retention { policies, reflects } => Some(Retention { policies, reflects }),
                _ => None,
            },
        };
        self.read(consistency, list, self.expiry()).await
    }
}

fn has_effect(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Committed { effects, .. } if !effects.is_empty())
}

fn change(request: Request) -> Operation<Outcome, Request> {
    Operation {
        request,
        parse: |response| match response {
            Response::Commit(outcome @ Outcome::Committed { .. }) => Some(outcome),
            _ => None,
        },
    }
}

/// A request that is sent only to nodes with protocol version 3.
struct RetentionRequest(Request);

impl Message for RetentionRequest {
    type Response = Response;

    const VERSION: u16 = v2::META_VERSION;

    fn is_write(&self) -> bool {
        self.0.is_write()
    }

    fn bytes(&self) -> usize {
        self.0.bytes()
    }

    fn check(&self) -> Result<(), ClientError> {
        self.0.check()
    }

    fn encode(self, version: u16, id: u64, deadline_ms: u32, out: &mut BytesMut) {
        let request = if version >= v2::IDS_VERSION { Request::WithMeta(self.0.into()) } else { self.0 };
        request.encode(version, id, deadline_ms, out);
    }

    fn response(response: Response) -> Option<Response> {
        Some(response)
    }

    fn reflected(response: &Response) -> Option<Lsn> {
        Request::reflected(response)
    }
}
