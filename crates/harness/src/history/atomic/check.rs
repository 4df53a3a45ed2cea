//! Checks commits and reads against the model and against real time.

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::commit::{Commit, Operation};
use headwater_protocol::{Entry, Lsn, Seqno, Served, ShardInfo};

use super::model::Model;
use super::{
    APPENDED, Call, Counts, End, FeedStep, MODELLED, Rule, Seen, Violation, Watched, What, appends, feeds,
    metas, watches,
};

/// `calls` are in the order of their ends. `unsettled` has the start times of the writes without an outcome.
pub(super) fn check(calls: &[Arc<Call>], unsettled: &[Duration], evicts: bool) -> (Counts, Vec<Violation>) {
    // A call that ended before every unsettled write began cannot depend on one.
    let horizon = unsettled.iter().copied().min().unwrap_or(Duration::MAX);
    let checked = &calls[..calls.partition_point(|call| call.ended < horizon)];
    let counts = Counts { unsettled: unsettled.len() as u64, ..count(checked) };
    let mut model = match replay(calls, checked) {
        Ok(model) => model,
        // Without a model, every later response would be reported too.
        Err(violation) => return (counts, vec![violation]),
    };
    model.evicts = evicts;
    let mut violations = responses(&model, checked);
    violations.extend(watches::check(&model, checked));
    violations.extend(feeds::check(&model, checked));
    violations.extend(metas::check(&model, checked));
    violations.extend(appends::check(calls, checked));
    (counts, violations)
}

/// Applies the commits that took effect, in LSN order.
fn replay(calls: &[Arc<Call>], checked: &[Arc<Call>]) -> Result<Model, Violation> {
    let complete_to = checked.iter().filter_map(|call| call.committed_lsn()).max();
    let mut commits = Vec::new();
    for call in calls {
        if let What::Commit { commit, end: End::Committed { lsn, effects }, .. } = &call.what
            && !commit.operations.is_empty()
        {
            commits.push((*lsn, commit, effects, call));
        }
    }
    commits.sort_by_key(|(lsn, ..)| *lsn);
    let mut model = Model::default();
    for (lsn, commit, effects, call) in commits {
        let (rule, why) = match model.evaluate(commit, lsn) {
            _ if model.commits.last().is_some_and(|(last, _)| *last == lsn) => {
                (Rule::Order, format!("another commit has LSN {lsn}"))
            }
            Err(failure) => (Rule::Commit, format!("the commit had to fail: {failure:?}")),
            Ok(transition) if effects.as_ref().is_some_and(|effects| *effects != transition.effects) => {
                (Rule::Commit, format!("the effects are {:?}", transition.effects))
            }
            Ok(transition) => {
                model.apply(transition, lsn, call.began);
                continue;
            }
        };
        if Some(lsn) > complete_to {
            // An unsettled write may precede this one.
            break;
        }
        return Err(call.violates(rule, why));
    }
    Ok(model)
}

fn responses(model: &Model, calls: &[Arc<Call>]) -> Vec<Violation> {
    // `known[n]` is the largest LSN that the first `n` responses reported.
    let mut known = vec![Lsn::ZERO];
    for call in calls {
        known.push(call.committed_lsn().unwrap_or_default().max(known[known.len() - 1]));
    }
    let check = |call: &Arc<Call>| {
        let floor = known[calls.partition_point(|earlier| earlier.ended < call.began)];
        let checked = match &call.what {
            What::Commit { commit, end, .. } => check_commit(model, commit, end, floor, call.ended),
            What::Read { follows, seen, reflects } => {
                check_read(model, seen, reflects.lsn, follows.unwrap_or(floor))
            }
            What::Append { .. } | What::Watch(_) | What::Feed(_) | What::Meta { .. } => Ok(()),
        };
        checked.err().map(|(rule, why)| call.violates(rule, why))
    };
    calls.iter().filter_map(check).collect()
}

