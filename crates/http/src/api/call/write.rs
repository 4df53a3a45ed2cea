//! Executes a request's write on this node, or forwards it to the RW.

use headwater_client::{ClientError, Effect, Outcome};
use headwater_forward::Forwarder;
use headwater_node::{Admitted, Operation, Origin, Reply, Sliced, Write, WriteTarget};
use headwater_protocol::Error;
use headwater_protocol::request_id::{RequestId, WriteAttempt};

use super::Call;

impl Call {
    /// Like [`Call::write_with_id`], with the request's `Idempotency-Key`.
    pub(in crate::api) async fn write(&self, write: &Write) -> Result<(Outcome, bool), ClientError> {
        self.write_with_id(write, self.key.clone()).await
    }

    /// Waits until the role knows the RW, and executes `write` there. The result is that of [`Forwarder::send`].
    pub(in crate::api) async fn write_with_id(
        &self,
        write: &Write,
        id: Option<RequestId>,
    ) -> Result<(Outcome, bool), ClientError> {
        let (deadline, mut unknown) = (self.origin().deadline, None);
        let is_producer = matches!(id, Some(RequestId::Producer { .. }));
        let attempts = async {
            loop {
                let identified =
                    id.clone().map(WriteAttempt::first).into_iter().fold(write.clone(), Write::with_id);
                let admitted = self.admit(Operation::Write(identified, self.mode)).await?;
                if let target @ WriteTarget { upstream: Some(_), .. } =
                    self.api.forwarder.target(deadline).await?
                {
                    return Box::pin(self.api.forwarder.send(&admitted, target, None, deadline)).await;
                }
                match self.write_here(admitted).await {
                    // The RW is stepping down, and has written nothing.
                    Err(Error::NotWritable { .. } | Error::Stopping) => {}
                    // A producer's append is retried here as a client would retry it.
                    Err(error @ (Error::Unknown(_) | Error::IdExpired)) if is_producer => {
                        unknown = Some(error)
                    }
                    Err(error @ (Error::Overloaded(_) | Error::ReplicaBehind { .. })) if is_producer => {
                        Forwarder::pause(deadline).await.or(Err(error))?;
                        continue;
                    }
                    result => return Ok(result?),
                }
                Forwarder::pause(deadline).await?;
            }
        };
        // P3: once an attempt may have committed, a later error must not claim that nothing was written.
        attempts.await.map_err(|error| unknown.map_or(error, ClientError::from))
    }

    async fn write_here(&self, admitted: Admitted) -> Result<(Outcome, bool), Error> {
        let (api, account, peer) = (self.api.clone(), self.caller.account.clone(), self.caller.peer.clone());
        let Origin { arrival, deadline, .. } = self.origin();
        // A disconnect cancels the request, which must not happen between an append and the start of its flush. The
        // task keeps the connection's permit, so their number is bounded.
        let task = tokio::spawn(Sliced::new(async move {
            let _permit = peer;
            api.current.serve(admitted, Origin::new(arrival, deadline, &account)).await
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
