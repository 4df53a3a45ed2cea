//! Executes a request's write on this node, or forwards it to the RW.

use headwater_client::{Client, ClientError, Effect, Outcome};
use headwater_forward::Forwarder;
use headwater_node::{Operation, Origin, Reply, Sliced, Write, WriteTarget, reserved};
use headwater_protocol::Error;
use headwater_protocol::request_id::{Attempt, RequestId};

use super::Call;

/// Converts the outcome of a write on this node, and whether it is that of an earlier request.
type Local<T> = fn(Outcome, bool) -> T;

impl Call {
    /// Like [`Call::write_with_id`], with the request's `Idempotency-Key`.
    pub(in crate::api) async fn write<T, F>(
        &self,
        write: &Write,
        local: Local<T>,
        forward: impl Fn(Client) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        if let Some(key) = &self.key {
            match self.write_with_id(write, Some(key.id()), local, &forward).await {
                // Earlier releases execute a write with this header, so it must not fail before the upgrade.
                Err(error) if error.is_upgrade_needed() => key.set_unsupported(),
                result => return result,
            }
        }
        self.write_with_id(write, None, local, &forward).await
    }

    /// Waits until the role knows the RW. If that is this node, it executes `write`. Otherwise it calls `forward`.
    ///
    /// P4: that client has full access, so `forward` must send nothing but `write`, which is authorized first.
    pub(in crate::api) async fn write_with_id<T, F>(
        &self,
        write: &Write,
        id: Option<RequestId>,
        local: Local<T>,
        forward: impl Fn(Client) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let (deadline, mut unknown) = (self.origin().deadline, None);
        let is_producer = matches!(id, Some(RequestId::Producer { .. }));
        let attempts = async {
            loop {
                let identified =
                    id.clone().map(Attempt::first).into_iter().fold(write.clone(), Write::with_id);
                let operation = self.authorize(Operation::Write(identified, self.mode))?;
                if let target @ WriteTarget { upstream: Some(_), .. } =
                    self.api.forwarder.target(deadline).await?
                {
                    let send = |client: Client| {
                        let client = client.with_id(id.clone().map(|id| self.for_caller(id)));
                        forward(client.with_commit(self.mode).with_deadline(self.time_left()))
                    };
                    return Box::pin(self.api.forwarder.send(target, write.bytes(), send)).await;
                }
                match self.write_here(operation).await {
                    // The RW is stepping down, and has written nothing.
                    Err(Error::NotWritable { .. } | Error::Stopping) => {}
                    // A producer's append is retried here as a client would retry it.
                    Err(error @ Error::Unknown(_)) if is_producer => unknown = Some(error),
                    Err(error @ (Error::Overloaded(_) | Error::ReplicaBehind { .. }))
                        if is_producer && !error.is_memory_quota() =>
                    {
                        Forwarder::pause(deadline).await.or(Err(error))?;
                        continue;
                    }
                    result => return Ok(result.map(|(outcome, repeated)| local(outcome, repeated))?),
                }
                Forwarder::pause(deadline).await?;
            }
        };
        // P3: once an attempt may have committed, a later error must not claim that nothing was written.
        attempts.await.map_err(|error| unknown.map_or(error, ClientError::Refused))
    }

    /// I4: a forwarded id belongs to the caller, not to this node.
    fn for_caller(&self, id: RequestId) -> RequestId {
        let RequestId::Chosen { text, .. } = id else { return id };
        let user = self.caller.login.as_ref().map(|login| login.user.name.clone());
        RequestId::Chosen { text, user: Some(user.unwrap_or_default()) }
    }

    async fn write_here(&self, operation: Operation) -> Result<(Outcome, bool), Error> {
        if let Operation::Write(write, _) = &operation
            && reserved::is_affected(write)
        {
            reserved::check(write, self.api.memory.plan()).await?;
        }
        let (api, account, peer) = (self.api.clone(), self.caller.account.clone(), self.caller.peer.clone());
        let Origin { arrival, deadline, .. } = self.origin();
        // A disconnect cancels the request, which must not happen between an append and the start of its flush. The
        // task keeps the connection's permit, so their number is bounded.
        let task = tokio::spawn(Sliced::new(async move {
            let _permit = peer;
            api.current.call(operation, Origin::new(arrival, deadline, &account)).await
        }));
        let no_result = || Error::Unknown("the write ended without a result".into());
        let (reply, repeated) = match task.await.map_err(|_| no_result())? {
            Reply::Recorded { repeated, reply } => (*reply, repeated),
            plain => (plain, false),
        };
        let (effect, lsn) = match reply {
            Reply::Committed { seqno, lsn } => (Effect::Appended(seqno), lsn),
            Reply::Truncated { removed, lsn } => (Effect::Removed(removed), lsn),
            Reply::Commit(outcome) => return Ok((outcome, repeated)),
            Reply::Error(error) => return Err(error),
            _ => return Err(no_result()),
        };
        Ok((Outcome::Committed { lsn, effects: vec![effect] }, repeated))
    }
}