/// `floor` is the largest LSN that any client knew when the commit was first sent.
fn check_commit(
    model: &Model,
    commit: &Commit,
    end: &End,
    floor: Lsn,
    ended: Duration,
) -> Result<(), (Rule, String)> {
    match end {
        End::Committed { lsn, .. } if commit.operations.is_empty() => {
            let failure = model.evaluate(commit, floor.max(*lsn)).err();
            failure
                .map_or(Ok(()), |failure| Err((Rule::Commit, format!("the commit had to fail: {failure:?}"))))
        }
        End::Committed { lsn, .. } if *lsn <= floor => {
            Err((Rule::Order, format!("LSN {floor} was known before the commit was sent")))
        }
        End::Conflict { failure, lsn } => {
            let at = floor.max(*lsn);
            match model.evaluate(commit, at).err() {
                Some(expected) if expected == *failure => Ok(()),
                expected => {
                    Err((Rule::Refusal, format!("at LSN {at}, the commit's failure is {expected:?}")))
                }
            }
        }
        // The response has no LSN, so any state during the call may justify it.
        End::Rejected => {
            let later = &model.commits[model.commits.partition_point(|(lsn, _)| *lsn <= floor)..];
            let during = later.iter().take_while(|(_, sent)| *sent <= ended).map(|(lsn, _)| *lsn);
            let fails = [floor].into_iter().chain(during).any(|lsn| model.evaluate(commit, lsn).is_err());
            if fails { Ok(()) } else { Err((Rule::Refusal, "the commit is valid".into())) }
        }
        End::OverQuota if commit.operations.iter().all(removes) => {
            Err((Rule::Refusal, "the quota refused a commit that adds no entry".into()))
        }
        End::Committed { .. } | End::OverQuota | End::NotWritten => Ok(()),
    }
}

fn removes(operation: &Operation) -> bool {
    matches!(operation, Operation::Truncate { .. } | Operation::Delete { .. })
}

/// A lagging RO may respond from an LSN below `floor`, but only if the response is the same at `floor`.
fn check_read(model: &Model, seen: &Seen, lsn: Lsn, floor: Lsn) -> Result<(), (Rule, String)> {
    if let Some(expected) = differs(model, seen, lsn) {
        return Err((Rule::Snapshot, format!("the state at LSN {lsn} is {expected}")));
    }
    match (floor > lsn).then(|| differs(model, seen, floor)).flatten() {
        Some(expected) => Err((Rule::Stale, format!("the read follows LSN {floor}, with {expected}"))),
        None => Ok(()),
    }
}

/// Describes the state at `lsn` if the response does not match it.
fn differs(model: &Model, seen: &Seen, lsn: Lsn) -> Option<String> {
    let (shard, matches) = match seen {
        Seen::Head { shard, .. } | Seen::Scan { shard, .. } if shard.as_str() == APPENDED => return None,
        Seen::Heads(shards) => {
            let wrong = shards.iter().find(|(name, seen)| match (seen, model.state(name, lsn)) {
                (Some(seen), Some(state)) => !is_state(model, seen, state),
                (seen, state) => seen.is_some() || state.is_some(),
            });
            (&wrong?.0, false)
        }
        Seen::List { after, with_deleted, shards, more } => {
            let listed = |state: &&ShardInfo| {
                state.name.as_str() > after.as_str() && (*with_deleted || !state.deleted)
            };
            let expected = model.list(MODELLED, lsn).filter(listed);
            let mut expected: Vec<_> = expected.cloned().collect();
            expected.iter_mut().zip(shards).for_each(|(state, seen)| accept_size(model, state, seen));
            return (!is_page(shards, *more, expected.iter().cloned())).then(|| format!("{expected:?}"));
        }
        Seen::View(shards) => {
            let expected = Vec::from_iter(model.list(MODELLED, lsn).filter(|state| !state.deleted));
            let matches = expected.len() == shards.len()
                && shards.iter().zip(&expected).all(|((name, head, count), state)| {
                    *name == state.name
                        && model.entries(name, state.head, lsn).next().as_ref() == Some(head)
                        && count.is_none_or(|count| count == state.head.get() + 1 - state.lo.get())
                });
            return (!matches).then(|| format!("{expected:?}"));
        }
        Seen::Head { shard, entry } => (shard, model.entries(shard, Seqno::ZERO, lsn).next_back() == *entry),
        Seen::Scan { shard, from, entries, more } => {
            (shard, is_page(entries, *more, model.entries(shard, *from, lsn)))
        }
        Seen::Tail { shard, limit, entries, more } => {
            let mut all = model.entries(shard, Seqno::ZERO, lsn).rev();
            let last: Vec<Entry> = all.by_ref().take(*limit as usize).collect();
            (shard, last.iter().rev().eq(entries) && *more == all.next().is_some())
        }
    };
    (!matches).then(|| format!("{shard}: {:?}", model.state(shard, lsn)))
}

