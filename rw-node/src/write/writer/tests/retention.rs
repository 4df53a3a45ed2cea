//! Retention's truncates, against the changes that follow their planning.

use headwater_node::reserved::policies::{Policies, PolicyChange};
use headwater_protocol::commit::{Commit, Outcome};
use headwater_protocol::retention::RetentionPolicy;

use super::*;

fn in_format_3() -> Unflushed {
    let log = ShardLog::new();
    log.record(Lsn::new(8), Some(1)).start_meta();
    unflushed_on(log, 100, 64 << 10)
}

fn set(test: &Unflushed, prefix: &str, entries: u64) -> Decided {
    test.writer
        .change_policies(PolicyChange::set(RetentionPolicy::new(prefix).with_max_entries(entries)), LOCAL)
}

#[test]
fn t3_truncates_yield_to_uncommitted_policies_and_deletions() {
    let (test, shards) = (in_format_3(), ["kept", "deleted", "recreated"]);
    for (shard, expected) in shards.into_iter().flat_map(|shard| [(shard, None), (shard, Some(0))]) {
        test.cas(shard, expected);
    }
    let planned = set(&test, "", 1).after;
    test.make_visible();
    let truncates =
        shards.iter().fold(Commit::new(), |commit, shard| commit.truncate(&name(shard), seqno(1))).operations;
    let changed = set(&test, "kept", 9).after;
    let decided = test.writer.expire(planned, truncates.clone(), LOCAL);
    assert!(matches!(decided.reply, Reply::Commit(Outcome::Conflict { .. })));
    assert_eq!((decided.after, test.wal.appended()), (changed, changed));
    // W4: that nothing changes depends on the uncommitted policies too.
    assert_eq!((set(&test, "kept", 9).after, test.wal.appended()), (changed, changed));

    let commit = Commit::new().delete(&name("deleted")).delete(&name("recreated")).recreate(
        &name("recreated"),
        seqno(2),
        "x",
    );
    test.writer.commit(commit.clone(), test.writer.prepare(&commit).unwrap(), LOCAL);
    assert_eq!(test.writer.expire(changed, truncates, LOCAL).basis, Basis::Record);
    test.make_visible();
    assert_eq!(shards.map(|shard| test.log.bounds(shard).map(|now| now.lo.get())), [Some(1), None, Some(2)]);
}

#[test]
fn a_repeated_change_waits_for_its_own_commit_mode_and_starts_no_pass() {
    let test = in_format_3();
    let change = || PolicyChange::set(RetentionPolicy::new("a"));
    let first = test.writer.change_policies(change(), LOCAL).after;
    let repeated =
        test.writer.change_policies(change(), CommitCondition { mode: CommitMode::Flushed(1), ..LOCAL });
    assert!(repeated.after > first);
    assert_eq!(*test.writer.policies_changed.borrow(), first);
    assert_eq!(
        repeated.reply,
        Reply::Commit(Outcome::Committed { lsn: repeated.after, effects: Vec::new() })
    );
}

#[test]
fn undated_entries_age_from_the_first_age_limit() {
    let test = in_format_3();
    set(&test, "", 1);
    let [(first, undated), (_, later)] = ["a", "b"].map(|prefix| {
        let age = std::time::Duration::from_millis(2);
        std::thread::sleep(age);
        let before = headwater_wal::now_ms();
        test.writer.change_policies(PolicyChange::set(RetentionPolicy::new(prefix).with_max_age(age)), LOCAL);
        test.make_visible();
        (before, Policies::load(&test.log).unwrap().0.undated_ms)
    });
    assert!(undated >= first && later == undated, "{first} {undated} {later}");
}

#[test]
fn t6_an_expiry_is_ordered_with_the_uncommitted_writes_of_its_names() {
    let (test, shards) = (in_format_3(), ["reused", "recreated", "deleted again", "expired"]);
    let commit =
        |commit: Commit| test.writer.commit(commit.clone(), test.writer.prepare(&commit).unwrap(), LOCAL);
    let recreate = |shard| Commit::new().recreate(&name(shard), seqno(1), "x");
    let due = shards.map(name).map(|shard| {
        let lsn = commit(Commit::new().append(&shard, "x").delete(&shard)).after;
        (Step::expiring(shard, seqno(0), 0), lsn)
    });
    commit(recreate("deleted again").delete(&name("deleted again")));
    test.make_visible();
    commit(recreate("recreated"));
    let expire = |version| test.writer.expire_tombstones(Lsn::new(version), due.to_vec(), LOCAL);
    assert!(matches!(expire(8).reply, Reply::Commit(Outcome::Conflict { .. })));
    let lsn = expire(0).after;
    assert_eq!((expire(0).basis, test.wal.appended()), (Basis::State, lsn));
    // W4.
    let refused = commit(recreate("expired"));
    assert_eq!((refused.reply.error(), refused.after), (Some(&Error::UnknownShard), lsn));
    assert_eq!(test.cas("reused", None).basis, Basis::Record);
    test.make_visible();
    let state =
        |shard| test.log.snapshot().info(&name(shard), |_| false).map(|it| (it.head.get(), it.deleted));
    assert_eq!(shards.map(state), [Some((0, false)), Some((1, false)), Some((1, true)), None]);
}
