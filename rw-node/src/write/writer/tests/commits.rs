//! Atomic commits and deletions.

use headwater_protocol::commit::{Commit, Condition, Effect, Outcome};
use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;
use headwater_shard_log::Whole;

use super::*;

impl Unflushed {
    /// The commit's result, and the LSN that it waits for.
    pub(super) fn commit(&self, commit: Commit) -> (Result<Outcome, Error>, Lsn) {
        let mut prefixes = match self.writer.prepare(&commit) {
            Ok(prefixes) => prefixes,
            Err(error) => return (Err(error), Lsn::ZERO),
        };
        while !prefixes.is_complete() {
            prefixes.step(self.log.blocking_view(Whole));
        }
        let decided = self.writer.commit(commit, prefixes, LOCAL);
        let result = match decided.reply {
            Reply::Commit(outcome) => Ok(outcome),
            other => Err(other.error().unwrap().clone()),
        };
        (result, decided.after)
    }

    fn holds(&self, condition: Condition) -> bool {
        let mut commit = Commit::new();
        commit.conditions.push(condition);
        matches!(self.commit(commit).0.unwrap(), Outcome::Committed { .. })
    }
}

#[test]
fn w9_operations_build_on_each_other_and_on_unflushed_records() {
    let test = unflushed(100, 64 << 10);
    let (a, b) = (name("a"), name("b"));
    test.cas("a", None);
    let commit = Commit::new().if_head(&a, Some(seqno(0))).if_head(&b, None);
    let commit = commit.append(&a, "1").begin(&b, seqno(7), "7").append(&a, "2").truncate(&a, seqno(2));
    let (outcome, lsn) = test.commit(commit.truncate(&b, seqno(7)));
    let [one, seven, two] = [1, 7, 2].map(|n| Effect::Appended(seqno(n)));
    let effects = vec![one, seven, two, Effect::Removed(2), Effect::Removed(0)];
    assert_eq!((outcome, lsn), (Ok(Outcome::Committed { lsn, effects }), test.wal.appended()));
    assert_eq!(test.cas("b", None).reply, Reply::Mismatch { head: Some(seqno(7)), lsn });
    test.make_visible();
    assert_eq!((test.log.entries(), test.log.bounds("a").unwrap().lo), (2, seqno(2)));
    assert!(test.writer.state.lock().tentative.is_empty());
}

#[test]
fn w4_a_single_operation_without_effect_waits_for_its_shard_and_its_conditions() {
    let (test, a) = (unflushed(100, 64 << 10), name("a"));
    let [own, other] = ["a", "b"].map(|shard| test.cas(shard, None).after);
    for (commit, lsn) in [(Commit::new(), own), (Commit::new().if_head(&name("b"), Some(seqno(0))), other)] {
        let unchanged = Outcome::Committed { lsn, effects: vec![Effect::Removed(0)] };
        assert_eq!(test.commit(commit.clone().truncate(&a, seqno(0))), (Ok(unchanged), lsn));
        assert_eq!(
            test.commit(commit.truncate(&a, seqno(1))),
            (Err(Error::CutAboveHead { head: seqno(0) }), lsn)
        );
    }
}

#[test]
fn w9_a_commit_that_fails_writes_nothing_and_waits_for_what_it_read() {
    let test = unflushed(100, 64 << 10);
    let (a, b) = (name("a"), name("b"));
    let lsn = test.cas("a", None).after;
    let write = Commit::new().append(&b, "x");
    let conflict = Outcome::Conflict { condition: 1, head: Some(seqno(0)), deleted: false, lsn };
    assert_eq!(test.commit(write.clone().if_head(&b, None).if_head(&a, None)), (Ok(conflict), lsn));
    let (misfit, after) = test.commit(write.clone().truncate(&a, seqno(1)));
    assert!(misfit.unwrap_err().to_string().contains("index 1, on shard a"));
    assert_eq!(after, lsn);
    assert_eq!(test.commit(Commit::new().delete(&b)).0, Err(Error::UnknownShard));

    let too_many = (0..COMMIT_OPERATIONS_MAX).fold(write.clone(), |commit, _| commit.append(&b, ""));
    let too_large = write.append(&a, vec![0; 4096]);
    for (commit, limit) in [(too_many, "10000 operations"), (too_large, "4096 bytes")] {
        let refused = test.commit(commit).0.unwrap_err().to_string();
        assert!(refused.contains(limit), "{refused}");
    }
    assert_eq!((test.wal.appended(), test.writer.state.lock().tentative.len()), (lsn, 1));
}

#[test]
fn a_commit_with_one_change_is_a_format_1_record() {
    let test = unflushed(100, 64 << 10);
    let a = name("a");
    for commit in [
        Commit::new().if_head(&name("b"), None).append(&a, vec![0; 4096]),
        Commit::new().append(&a, "x").truncate(&a, seqno(0)),
        Commit::new().truncate(&a, seqno(1)),
    ] {
        let before = test.wal.appended();
        assert!(test.commit(commit).1 > before);
    }
    test.make_visible();
    assert_eq!((test.log.format(), test.log.entries()), (1, 1));
}

