//! Which requests a session executes on its current thread.

use std::time::{Duration, Instant};

use headwater_protocol::Error;
use headwater_protocol::frame::Frame;
use headwater_security::{Principal, Role};

use super::REQUEST_BYTES_MIN;
use crate::native::codec::{self, Message};
use crate::request::operation::Kind;

/// How long a connection may keep a reserved permit. A control command in flight still gets its response.
const RESERVED_MAX: Duration = Duration::from_secs(5);
/// How long an idle connection may keep a reserved permit. The client library stays connected after a status request.
const RESERVED_IDLE_MAX: Duration = Duration::from_secs(1);

/// A session pauses at the first request that its lane does not admit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// On the listener thread: status requests and control commands.
    Control,
    /// Like `Control`, but time-limited and only for an admin: the node has no permit or memory for another client.
    Reserved { since: Instant },
    /// On a session thread: every request.
    Data,
}

impl Lane {
    #[inline]
    pub(super) fn admits(self, frame: &Frame, principal: &Principal) -> bool {
        match self {
            Lane::Data => true,
            Lane::Control => is_control(frame),
            Lane::Reserved { .. } => principal.role == Role::Admin && is_control(frame),
        }
    }

    /// When the node closes a connection whose latest request arrived at `arrival`.
    #[inline]
    pub(super) fn expiry(self, arrival: Instant) -> Option<Instant> {
        let Lane::Reserved { since } = self else { return None };
        Some((since + RESERVED_MAX).min(arrival + RESERVED_IDLE_MAX))
    }

    /// The error for requests that arrive while the node closes the connection.
    #[cold]
    pub(super) fn closing_error(self) -> Error {
        match self {
            Lane::Reserved { .. } => Error::Overloaded("the node has too many connections".into()),
            Lane::Control | Lane::Data => Error::Stopping,
        }
    }
}

#[cold]
fn is_control(Frame { kind, id, body }: &Frame) -> bool {
    // No control request is larger, and decoding a large frame would delay the listener thread (C2).
    body.len() <= REQUEST_BYTES_MIN
        && matches!(
            codec::decode(Frame { kind: *kind, id: *id, body: body.clone() }),
            Ok((Message::Operation(operation), _)) if operation.kind() == Kind::Control
        )
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use headwater_protocol::request::{Request, RequestFrame};
    use headwater_protocol::{Consistency, ShardName, frame};

    use super::*;

    #[test]
    fn only_an_admins_control_requests_may_use_a_reserved_permit() {
        let head = Request::Head { shard: ShardName::new("s").unwrap(), consistency: Consistency::Eventual };
        let lanes = [Lane::Data, Lane::Control, Lane::Reserved { since: Instant::now() }];
        for (role, request, admitted) in [
            (Role::Admin, Request::Status, [true, true, true]),
            (Role::Admin, Request::Order("{}".into()), [true, true, true]),
            (Role::Reader, Request::Status, [true, true, false]),
            (Role::Admin, head, [true, false, false]),
        ] {
            let (mut bytes, mut principal) = (BytesMut::new(), Principal::unrestricted());
            principal.role = role;
            RequestFrame { id: 1, deadline_ms: 0, request }.encode(&mut bytes);
            let frame = frame::split(&mut bytes, REQUEST_BYTES_MIN).unwrap().unwrap();
            assert_eq!(lanes.map(|lane| lane.admits(&frame, &principal)), admitted);
        }
    }
}
