//! The specification of atomic commits: every state that a sequence of commits passes through.
//!
//! It shares no code with the nodes' shard log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::commit::{Commit, Condition, Effect, Operation};
use headwater_protocol::{Entry, Lsn, Seqno, ShardInfo, ShardName};

/// Why a commit does not take effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// This condition is the first that does not hold.
    Conflict { condition: u32, head: Option<Seqno>, deleted: bool },
    /// The operation with this index does not fit its shard.
    Invalid(usize),
}

/// What a commit does to a state.
#[derive(Default)]
pub(super) struct Transition {
    pub(super) effects: Vec<Effect>,
    changed: BTreeMap<ShardName, ShardInfo>,
    added: Vec<(ShardName, Seqno, u16, Bytes)>,
    removed: Vec<(ShardName, Removal)>,
}

/// A truncate or a deletion that removed the entries up to `last`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Removal {
    pub(super) lsn: Lsn,
    pub(super) step: u16,
    pub(super) last: Seqno,
    pub(super) is_delete: bool,
}

#[derive(Default)]
pub(super) struct Model {
    shards: BTreeMap<ShardName, Shard>,
    /// Each commit's LSN and when it was first sent, ascending by LSN.
    pub(super) commits: Vec<(Lsn, Duration)>,
    /// Whether the nodes evict entries, so that sizes may still include truncated ones.
    pub(super) evicts: bool,
}

#[derive(Default)]
struct Shard {
    /// Ascending by LSN.
    states: Vec<ShardInfo>,
    /// Every entry ever written. A name's seqnos never repeat, even after a deletion.
    entries: BTreeMap<Seqno, Bytes>,
    /// Each of those entries' LSN and step.
    origins: BTreeMap<Seqno, (Lsn, u16)>,
    removals: Vec<Removal>,
}

impl Model {
    /// A shard's state at `lsn`; none if it was not yet written.
    pub(super) fn state(&self, shard: &ShardName, lsn: Lsn) -> Option<&ShardInfo> {
        let states = self.states(shard);
        states[..states.partition_point(|state| state.lsn <= lsn)].last()
    }

    /// All states of a shard, in order.
    pub(super) fn states(&self, shard: &ShardName) -> &[ShardInfo] {
        self.shards.get(shard).map_or(&[], |shard| &shard.states)
    }

    /// The states at `lsn` of the shards with `prefix`, in name order, including tombstones.
    pub(super) fn list(&self, prefix: &str, lsn: Lsn) -> impl Iterator<Item = &ShardInfo> {
        let names = self.shards.keys().filter(move |name| name.as_str().starts_with(prefix));
        names.filter_map(move |name| self.state(name, lsn))
    }

    /// The entries that a shard holds at `lsn`, from `from` on.
    pub(super) fn entries(
        &self,
        shard: &ShardName,
        from: Seqno,
        lsn: Lsn,
    ) -> impl DoubleEndedIterator<Item = Entry> {
        let state = self.state(shard, lsn).filter(|state| !state.deleted && from <= state.head);
        let range = state.map(|state| self.shards[shard].entries.range(from.max(state.lo)..=state.head));
        range.into_iter().flatten().map(|(seqno, data)| Entry { seqno: *seqno, data: data.clone() })
    }

    /// Whether a node may report `data_bytes` for `state`. Truncated entries count until the node has read their file. That
    /// holds even if only the head is left, because the head of an idle shard is evicted too (H11).
    pub(super) fn allows_size(&self, state: &ShardInfo, data_bytes: u64) -> bool {
        data_bytes == state.data_bytes
            || (self.evicts && (state.data_bytes..=self.bytes_since_deletion(state)).contains(&data_bytes))
    }

    /// The size of the entries that were written up to `state`, and after the shard's last deletion.
    fn bytes_since_deletion(&self, state: &ShardInfo) -> u64 {
        let shard = &self.shards[&state.name];
        let deletion = shard.removals.iter().rfind(|removal| removal.is_delete && removal.lsn <= state.lsn);
        let entries = shard.entries.range(..=state.head).rev();
        let undeleted =
            entries.take_while(|(seqno, _)| deletion.is_none_or(|deletion| **seqno > deletion.last));
        undeleted.map(|(_, data)| data.len() as u64).sum()
    }

    /// An entry's data, even if it was removed later.
    pub(super) fn written(&self, shard: &ShardName, seqno: Seqno) -> Option<&Bytes> {
        self.shards.get(shard)?.entries.get(&seqno)
    }

    /// The LSN of the commit that wrote an entry, and the number of changes before it in that commit.
    pub(super) fn origin(&self, shard: &ShardName, seqno: Seqno) -> Option<(Lsn, u16)> {
        self.shards.get(shard)?.origins.get(&seqno).copied()
    }

    /// The last entry that was written before `seqno`.
    pub(super) fn previous(&self, shard: &ShardName, seqno: Seqno) -> Option<Seqno> {
        self.shards.get(shard)?.entries.range(..seqno).next_back().map(|(seqno, _)| *seqno)
    }

    /// Bisects a shard's removals for one that satisfies `is_early`, while its successor does not.
    pub(super) fn removal(&self, shard: &ShardName, is_early: impl Fn(&Removal) -> bool) -> Option<Removal> {
        let removals = &self.shards.get(shard)?.removals;
        removals[..removals.partition_point(is_early)].last().copied()
    }