fn accept_size(model: &Model, expected: &mut ShardInfo, seen: &ShardInfo) {
    if model.allows_size(expected, seen.data_bytes) {
        expected.data_bytes = seen.data_bytes;
    }
}

fn is_state(model: &Model, seen: &ShardInfo, state: &ShardInfo) -> bool {
    let mut expected = state.clone();
    accept_size(model, &mut expected, seen);
    if seen.head_data.is_some() {
        expected.head_data = model.entries(&state.name, state.head, state.lsn).next().map(|head| head.data);
    }
    *seen == expected
}

/// Whether `page` is the start of `all`, and `more` tells whether anything follows.
fn is_page<T: PartialEq>(page: &[T], more: bool, mut all: impl Iterator<Item = T>) -> bool {
    let starts = page.iter().all(|item| all.next().as_ref() == Some(item));
    starts && more == all.next().is_some() && !(more && page.is_empty())
}

pub(super) fn count(calls: &[Arc<Call>]) -> Counts {
    let mut counts = Counts::default();
    for call in calls {
        match &call.what {
            What::Commit { commit, end, was_unknown } => {
                counts.settled += u64::from(*was_unknown);
                match end {
                    End::Committed { .. } => count_operations(commit, &mut counts),
                    End::Conflict { .. } => counts.conflicts += 1,
                    End::Rejected => counts.rejected += 1,
                    End::OverQuota => counts.over_quota += 1,
                    End::NotWritten => {}
                }
            }
            What::Read { seen, reflects, .. } => {
                match seen {
                    Seen::Heads(_) | Seen::List { .. } => counts.multi_shard_reads += 1,
                    Seen::View(_) => counts.view_reads += 1,
                    _ => counts.single_shard_reads += 1,
                }
                counts.shard_level_reads += u64::from(reflects.served == Served::Shard);
                counts.page_level_reads += u64::from(reflects.served == Served::Page);
            }
            What::Append { was_unknown, .. } => {
                counts.idempotent_appends += 1;
                counts.settled += u64::from(*was_unknown);
            }
            What::Watch(Watched::Entry(..)) => counts.watched_entries += 1,
            What::Watch(Watched::Resumed) => counts.watch_resumptions += 1,
            What::Feed(FeedStep::Batch { changes, .. } | FeedStep::Part(changes)) => {
                counts.feed_changes += changes.len() as u64;
            }
            What::Feed(FeedStep::Gap(_)) => counts.feed_gaps += 1,
            What::Feed(FeedStep::Resumed { .. }) => counts.feed_resumptions += 1,
            What::Watch(_) | What::Feed(_) => {}
            What::Meta { meta, .. } => counts.entries_with_meta += u64::from(meta.is_some()),
        }
    }
    counts
}

fn count_operations(commit: &Commit, counts: &mut Counts) {
    counts.committed += u64::from(!commit.operations.is_empty());
    for operation in &commit.operations {
        counts.deletions += u64::from(matches!(operation, Operation::Delete { .. }));
        counts.recreations += u64::from(matches!(operation, Operation::Recreate { .. }));
    }
}
