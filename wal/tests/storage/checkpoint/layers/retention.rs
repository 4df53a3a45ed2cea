//! Retention's cuts, wherever the entries are.

use std::time::Duration;

use headwater_protocol::retention::RetentionPolicy;
use headwater_shard_log::retention::{self, Plan};

use super::*;

const ALL: Lsn = Lsn::new(u64::MAX);

fn policy() -> RetentionPolicy {
    RetentionPolicy::new("")
}

/// Entries before `time` have expired.
pub(super) fn expired_before(time: u64) -> retention::Limits {
    retention::Limits::new(&policy().with_max_age(Duration::from_millis(1)), time + 1, 0, ALL)
}

/// Truncates all shards as the RW does, in records from number `*next` on. Returns the error of the last plans.
pub(super) fn enforce(node: &Node, next: &mut usize, limits: retention::Limits) -> std::io::Result<()> {
    let (log, mut names) = (&node.log, node.log.shards("", None, u32::MAX).0);
    loop {
        let mut plans = Vec::from_iter(names.drain(..).filter_map(|name| Plan::new(log, &name, limits)));
        let result = retention::complete(log, &mut plans, u64::MAX, &|| false);
        for plan in plans {
            if let Some(cut) = plan.cut() {
                log.record(lsn(*next), Some(0))
                    .change(Change::Truncate { shard: plan.shard.clone(), cut })
                    .unwrap();
                node.applied.store(lsn(*next).get(), SeqCst);
                *next += 1;
            }
            plan.remember(log);
            assert!(plan.cut().is_some() || !plan.is_partial(), "it makes no progress");
            names.extend(plan.is_partial().then_some(plan.shard));
        }
        if names.is_empty() {
            return result;
        }
    }
}

fn lowest(node: &Node, shard: &str) -> u64 {
    node.log.bounds(shard).unwrap().lo.get()
}

/// Appends entries of 100 bytes with these shards and times, and returns the next record's number.
fn fill_dated(node: &Node, entries: impl IntoIterator<Item = (String, u64)>) -> usize {
    node.log.record(lsn(0), Some(0)).start_meta();
    let mut next = 1;
    for (shard, time) in entries {
        let seqno = node.log.bounds(&shard).map_or(Seqno::ZERO, |now| now.head.next().unwrap());
        let change = Change::Append { shard: name(&shard), seqno, data: Bytes::from_static(&[7; 100]) };
        node.log.record(lsn(next), Some(time)).change(change).unwrap();
        node.applied.store(lsn(next).get(), SeqCst);
        next += 1;
    }
    next
}

#[test]
fn t2_exactly_the_entries_beyond_a_limit_are_removed() {
    let (mut cold_cuts, mut spared) = (0, 0);
    for seed in 0..32 {
        let (mut random, mut node, mut next) = (fastrand::Rng::with_seed(seed), Node::new(), 600);
        let (steps, model) = workload(seed, next, 150);
        node.apply(&steps, 0..next);
        for end in (30..random.usize(..900).min(next)).step_by(random.usize(40..150)) {
            node.worker.evict_to(lsn(end)).unwrap();
        }
        if seed >= 24 {
            node.worker.evict_to(lsn(next - 1)).unwrap();
            assert_eq!(node.evict_heads(), model.len() as u64);
        }
        for left in (1..=30).rev() {
            let (mut policy, undated) = (policy(), random.u64(20..100));
            let mut limit =
                |unit: u64| random.bool().then(|| random.u64((left - 1) * unit + 1..=(left + 2) * unit));
            (policy.max_entries, policy.max_bytes, policy.max_age_ms) = (limit(8), limit(1200), limit(20));
            let settled = if random.u8(..4) == 0 { lsn(random.usize(21..600)) } else { ALL };
            let before = Vec::from_iter(
                model.shards("", None, 99).0.into_iter().map(|name| (lowest(&node, name.as_str()), name)),
            );
            enforce(&node, &mut next, retention::Limits::new(&policy, 600, undated, settled)).unwrap();
            for (before, name) in before {
                let (all, after) =
                    (model.read(name.as_str(), resident).unwrap(), lowest(&node, name.as_str()));
                let mut kept = &all[all.partition_point(|(entry, _)| entry.seqno.get() < before)..];
                while let [(_, meta), _, ..] = kept
                    && meta.lsn() <= settled
                    && [
                        (policy.max_entries, kept.len() as u64),
                        (policy.max_bytes, kept.iter().map(|(entry, _)| entry.data.len() as u64).sum()),
                        (policy.max_age_ms, 600 - meta.get().map_or(undated, |meta| meta.time_ms)),
                    ]
                    .iter()
                    .any(|(limit, value)| limit.is_some_and(|limit| *value > limit))
                {
                    kept = &kept[1..];
                }
                let cold = node.log.read(name.as_str(), |shard| shard.cold().cloned()).unwrap();
                // The LSNs of evicted entries are known only roughly.
                let may_keep_more = cold.as_ref().is_some_and(|cold| cold.last_lsn() > settled);
                let expected = kept[0].0.seqno.get();
                assert!(
                    after == expected || (may_keep_more && after < expected),
                    "{seed} {name} {policy:?}: {after}, not {expected}"
                );
                cold_cuts += u32::from(after > before && cold.is_some());
                spared += u32::from(kept[0].1.lsn() > settled);
            }
            match random.u8(..15) {
                0 | 1 => _ = node.worker.compact().unwrap(),
                2 => {
                    let path = checkpoint_of(&node, next).path;
                    node = Node::open(node.dir);
                    checkpoint::load(&path, &node.log).unwrap();
                    node.applied.store(lsn(next - 1).get(), SeqCst);
                }
                _ => {}
            }
        }
    }
    assert!(cold_cuts > 300 && spared > 100, "{cold_cuts} {spared}");
}

