//! A client that sends commits, and settles each unknown outcome before it sends the next.

use std::time::Duration;

use headwater_client::{Cas, Client, ClientError};
use headwater_protocol::commit::{Condition, Effect, Operation, Outcome};
use headwater_protocol::{Consistency, Error, ErrorKind};

use super::Context;
use super::plan::{Plan, Planner, Request};
use crate::history::atomic::{End, Failure, Seen, What};
use crate::load::{ask_again, rest};

pub(super) struct Writer {
    context: Context,
    client: Client,
    planner: Planner,
}

impl Writer {
    pub(super) fn new(context: Context, client: Client, number: usize) -> Writer {
        Writer { context, client, planner: Planner::new(number) }
    }

    pub(super) async fn run(mut self, pace: Duration) -> Option<()> {
        while !self.context.is_stopping() {
            self.read().await?;
            // Other writers may commit meanwhile, which causes conflicts.
            rest(pace.mul_f64(2.0 * self.context.rng.f64())).await;
            let plan = self.planner.next(&mut self.context.rng);
            let write = self.context.recorder.begin_write();
            let resent = self.client.resent_writes();
            let (end, was_unknown) = self.settle(&plan).await?;
            let was_unknown = was_unknown || self.client.resent_writes() > resent;
            self.context.recorder.end_write(write, What::Commit { commit: plan.commit, end, was_unknown });
        }
        Some(())
    }

    async fn read(&mut self) -> Option<()> {
        let (shards, began) = (self.planner.shards(), self.context.recorder.now());
        let heads = self.context.persist(|| self.client.heads(&shards, Consistency::Strong)).await?;
        self.planner.observe(heads.shards.iter().flatten().cloned(), heads.reflects.lsn);
        let seen = Seen::Heads(shards.into_iter().zip(heads.shards).collect());
        self.context.recorder.saw(began, Consistency::Strong, seen, heads.reflects);
        Some(())
    }

    /// Sends the commit until its outcome is definite. Also returns whether an attempt's outcome was unknown.
    async fn settle(&mut self, plan: &Plan) -> Option<(End, bool)> {
        let mut was_unknown = false;
        while !self.context.must_give_up() {
            let in_flight = self.context.writing.read().await;
            let result = send(&self.client, plan).await;
            drop(in_flight);
            let error = match result {
                // Only an earlier attempt can have changed the private shard, whose version is then its LSN.
                Ok(End::Conflict { failure: Failure::Conflict { condition: 0, .. }, .. }) if was_unknown => {
                    self.read().await?;
                    return Some((
                        End::Committed { lsn: self.planner.private_version(), effects: None },
                        true,
                    ));
                }
                Ok(end) => return Some((end, was_unknown)),
                Err(error) => error,
            };
            ask_again(&error).await;
            // A stale write counts as not written. If it did take effect, reads will contradict the model.
            was_unknown |= plan.may_write && error.kind() == ErrorKind::Indeterminate;
            if !was_unknown {
                let is_quota = error.is_memory_quota();
                return Some((if is_quota { End::OverQuota } else { End::NotWritten }, false));
            }
        }
        None
    }
}

/// One attempt. An error says nothing about the shards' state.
async fn send(client: &Client, Plan { commit, request, .. }: &Plan) -> Result<End, ClientError> {
    let appended = |seqno, lsn| End::Committed { lsn, effects: Some(vec![Effect::Appended(seqno)]) };
    let result = match (request, &commit.conditions[..], &commit.operations[..]) {
        (Request::CompareAndSet, [Condition::Head { expected, .. }], [Operation::Append { shard, data }]) => {
            client.compare_and_set(shard, *expected, data.clone()).await.map(|cas| match cas {
                Cas::Committed(seqno, lsn) => appended(seqno, lsn),
                Cas::Mismatch { head, lsn } => {
                    End::Conflict { failure: Failure::Conflict { condition: 0, head, deleted: false }, lsn }
                }
            })
        }
        (Request::Begin, [], [Operation::Begin { shard, seqno, data }]) => {
            client.begin(shard, *seqno, data.clone()).await.map(|lsn| appended(*seqno, lsn))
        }
        _ => client.commit(commit).await.map(|outcome| match outcome {
            Outcome::Committed { lsn, effects } => End::Committed { lsn, effects: Some(effects) },
            Outcome::Conflict { condition, head, deleted, lsn } => {
                End::Conflict { failure: Failure::Conflict { condition, head, deleted }, lsn }
            }
            other => unreachable!("the workload lacks the outcome {other:?}"),
        }),
    };
    match result {
        Err(ClientError::ShardDeleted { .. }) => Ok(End::Rejected),
        Err(ClientError::Refused(
            Error::InvalidArgument(_)
            | Error::OperationFailed { .. }
            | Error::IdReused(_)
            | Error::NotEmpty { .. }
            | Error::CutAboveHead { .. }
            | Error::UnknownShard,
        )) => Ok(End::Rejected),
        result => result,
    }
}
