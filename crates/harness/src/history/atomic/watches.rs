//! Checks the steps of a prefix watch that started before the first commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::{Lsn, ShardInfo, ShardName};

use super::model::Model;
use super::{Call, MODELLED, Rule, Violation, Watched, What};

/// How far the watch has come in a shard.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
struct Position {
    next: u64,
    deleted: bool,
}

type Positions = BTreeMap<ShardName, Position>;

/// Returns the first violation. Later steps would only repeat it.
pub(super) fn check(model: &Model, calls: &[Arc<Call>]) -> Option<Violation> {
    let mut positions = Positions::new();
    calls.iter().find_map(|call| {
        let What::Watch(step) = &call.what else { return None };
        advance(model, &mut positions, step, call.ended).err().map(|why| call.violates(Rule::Watch, why))
    })
}

fn advance(model: &Model, positions: &mut Positions, step: &Watched, now: Duration) -> Result<(), String> {
    let (shard, first, after) = match step {
        Watched::Entry(shard, entry) => {
            if model.written(shard, entry.seqno) != Some(&entry.data) {
                return Err("no commit wrote this entry".into());
            }
            (shard, entry.seqno.get(), Position { next: entry.seqno.get() + 1, deleted: false })
        }
        Watched::Gap(shard, seqnos) => {
            let holds = |state: &ShardInfo| state.lo.get() + u64::from(state.deleted) <= seqnos.end().get();
            let states = model.states(shard);
            let removal = states.get(states.partition_point(holds));
            if removal.is_none_or(|state| model.sent(state.lsn) > now) {
                return Err("the watch skipped an entry that was not removed".into());
            }
            (shard, seqnos.start().get(), Position { next: seqnos.end().get() + 1, deleted: false })
        }
        Watched::Deleted(shard, head) => {
            let states = model.states(shard);
            let last = states[..states.partition_point(|state| state.head <= *head)].last();
            if !last.is_some_and(|state| state.deleted && state.head == *head) {
                return Err("no commit left this tombstone".into());
            }
            (shard, head.get() + 1, Position { next: head.get() + 1, deleted: true })
        }
        Watched::Complete(lsn) => return check_complete(model, positions, *lsn),
        Watched::Resumed => return Ok(()),
        Watched::Failed(why) => return Err(format!("the watch failed: {why}")),
    };
    let before = positions.insert(shard.clone(), after).unwrap_or_default();
    if before.next != first || before == after {
        return Err(format!("the watch missed or repeated a step after {before:?}"));
    }
    Ok(())
}

fn check_complete(model: &Model, positions: &Positions, lsn: Lsn) -> Result<(), String> {
    let position = |state: &ShardInfo| Position { next: state.head.get() + 1, deleted: state.deleted };
    let expected: Positions =
        model.list(MODELLED, lsn).map(|state| (state.name.clone(), position(state))).collect();
    if *positions == expected {
        return Ok(());
    }
    Err(format!("the watch has reached {positions:?}, but the state at LSN {lsn} is {expected:?}"))
}
