//! Entries' metadata and shards' earlier states, against a model that keeps every state.

use std::collections::BTreeMap;

use headwater_protocol::{EntryMeta, Lsn, Seqno, ShardName};
use headwater_shard_log::{Earlier, ShardLog, Step, StepKind, entries_memory, metas_memory, shard_memory};
use proptest::prelude::*;

fn name() -> ShardName {
    ShardName::new("s").unwrap()
}

fn lsn(record: usize) -> Lsn {
    Lsn::new(8 * record as u64)
}

/// The steps of a record that fits the shard.
fn steps(log: &ShardLog, choice: u8) -> Vec<Step> {
    let adding = |kind, seqno| Step::adding(kind, name(), Seqno::new(seqno).unwrap(), "".into());
    match (log.bounds("s"), log.tombstone("s"), choice) {
        (None, None, _) => vec![adding(StepKind::Append, 5)],
        (None, Some(tombstone), _) => vec![adding(StepKind::Recreate, tombstone.head.get() + 2)],
        (Some(now), _, 0) => vec![Step::removing(StepKind::Delete, name(), now.lo, now.head)],
        (Some(now), _, 1..4) if now.lo < now.head => {
            let last = Seqno::new(now.lo.get() + (now.head.get() - now.lo.get() - 1) / u64::from(choice));
            vec![Step::removing(StepKind::Truncate, name(), now.lo, last.unwrap())]
        }
        (Some(now), ..) => {
            (1..=1 + u64::from(choice % 3)).map(|n| adding(StepKind::Append, now.head.get() + n)).collect()
        }
    }
}

proptest! {
    #[test]
    fn r8_w11_entries_keep_their_metadata_and_give_the_earlier_states(
        choices in proptest::collection::vec(0..12u8, 1..40),
        since in 0..10usize,
    ) {
        let (log, mut metas, mut states, mut known_from) = (ShardLog::new(), BTreeMap::new(), vec![Earlier::Unwritten], 0);
        log.record(lsn(since), None).start_meta();
        for (record, choice) in (1..).zip(choices) {
            let (steps, time_ms) = (steps(&log, choice), 1000 + u64::from(choice));
            if record > since && steps[0].kind.adds() {
                metas.extend((0..).zip(&steps).map(|(n, step)| (step.first, EntryMeta::new(lsn(record), n, time_ms))));
            } else {
                known_from = record;
            }
            let applier = log.record(lsn(record), Some(time_ms));
            match steps[0].to_change().filter(|_| steps.len() == 1 && record % 2 == 0) {
                Some(change) => applier.change(change).map(drop).unwrap(),
                None => applier.commit(steps).unwrap(),
            }
            states.push(log.bounds("s").map_or(Earlier::Deleted(lsn(record)), Earlier::Live));
            let Some(now) = log.bounds("s") else { continue };
            prop_assert_eq!(now.lsn, lsn(record));
            for seqno in (now.lo.get()..=now.head.get()).map(|n| Seqno::new(n).unwrap()) {
                prop_assert_eq!(log.read("s", |shard| shard.meta(seqno)).unwrap().get(), metas.get(&seqno).copied());
            }
            for (earlier, state) in states.iter().enumerate() {
                let found = log.read("s", |shard| shard.at(lsn(earlier))).unwrap();
                prop_assert_eq!(found, (earlier >= known_from).then_some(*state));
            }
            let without_metas = shard_memory(&name()) + entries_memory(log.entries(), 0);
            prop_assert_eq!(log.memory_bytes(), without_metas + metas_memory(metas.range(now.lo..).count() as u64));
        }
    }
}

#[test]
fn w11_a_step_keeps_its_number_when_replay_skips_earlier_ones() {
    let (log, ahead) = (ShardLog::new(), ShardName::new("ahead").unwrap());
    log.record(lsn(1), None).start_meta();
    log.install(ahead.clone(), Seqno::ZERO, lsn(2), ["".into()].into());
    let steps = [ahead, name()].map(|shard| Step::adding(StepKind::Append, shard, Seqno::ZERO, "".into()));
    log.record(lsn(2), Some(7)).replaying().commit(steps.into()).unwrap();
    assert_eq!(
        log.read("s", |shard| shard.meta(Seqno::ZERO)).unwrap().get(),
        Some(EntryMeta::new(lsn(2), 1, 7))
    );
}

/// The released `apply` has no time.
#[test]
fn a_change_without_a_time_leaves_the_other_entries_their_metadata() {
    let (log, times) = (ShardLog::new(), [None, Some(1), None, None, Some(2), None]);
    log.record(lsn(1), None).start_meta();
    for (record, time_ms) in (2..).zip(times) {
        log.record(lsn(record), time_ms).commit(steps(&log, 6)).unwrap();
    }
    let entries = log.scan("s", Seqno::ZERO, 9, 9).unwrap().entries;
    let metas = log.read("s", |shard| Vec::from_iter(shard.metas(&entries))).unwrap();
    assert_eq!(Vec::from_iter(metas.iter().map(|meta| Some(meta.get()?.time_ms))), times);
    log.record(lsn(9), None).commit(steps(&log, 1)).unwrap();
    assert_eq!(log.memory_bytes(), shard_memory(&name()) + entries_memory(1, 0));
}