#[test]
fn w10_no_stale_write_succeeds_after_a_deletion() {
    for is_visible in [false, true] {
        let test = unflushed(100, 64 << 10);
        let a = name("a");
        test.cas("a", None);
        let (_, lsn) = test.commit(Commit::new().delete(&a));
        if is_visible {
            test.make_visible();
        }
        let refused = Error::shard_deleted(&a, seqno(0));
        let begun = test.writer.begin(a.clone(), seqno(5), Bytes::new(), LOCAL);
        let cut = test.writer.truncate(a.clone(), seqno(0), LOCAL);
        for stale in [test.cas("a", None), test.cas("a", Some(0)), begun, cut] {
            assert_eq!((stale.reply, stale.after), (Reply::Error(refused.clone()), lsn));
        }
        let refused = Error::ShardDeleted { shard: "a".into(), head: seqno(0), operation: Some(1) };
        assert_eq!(test.commit(Commit::new().append(&name("b"), "").append(&a, "")), (Err(refused), lsn));
        for expected in [None, Some(seqno(0))] {
            assert!(!test.holds(Condition::Head { shard: a.clone(), expected }));
        }
        assert!(test.commit(Commit::new().recreate(&a, seqno(0), "")).0.is_err());
        assert_eq!(test.wal.appended(), lsn);

        let (_, lsn) = test.commit(Commit::new().recreate(&a, seqno(1), ""));
        for stale in [None, Some(0)] {
            assert_eq!(test.cas("a", stale).reply, Reply::Mismatch { head: Some(seqno(1)), lsn });
        }
    }
}

#[test]
fn version_and_prefix_conditions_see_every_kind_of_change() {
    let shard = name("p/a");
    let changes = [
        Commit::new().append(&shard, ""),
        Commit::new().truncate(&shard, seqno(1)),
        Commit::new().delete(&shard),
        Commit::new().append(&name("p/new"), ""),
    ];
    for (change, is_visible) in changes.iter().flat_map(|change| [(change, false), (change, true)]) {
        let test = unflushed(100, 64 << 10);
        test.cas("p/a", None);
        let since = test.cas("p/a", Some(0)).after;
        test.cas("q", None);
        test.make_visible();
        let version = || test.holds(Condition::Version { shard: shard.clone(), lsn: since });
        let prefix = || test.holds(Condition::PrefixUnchanged { prefix: "p/".into(), since });
        assert!(version() && prefix());
        assert!(test.commit(change.clone()).0.is_ok());
        if is_visible {
            test.make_visible();
        }
        assert_eq!((version(), prefix()), (*change.operations[0].shard() != shard, false), "{change:?}");
    }
}

#[test]
fn a_prefix_condition_from_the_future_is_an_error() {
    let test = unflushed(100, 64 << 10);
    let mut commit = Commit::new();
    commit.conditions.push(Condition::PrefixUnchanged { prefix: String::new(), since: Lsn::new(1 << 40) });
    assert!(test.commit(commit).0.unwrap_err().to_string().contains("past the log's end"));
}

#[test]
fn a_prefix_check_in_steps_sees_a_change_behind_it() {
    for (changed, holds) in [("q", true), ("p/0", false)] {
        let test = unflushed(100, 64 << 10);
        for first in (0..600).step_by(100) {
            let create = |commit: Commit, n| commit.append(&name(&format!("p/{n}")), "");
            assert!(test.commit((first..first + 100).fold(Commit::new(), create)).0.is_ok());
        }
        let since = test.wal.appended();
        test.cas("q", None);
        test.make_visible();
        let mut commit = Commit::new();
        commit.conditions.push(Condition::PrefixUnchanged { prefix: "p/".into(), since });
        let mut prefixes = test.writer.prepare(&commit).unwrap();
        prefixes.step(test.log.blocking_view(Whole));
        assert!(!prefixes.is_complete());
        test.cas(changed, Some(0));
        test.make_visible();
        while !prefixes.is_complete() {
            prefixes.step(test.log.blocking_view(Whole));
        }
        let reply = test.writer.commit(commit, prefixes, LOCAL).reply;
        assert_eq!(matches!(reply, Reply::Commit(Outcome::Committed { .. })), holds, "{reply:?}");
    }
}

#[test]
fn w11_only_entries_after_the_format_record_have_metadata() {
    let test = unflushed(100, 64 << 10);
    test.cas("a", None);
    test.make_visible();
    assert_eq!(test.writer.start_format(LOCAL), Ok(test.wal.appended()));
    let later = test.cas("a", Some(0)).after;
    let expected = test.log.memory_bytes() + test.writer.uncommitted.load(Relaxed);
    test.make_visible();
    let metas = [0, 1].map(|n| test.log.read("a", |shard| shard.meta(seqno(n))).unwrap().get());
    assert_eq!(metas, [None, Some(headwater_protocol::EntryMeta::new(later, 0, test.wal.time_ms()))]);
    assert_eq!(test.log.memory_bytes(), expected);
}

#[test]
fn replacing_an_entry_at_the_quota_counts_the_metadata_that_it_adds() {
    let mut test = unflushed(100, 64 << 10);
    test.cas("old", None);
    test.writer.start_format(LOCAL).unwrap();
    test.cas("new", None);
    test.make_visible();
    let mut plan = headwater_node::memory::Plan::default();
    (plan.quota, plan.reserve) = (test.log.memory_bytes(), 200);
    test.writer = test.writer.with_memory(Memory::new(plan));
    let replace =
        |shard| test.commit(Commit::new().append(&name(shard), "y").truncate(&name(shard), seqno(1))).0;
    assert!(matches!(replace("old"), Err(Error::MemoryQuota(_))));
    assert!(matches!(replace("new"), Ok(Outcome::Committed { .. })));
}