#[test]
fn t2_a_wrong_time_removes_no_other_entry_and_is_read_only_once() {
    for is_evicted in [false, true] {
        let node = Node::new();
        let mut next =
            fill_dated(&node, [50, 60, 1, 1, 1, 1, 9999, 70, 80, 90].map(|time| ("s".into(), time)));
        assert!(!is_evicted || node.worker.evict_to(lsn(next - 1)).unwrap());
        let read_bytes = || layers::status(&node.log, Some(&node.store)).unwrap().read_bytes;
        for (time, expected, valid_until) in [(50, 0, 51), (51, 1, 61), (75, 6, 10_000)] {
            enforce(&node, &mut next, expired_before(time)).unwrap();
            let read = read_bytes();
            enforce(&node, &mut next, expired_before(time)).unwrap();
            assert_eq!((lowest(&node, "s"), read_bytes(), read > 0), (expected, read, is_evicted));
            assert_eq!(
                Plan::new(&node.log, &name("s"), expired_before(time)).unwrap().valid_until_ms(),
                valid_until
            );
        }
        enforce(&node, &mut next, retention::Limits::new(&policy().with_max_entries(3), 0, 0, ALL)).unwrap();
        enforce(&node, &mut next, expired_before(75)).unwrap();
        assert_eq!(lowest(&node, "s"), 8);
    }
}

#[test]
fn t5_entries_expire_by_their_lsns_whatever_their_times() {
    for is_evicted in [false, true] {
        let node = Node::new();
        let mut next = fill_dated(&node, [50, 9999, 1, 1, 60, 70, 80].map(|time| ("s".into(), time)));
        let lsns = Vec::from_iter(node.log.read("s", resident).unwrap().iter().map(|(_, meta)| meta.lsn()));
        assert!(!is_evicted || node.worker.evict_to(lsn(next - 1)).unwrap());
        let read_bytes = || layers::status(&node.log, Some(&node.store)).unwrap().read_bytes;
        let aged = |end| expired_before(0).aged_up_to(end, ALL);
        // A plan of one kind must not use what the other kind has remembered.
        for (limits, expected) in [
            (expired_before(50), 0),
            (aged(Lsn::ZERO), 0),
            (aged(lsns[1]), 2),
            (expired_before(55), 4),
            (aged(lsns[3]), 4),
            (aged(ALL), 6),
        ] {
            enforce(&node, &mut next, limits).unwrap();
            let read = read_bytes();
            enforce(&node, &mut next, limits).unwrap();
            assert_eq!((lowest(&node, "s"), read_bytes()), (expected, read), "{limits:?}");
        }
    }
}

#[test]
fn t2_long_shards_and_shards_far_apart_in_a_file_reach_their_limits() {
    let node = Node::new();
    // Only every 300th shard has entries below its head.
    let sparse = (0..3000).flat_map(|shard| {
        (0..if shard % 300 == 7 { 9 } else { 1 }).map(move |time| (format!("{shard:04}"), time))
    });
    let mut next = fill_dated(&node, sparse.chain((0..80_000).map(|time| ("long".into(), time))));
    node.worker.evict_to(lsn(6000)).unwrap();
    enforce(&node, &mut next, expired_before(5)).unwrap();
    assert_eq!(node.log.entries(), 83_080 - 11 * 5);
    enforce(&node, &mut next, expired_before(40_000)).unwrap();
    assert_eq!(node.log.entries(), 43_000);
    enforce(&node, &mut next, retention::Limits::new(&policy().with_max_bytes(500), 0, 0, ALL)).unwrap();
    assert_eq!(node.log.entries(), 3005);
}

#[test]
fn t2_an_unreadable_file_holds_up_only_the_cuts_that_need_it() {
    let bytes = retention::Limits::new(&policy().with_max_bytes(500), 0, 0, ALL);
    for limits in [expired_before(25), bytes] {
        let node = Node::new();
        let mut next = fill_dated(
            &node,
            ["a", "b"].into_iter().flat_map(|shard| (0..30).map(move |time| (shard.into(), time))),
        );
        (10..=60).step_by(10).for_each(|end| assert!(node.worker.evict_to(lsn(end)).unwrap()));
        // The sizes are now only upper bounds.
        enforce(&node, &mut next, expired_before(1)).unwrap();
        let (file, aside) = (node.store.layers()[1].path.clone(), node.dir.path().join("aside"));
        fs::rename(&file, &aside).unwrap();
        let error = enforce(&node, &mut next, limits).unwrap_err();
        assert!(error.to_string().contains(file.to_str().unwrap()), "{error}");
        assert!(lowest(&node, "a") <= 10 && lowest(&node, "b") == 25);
        fs::rename(&aside, &file).unwrap();
        enforce(&node, &mut next, limits).unwrap();
        assert_eq!(lowest(&node, "a"), 25);
    }
}

#[test]
fn a_backlog_of_expired_files_is_read_in_parts() {
    let node = Node::new();
    fill_dated(&node, (0..50).map(|time| ("s".into(), time)));
    (10..=50).step_by(10).for_each(|end| assert!(node.worker.evict_to(lsn(end)).unwrap()));
    for (bytes_max, is_cancelled, expected) in
        [(1, false, (Some(10), true)), (99_999, false, (Some(45), false)), (99_999, true, (None, false))]
    {
        let mut plans = [Plan::new(&node.log, &name("s"), expired_before(45)).unwrap()];
        retention::complete(&node.log, &mut plans, bytes_max, &|| is_cancelled).unwrap();
        assert_eq!((plans[0].cut().map(Seqno::get), plans[0].has_backlog), expected);
    }
}
