//! Shard writes for an RW before protocol version 4, as conditional writes that are retried after a conflict.

mod producer;

use std::slice;

use futures_util::future::BoxFuture;
use headwater_protocol::receipt::producer::ProducerAppend;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::shard_write::{Action, Precondition, ShardWrite};
use headwater_protocol::{Error, v2};
use tokio::time::Instant;

use crate::operation::{commit as operation, shard_info};
use crate::{Client, ClientError, Commit, Consistency, Effect, Lsn, Outcome, Seqno};

impl Client {
    /// A protocol version that the RW is known to support.
    pub(super) fn rw_version(&self) -> u16 {
        self.nodes.route().and_then(|route| route.node.version()).unwrap_or(1)
    }

    /// Like [`Client::write_shard`]. Boxed, so that other writes do not carry its space.
    pub(super) fn write_to_old_rw<'a>(
        &'a self,
        write: &'a ShardWrite,
        expires: Instant,
    ) -> BoxFuture<'a, Result<(Outcome, bool), ClientError>> {
        Box::pin(async move {
            let shard = &write.shard;
            let outcome = match (&write.action, &write.precondition, self.request_id.as_deref()) {
                (Action::Append(data), None, Some(RequestId::Producer { shard: producer, sequence })) => {
                    let append = ProducerAppend::new(producer, *sequence, shard, data)
                        .map_err(ClientError::InvalidArgument)?;
                    let done =
                        producer::Append { client: self, append, data: data.clone(), expires }.run().await?;
                    return Ok((appended((done.seqno, done.lsn)), done.repeated));
                }
                (Action::Recreate(data), None, _) => {
                    let bounds = |consistency| shard_info::heads(slice::from_ref(shard), false, consistency);
                    let seqno =
                        operation::after_tombstone(&self.read(Consistency::Strong, bounds, expires).await?)?;
                    appended(
                        self.write_once(
                            operation::recreate(shard, seqno, data.clone(), self.commit),
                            expires,
                        )
                        .await?,
                    )
                }
                (Action::Append(data), None, _) if self.rw_version() < v2::VERSION => {
                    let client = self.with_deadline(expires.saturating_duration_since(Instant::now()));
                    appended(client.append_traced(shard, data.clone(), |_| {}).await?)
                }
                _ => self.commit_conditionally(write, expires).await?,
            };
            Ok((outcome, false))
        })
    }

    /// Each attempt commits only in a state for which the precondition holds, and follows one that wrote nothing.
    async fn commit_conditionally(
        &self,
        write: &ShardWrite,
        expires: Instant,
    ) -> Result<Outcome, ClientError> {
        let (shard, precondition) = (&write.shard, write.precondition.as_deref());
        let change = match &write.action {
            Action::Append(data) | Action::Put(data) => Commit::new().append(shard, data.clone()),
            Action::Truncate(cut) => Commit::new().truncate(shard, *cut),
            Action::Delete => Commit::new().delete(shard),
            _ => {
                return Err(ClientError::InvalidArgument(
                    "the RW is too old for this write; upgrade it".into(),
                ));
            }
        };
        let send = |commit: Commit| self.write_once(operation::commit(&commit, self.commit), expires);
        let (mut expected, mut rejected) = (precondition.map(example), None);
        loop {
            let attempt =
                expected.into_iter().fold(change.clone(), |commit, head| commit.if_head(shard, head));
            let deleted_head = match send(attempt).await {
                Ok(conflict @ Outcome::Conflict { head, deleted, .. }) => match head.filter(|_| !deleted) {
                    live if precondition.is_some_and(|precondition| !precondition.holds(live)) => {
                        return Ok(conflict);
                    }
                    _ if deleted => head.unwrap_or_default(),
                    live => {
                        expected = Some(live);
                        continue;
                    }
                },
                Ok(outcome) => return Ok(outcome),
                Err(error) => error.deleted_head().ok_or(error)?,
            };
            let (Action::Put(data), Some(seqno)) = (&write.action, deleted_head.next()) else {
                return Err(Error::shard_deleted(shard, deleted_head).into());
            };
            match send(Commit::new().recreate(shard, seqno, data.clone())).await {
                // Another writer may have been first. If so, the next tombstone has another head.
                Err(ClientError::Refused(Error::NotEmpty { .. } | Error::InvalidArgument(_)))
                    if rejected != Some(seqno) =>
                {
                    rejected = Some(seqno)
                }
                outcome => return outcome,
            }
        }
    }
}

/// A head for which `precondition` holds.
fn example(precondition: &Precondition) -> Option<Seqno> {
    match precondition {
        Precondition::Exists => Some(Seqno::ZERO),
        Precondition::HeadIn(heads) => heads.first().copied(),
        _ => None,
    }
}

fn appended((seqno, lsn): (Seqno, Lsn)) -> Outcome {
    Outcome::Committed { lsn, effects: vec![Effect::Appended(seqno)] }
}
