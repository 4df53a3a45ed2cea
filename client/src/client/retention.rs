//! Sets, lists and removes retention policies.

use headwater_protocol::request::Request;
use headwater_protocol::response::{Reflects, Response};

use crate::operation::Operation;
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
    /// It needs the role `admin` and access to the prefix. It is safe to repeat.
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
            request: Request::WithMeta(Box::new(Request::Retention { consistency })),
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

fn change(request: Request) -> Operation<Outcome> {
    Operation {
        request,
        parse: |response| match response {
            Response::Commit(outcome @ Outcome::Committed { .. }) => Some(outcome),
            _ => None,
        },
    }
}
