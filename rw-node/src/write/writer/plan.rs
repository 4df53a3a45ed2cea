//! Turns a commit's operations into the steps of its record. Pure: the caller supplies the shards' states.

use std::collections::HashMap;

use bytes::Bytes;
use headwater_protocol::commit::{Effect, Operation};
use headwater_protocol::{Error, Lsn, Seqno, ShardName};
use headwater_shard_log::{Step, StepKind};

use super::Tentative;

/// What a commit will do.
#[derive(Debug)]
pub(super) struct Plan {
    /// The operations that change something.
    pub(super) steps: Vec<Step>,
    /// One per operation.
    pub(super) effects: Vec<Effect>,
    /// The changed shards after the commit. Their LSNs are not set yet.
    pub(super) shards: HashMap<ShardName, Tentative>,
}

/// Plans the operations in order. `state` returns a shard's state before the commit.
pub(super) fn plan(
    operations: Vec<Operation>,
    mut state: impl FnMut(&ShardName) -> Option<Tentative>,
) -> Result<Plan, Error> {
    let count = operations.len();
    let mut plan = Plan {
        steps: Vec::with_capacity(count),
        effects: Vec::with_capacity(count),
        shards: HashMap::with_capacity(count),
    };
    for (index, operation) in (0..).zip(operations) {
        let shard = operation.shard().clone();
        let before = plan.shards.get(&shard).copied().or_else(|| state(&shard));
        let step = step(operation, before).map_err(|error| match error {
            error if count == 1 => error,
            Error::ShardDeleted { shard, head, .. } => {
                Error::ShardDeleted { shard, head, operation: Some(index) }
            }
            Error::InvalidArgument(why) => Error::operation_failed(index, &shard, &why),
            error => Error::operation_failed(index, &shard, &error.to_string()),
        })?;
        let Some(step) = step else {
            plan.effects.push(Effect::Removed(0));
            continue;
        };
        plan.effects.push(effect(&step));
        plan.shards.insert(shard, after(before, &step));
        plan.steps.push(step);
    }
    Ok(plan)
}

/// The step of one operation; none if it changes nothing.
pub(super) fn step(operation: Operation, before: Option<Tentative>) -> Result<Option<Step>, Error> {
    let append =
        |shard: ShardName, seqno: Seqno, data: Bytes| Step::adding(StepKind::Append, shard, seqno, data);
    let invalid = |why: String| Err(Error::InvalidArgument(why));
    Ok(Some(match (operation, before) {
        (Operation::Delete { .. }, Some(Tentative { deleted: true, .. })) => return Ok(None),
        (Operation::Recreate { shard, seqno, data }, Some(Tentative { deleted: true, head, .. })) => {
            if seqno <= head {
                return invalid(format!(
                    "a recreated shard must start above its deleted head {head}, not at {seqno}"
                ));
            }
            Step::adding(StepKind::Recreate, shard, seqno, data)
        }
        (operation, Some(Tentative { deleted: true, head, .. })) => {
            return Err(Error::shard_deleted(operation.shard(), head));
        }
        (Operation::Append { shard, data }, None) => append(shard, Seqno::ZERO, data),
        (Operation::Append { shard, data }, Some(Tentative { head, .. })) => match head.next() {
            Some(next) => append(shard, next, data),
            None => return invalid(format!("the shard is at the largest seqno, {head}")),
        },
        (Operation::Begin { shard, seqno, data }, None) => append(shard, seqno, data),
        (Operation::Begin { .. } | Operation::Recreate { .. }, Some(Tentative { head, .. })) => {
            return Err(Error::NotEmpty { head });
        }
        (Operation::Truncate { .. } | Operation::Delete { .. } | Operation::Recreate { .. }, None) => {
            return Err(Error::UnknownShard);
        }
        (Operation::Truncate { cut, .. }, Some(Tentative { head, .. })) if cut > head => {
            return Err(Error::CutAboveHead { head });
        }
        (Operation::Truncate { cut, .. }, Some(Tentative { lo, .. })) if cut <= lo => return Ok(None),
        (Operation::Truncate { shard, cut }, Some(Tentative { lo, .. })) => {
            let last = Seqno::new(cut.get() - 1).expect("the cut is above another seqno");
            Step::removing(StepKind::Truncate, shard, lo, last)
        }
        (Operation::Delete { shard }, Some(Tentative { lo, head, .. })) => {
            Step::removing(StepKind::Delete, shard, lo, head)
        }
        _ => return invalid("this node does not support the operation".into()),
    }))
}

pub(super) fn effect(step: &Step) -> Effect {
    match step.kind.adds() {
        true => Effect::Appended(step.first),
        false => Effect::Removed(step.last.get() - step.first.get() + 1),
    }
}

/// A shard's state after a step that fits it.
pub(super) fn after(before: Option<Tentative>, step: &Step) -> Tentative {
    let only_last = Tentative { lo: step.last, head: step.last, lsn: Lsn::ZERO, deleted: false };
    match (step.kind, before) {
        (StepKind::Append, Some(before)) => Tentative { head: step.last, ..before },
        (StepKind::Truncate, Some(before)) => {
            Tentative { lo: step.last.next().unwrap_or(before.head), ..before }
        }
        (StepKind::Delete, _) => Tentative { deleted: true, ..only_last },
        _ => only_last,
    }
}
