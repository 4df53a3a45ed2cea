//! Checkpoints of a log with atomic commits, tombstones and entry metadata.

use std::collections::BTreeMap;

use headwater_shard_log::{Step, StepKind};

use super::concurrent::write_with_change;
use super::*;

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

fn format_of(info: &Info) -> u8 {
    fs::read(&info.path).unwrap()[8]
}

/// Valid commits of three steps, with one step for each seed.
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

/// Replays the commits from `from` on. Format 3 starts with the commit number `since`.
fn replay(log: &ShardLog, commits: &[Vec<Step>], from: usize, since: usize) {
    for (number, steps) in commits.iter().enumerate().skip(from) {
        let applier = log.record(lsn(number), Some(5000 + number as u64)).replaying();
        applier.commit(steps.clone()).unwrap();
        if number == since {
            applier.start_meta();
        }
    }
}

fn state_after(commits: &[Vec<Step>], since: usize) -> ShardLog {
    let log = ShardLog::new();
    replay(&log, commits, 0, since);
    log
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// A checkpoint is loaded over an older state, as in a rebuild, and replay starts before its shards' LSNs.
    #[test]
    fn replay_completes_a_checkpoint_that_is_ahead(
        seeds in proptest::collection::vec(any::<u64>(), 1..90),
        cuts: [proptest::sample::Index; 3],
        since in 0..24usize,
    ) {
        let commits = commits(&seeds);
        let mut cuts = cuts.map(|cut| cut.index(commits.len() + 1));
        cuts.sort_unstable();
        let [older, from, copied] = cuts;
        let dir = tempfile::tempdir().unwrap();
        let info = write(dir.path(), &state_after(&commits[..copied], since), from);
        prop_assert_eq!(format_of(&info), if copied == 0 { 1 } else if copied <= since { 2 } else { 3 });
        let log = state_after(&commits[..older], since);
        checkpoint::load(&info.path, &log).unwrap();
        prop_assert_eq!(log.format(), u32::from(format_of(&info)));
        replay(&log, &commits, from, since);
        expect_equal(&log, &state_after(&commits, since));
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
        let info = write_with_change(dir.path(), &log, from, || {
            log.record(lsn(from), None).commit(steps.clone()).unwrap();
        });
        assert_eq!((format_of(&info), info.whole), (2, lsn(from)));
        let loaded = load(&info.path).unwrap();
        loaded.record(lsn(from), None).replaying().commit(steps).unwrap();
        expect_equal(&loaded, &log);
    }
}

#[test]
fn w11_a_checkpoint_is_consistent_only_from_its_format_record_on() {
    let (dir, log) = (tempfile::tempdir().unwrap(), state(&[append("a", 0, "")]));
    log.record(lsn(5), None).start_meta();
    let info = write(dir.path(), &log, 1);
    assert_eq!((format_of(&info), info.whole), (3, lsn(5)));
    assert_eq!(load(&info.path).unwrap().features(), log.features());
    assert!(!log.features().has_commits);
}

/// While shard `a` is written, it is truncated to its head, and `b` gains an entry. The format rises before or
/// meanwhile.
#[test]
fn w11_metadata_survives_changes_during_the_write() {
    let (entries, data) = (4000, Bytes::from(vec![7; 4000]));
    let append = |shard, n| vec![Step::adding(StepKind::Append, name(shard), seqno(n), data.clone())];
    let mut commits = Vec::from_iter((0..entries).map(|n| append("a", n)).chain([append("b", 0)]));
    let from = commits.len();
    commits.push(vec![Step::removing(StepKind::Truncate, name("a"), Seqno::ZERO, seqno(entries - 2))]);
    commits.push(append("b", 1));
    for since in [10, from] {
        let (dir, log) = (tempfile::tempdir().unwrap(), state_after(&commits[..from], since));
        let info = write_with_change(dir.path(), &log, from, || replay(&log, &commits, from, since));
        let loaded = load(&info.path).unwrap();
        replay(&loaded, &commits, from, since);
        expect_equal(&loaded, &log);
    }
}
