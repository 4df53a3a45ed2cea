//! Checkpoints of a log with atomic commits and tombstones.

use std::collections::BTreeMap;
use std::thread;

use headwater_shard_log::{Step, StepKind};

use super::beside::creating;
use super::*;
use crate::support::wait_until;

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

fn format_of(info: &Info) -> u8 {
    fs::read(&info.path).unwrap()[8]
}

/// Commits of three steps that fit, each step made from a number.
fn commits(seeds: &[u64]) -> Vec<Vec<Step>> {
    let mut shards = BTreeMap::<u64, (u64, u64, bool)>::new();
    let mut step = |seed: &u64| {
        let (shard, data) = (name(&format!("shard-{}", seed % 5)), Bytes::from(seed.to_string()));
        let Some((lo, head, deleted)) = shards.get_mut(&(seed % 5)) else {
            shards.insert(seed % 5, (0, 0, false));
            return Step::adding(StepKind::Append, shard, Seqno::ZERO, data);
        };
        match (seed >> 8) % 5 {
            gap if *deleted => {
                (*lo, *head, *deleted) = (*head + 1 + gap, *head + 1 + gap, false);
                Step::adding(StepKind::Recreate, shard, seqno(*head), data)
            }
            0 => {
                *deleted = true;
                Step::removing(StepKind::Delete, shard, seqno(*lo), seqno(*head))
            }
            1 if lo < head => {
                *lo += 1;
                Step::removing(StepKind::Truncate, shard, seqno(*lo - 1), seqno(*lo - 1))
            }
            _ => {
                *head += 1;
                Step::adding(StepKind::Append, shard, seqno(*head), data)
            }
        }
    };
    seeds.chunks(3).map(|seeds| seeds.iter().map(&mut step).collect()).collect()
}

fn state_after(commits: &[Vec<Step>]) -> ShardLog {
    let log = ShardLog::new();
    commits
        .iter()
        .enumerate()
        .for_each(|(number, steps)| log.apply_commit(steps.clone(), lsn(number)).unwrap());
    log
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A checkpoint is loaded over an older state, as in a rebuild, and replay starts before its shards' LSNs.
    #[test]
    fn replay_completes_a_checkpoint_that_is_ahead(
        seeds in proptest::collection::vec(any::<u64>(), 1..90),
        cuts: [proptest::sample::Index; 3],
    ) {
        let commits = commits(&seeds);
        let mut cuts = cuts.map(|cut| cut.index(commits.len() + 1));
        cuts.sort_unstable();
        let [older, from, copied] = cuts;
        let dir = tempfile::tempdir().unwrap();
        let info = write(dir.path(), &state_after(&commits[..copied]), from);
        prop_assert_eq!(format_of(&info), if copied == 0 { 1 } else { 2 });
        let log = state_after(&commits[..older]);
        checkpoint::load(&info.path, &log).unwrap();
        prop_assert_eq!(log.format(), u32::from(format_of(&info)));
        for (number, steps) in commits.iter().enumerate().skip(from) {
            log.replay_commit(steps.clone(), lsn(number)).unwrap();
        }
        expect_equal(&log, &state_after(&commits));
    }
}

/// A commit deletes the shard that is being written. If it is the first commit, the format rises meanwhile.
#[test]
fn a_deletion_during_the_write_is_completed_by_replay() {
    for had_commits in [false, true] {
        let (entries, data) = (16_000, Bytes::from(vec![7; 4000]));
        let changes: Vec<Change> = (0..entries).map(|n| append("a", n, data.clone())).collect();
        let (dir, log, from) = (tempfile::tempdir().unwrap(), state(&changes), changes.len());
        if had_commits {
            log.begin_load(2);
        }
        let steps = vec![
            Step::removing(StepKind::Delete, name("a"), Seqno::ZERO, seqno(entries - 1)),
            Step::adding(StepKind::Append, name("b"), Seqno::ZERO, "moved".into()),
        ];
        let info = thread::scope(|scope| {
            let stop = AtomicBool::new(false);
            let (dir, log) = (dir.path(), &log);
            let writer =
                scope.spawn(move || checkpoint::write(dir, &about(from), log, || lsn(from - 1), &stop));
            wait_until("it has begun", || creating(dir) > BLOCK_BYTES || writer.is_finished());
            log.apply_commit(steps.clone(), lsn(from)).unwrap();
            writer.join().unwrap().unwrap().unwrap()
        });
        // Only a checkpoint that ended before the commit may ignore it.
        if info.entries != entries {
            assert_eq!((format_of(&info), info.whole), (2, lsn(from)));
        }
        let loaded = load(&info.path).unwrap();
        loaded.replay_commit(steps, lsn(from)).unwrap();
        expect_equal(&loaded, &log);
    }
}