    /// When the commit with this LSN was first sent.
    pub(super) fn sent(&self, lsn: Lsn) -> Duration {
        self.commits[self.commits.partition_point(|(earlier, _)| *earlier < lsn)].1
    }

    /// Evaluates a commit against the state at `lsn`.
    pub(super) fn evaluate(&self, commit: &Commit, lsn: Lsn) -> Result<Transition, Failure> {
        for (index, condition) in (0..).zip(&commit.conditions) {
            let (holds, state) = self.condition(condition, lsn);
            if !holds {
                let (head, deleted) =
                    (state.map(|state| state.head), state.is_some_and(|state| state.deleted));
                return Err(Failure::Conflict { condition: index, head, deleted });
            }
        }
        let mut transition = Transition::default();
        for (index, operation) in commit.operations.iter().enumerate() {
            let effect = self.operation(operation, lsn, &mut transition).ok_or(Failure::Invalid(index))?;
            transition.effects.push(effect);
        }
        Ok(transition)
    }

    /// Makes `transition` the state from `lsn` on. It must have been evaluated against the last state.
    pub(super) fn apply(&mut self, transition: Transition, lsn: Lsn, sent: Duration) {
        for (name, mut state) in transition.changed {
            state.lsn = lsn;
            self.shards.entry(name).or_default().states.push(state);
        }
        for (name, seqno, step, data) in transition.added {
            let shard = self.shards.entry(name).or_default();
            shard.entries.insert(seqno, data);
            shard.origins.insert(seqno, (lsn, step));
        }
        for (name, removal) in transition.removed {
            self.shards.entry(name).or_default().removals.push(Removal { lsn, ..removal });
        }
        self.commits.push((lsn, sent));
    }

    /// Whether a condition holds, and the state of its shard.
    fn condition(&self, condition: &Condition, at: Lsn) -> (bool, Option<&ShardInfo>) {
        match condition {
            Condition::Head { shard, expected } => {
                let state = self.state(shard, at);
                let is_deleted = state.is_some_and(|state| state.deleted);
                (!is_deleted && state.map(|state| state.head) == *expected, state)
            }
            Condition::Version { shard, lsn } => {
                let state = self.state(shard, at);
                (state.map_or(Lsn::ZERO, |state| state.lsn) == *lsn, state)
            }
            Condition::PrefixUnchanged { prefix, since } => {
                (self.list(prefix, at).all(|state| state.lsn <= *since), None)
            }
            other => unreachable!("the model lacks the condition {other:?}"),
        }
    }

    /// Adds an operation to `transition`. Returns none if it does not fit.
    fn operation(&self, operation: &Operation, at: Lsn, transition: &mut Transition) -> Option<Effect> {
        let name = operation.shard();
        let before = transition.changed.get(name).or_else(|| self.state(name, at)).cloned();
        let step = transition.effects.iter().filter(|effect| **effect != Effect::Removed(0)).count() as u16;
        let mut add = |lo, seqno, bytes: u64, data: &Bytes| {
            transition.added.push((name.clone(), seqno, step, data.clone()));
            (ShardInfo::new(name.clone(), lo, seqno, at, bytes + data.len() as u64), Effect::Appended(seqno))
        };
        let (after, effect) = match (operation, &before) {
            (Operation::Append { data, .. }, None) => add(Seqno::ZERO, Seqno::ZERO, 0, data),
            (Operation::Begin { seqno, data, .. }, None) => add(*seqno, *seqno, 0, data),
            (Operation::Recreate { seqno, data, .. }, Some(old)) if old.deleted && *seqno > old.head => {
                add(*seqno, *seqno, 0, data)
            }
            (Operation::Delete { .. }, Some(old)) if old.deleted => return Some(Effect::Removed(0)),
            (_, Some(old)) if old.deleted => return None,
            (Operation::Append { data, .. }, Some(old)) => {
                add(old.lo, old.head.next()?, old.data_bytes, data)
            }
            (Operation::Delete { .. }, Some(old)) => {
                (ShardInfo::tombstone(name.clone(), old.head, at), Effect::Removed(old.entries()))
            }
            (Operation::Truncate { cut, .. }, Some(old)) if *cut <= old.lo => {
                return Some(Effect::Removed(0));
            }
            (Operation::Truncate { cut, .. }, Some(old)) if *cut <= old.head => {
                let bytes = old.data_bytes - self.bytes(name, old.lo..*cut, at, transition);
                (
                    ShardInfo::new(name.clone(), *cut, old.head, at, bytes),
                    Effect::Removed(cut.get() - old.lo.get()),
                )
            }
            _ => return None,
        };
        if matches!(effect, Effect::Removed(_)) {
            let last = if after.deleted { after.head } else { Seqno::new(after.lo.get() - 1).ok()? };
            transition
                .removed
                .push((name.clone(), Removal { lsn: at, step, last, is_delete: after.deleted }));
        }
        transition.changed.insert(name.clone(), after);
        Some(effect)
    }

    /// The data size of a range of entries, some of which `transition` may have added.
    fn bytes(&self, name: &ShardName, range: Range<Seqno>, at: Lsn, transition: &Transition) -> u64 {
        let stored = self.entries(name, range.start, at).take_while(|entry| entry.seqno < range.end);
        let added =
            transition.added.iter().filter(|(shard, seqno, ..)| shard == name && range.contains(seqno));
        stored.map(|entry| entry.data.len()).chain(added.map(|(.., data)| data.len())).sum::<usize>() as u64
    }
}
