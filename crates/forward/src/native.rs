//! Forwards the writes of a native client that cannot reach the RW.
//!
//! Invariant: each attempt is sent once, and reaches the RW as if the client had sent it there. The client does all
//! retrying, so its attempts can take different routes and still take effect once (I1 to I4).

use std::sync::Arc;
use std::time::Instant;

use headwater_client::ClientError;
use headwater_node::{Admitted, Forward, Handled, Operation, Origin, Reply, Write, WriteTarget, id_mask};
use headwater_protocol::request::Request;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::response::Response;
use headwater_protocol::{CommitMode, Error, ErrorKind};

use crate::Forwarder;

impl Forward for Forwarder {
    fn start(self: Arc<Self>, admitted: Admitted, origin: Origin<'_>) -> Handled {
        let Some((target, role)) = self.role.write_target().zip(self.role.role_stop()) else {
            return Error::NotWritable { rw: String::new() }.into();
        };
        let bytes = if let Operation::Write(write, _) = admitted.operation() { write.bytes() } else { 0 };
        // C4: the write and its frame.
        let mut charge = origin.account.charge();
        if let Err(error) = charge.raise_to(2 * bytes as u64) {
            return error.into();
        }
        let deadline = origin.deadline;
        Handled::Later(Box::pin(async move {
            let _charge = charge;
            tokio::select! {
                biased;
                result = self.relay(&admitted, bytes, target, deadline) => result.unwrap_or_else(Reply::Error),
                // A role ends only after its sessions. A write that waits for a silent RW must not delay a promotion.
                () = role.stopped() => match admitted.operation() {
                    Operation::Write(..) => {
                        Error::Unknown("the node that forwarded the write is stopping or changing its role".into()).into()
                    }
                    _ => Error::Stopping.into(),
                },
            }
        }))
    }
}

impl Forwarder {
    async fn relay(
        &self,
        admitted: &Admitted,
        bytes: usize,
        target: WriteTarget,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let request = match admitted.operation() {
            Operation::Write(write, mode) => self.request(write.clone(), *mode)?,
            _ => Request::LogEnd,
        };
        let rw = target.upstream.as_ref().map(|(address, _)| address.clone()).unwrap_or_default();
        let mut sent = self.begin(target, bytes);
        let left = deadline.saturating_duration_since(Instant::now());
        let result = sent.link.client.for_author(admitted.author()).with_deadline(left).relay(request).await;
        sent.end(&result);
        match result {
            Ok(response) => reply(response),
            Err(ClientError::Refused(refusal) | ClientError::ShardDeleted { refusal, .. }) => Err(refusal),
            Err(error) if error.kind() == ErrorKind::Indeterminate => Err(Error::Unknown(error.to_string())),
            Err(ClientError::InvalidArgument(why)) => Err(Error::InvalidArgument(why)),
            Err(_) => Err(Error::NotWritable { rw }),
        }
    }

    fn request(&self, write: Write, mode: Option<CommitMode>) -> Result<Request, Error> {
        Ok(match write {
            Write::CompareAndSet { shard, expected, data } => {
                Request::CompareAndSet { shard, expected, data, commit: mode }
            }
            Write::Begin { shard, seqno, data } => Request::Begin { shard, seqno, data, commit: mode },
            Write::Truncate { shard, cut } => Request::Truncate { shard, cut, commit: mode },
            Write::Shard(write) => Request::WriteShard { write, mode },
            Write::Commit(commit) => Request::Commit { commit, mode },
            Write::Retention(change) if change.is_removal => {
                Request::RemoveRetention { prefix: change.policy.prefix, mode }
            }
            Write::Retention(change) => Request::SetRetention { policy: Box::new(change.policy), mode },
            Write::Identified(identified) => {
                let mut attempt = identified.attempt;
                // I4: the id is already bound to its user. This cancels the RW's binding of it to this node.
                if let RequestId::Generated(number) = &mut attempt.id {
                    *number ^= id_mask(self.own_user);
                }
                Request::WithId(Box::new((attempt, self.request(identified.write, mode)?)))
            }
        })
    }
}

fn reply(response: Response) -> Result<Reply, Error> {
    Ok(match response {
        Response::Committed { seqno, lsn } => Reply::Committed { seqno, lsn },
        Response::Mismatch { head, lsn } => Reply::Mismatch { head, lsn },
        Response::Truncated { removed, lsn } => Reply::Truncated { removed, lsn },
        Response::Error(error) => Reply::Error(error),
        Response::Commit(outcome) => Reply::Commit(outcome),
        Response::Recorded { repeated, response } => reply(*response)?.recorded(repeated),
        _ => return Err(Error::Unknown("the RW's response does not fit the forwarded write".into())),
    })
}
