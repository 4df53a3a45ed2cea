//! Hand-built histories: a correct one, and one violation of each kind.

mod feeds;

use headwater_protocol::Served;
use headwater_protocol::commit::Condition;

use super::*;

fn name(name: &str) -> ShardName {
    ShardName::new(&format!("{MODELLED}{name}")).unwrap()
}

fn seqno(number: u64) -> Seqno {
    Seqno::new(number).unwrap()
}

fn entry(number: u64, data: &'static str) -> Entry {
    Entry { seqno: seqno(number), data: data.into() }
}

/// A live shard whose entries have two bytes each.
fn live(shard: &str, lo: u64, head: u64, lsn: u64) -> ShardInfo {
    ShardInfo::new(name(shard), seqno(lo), seqno(head), Lsn::new(lsn), 2 * (head - lo + 1))
}

fn ended(commit: Commit, end: End) -> What {
    What::Commit { commit, end, was_unknown: false }
}

fn committed(commit: Commit, lsn: u64) -> What {
    ended(commit, End::Committed { lsn: Lsn::new(lsn), effects: None })
}

fn conflict(commit: Commit, condition: u32, head: u64, deleted: bool) -> What {
    let failure = Failure::Conflict { condition, head: Some(seqno(head)), deleted };
    ended(commit, End::Conflict { failure, lsn: Lsn::ZERO })
}

fn read(follows: Option<u64>, lsn: u64, seen: Seen) -> What {
    let reflects = Reflects { lsn: Lsn::new(lsn), served: Served::Shard };
    What::Read { follows: follows.map(Lsn::new), seen, reflects }
}

fn head(shard: &str, entry: Option<Entry>) -> Seen {
    Seen::Head { shard: name(shard), entry }
}

fn heads(a: ShardInfo, b: ShardInfo) -> Seen {
    Seen::Heads(vec![(name("a"), Some(a)), (name("b"), Some(b))])
}

fn list(shards: Vec<ShardInfo>, with_deleted: bool) -> Seen {
    Seen::List { after: String::new(), with_deleted, shards, more: false }
}

fn scan(entries: Vec<Entry>, more: bool) -> Seen {
    Seen::Scan { shard: name("a"), from: Seqno::ZERO, entries, more }
}

fn tail(entries: Vec<Entry>, more: bool) -> Seen {
    Seen::Tail { shard: name("a"), limit: 1, entries, more }
}

fn watched(shard: &str, number: u64, data: &'static str) -> What {
    What::Watch(Watched::Entry(name(shard), entry(number, data)))
}

fn gap(shard: &str, first: u64, last: u64) -> What {
    What::Watch(Watched::Gap(name(shard), seqno(first)..=seqno(last)))
}

fn deleted(shard: &str, head: u64) -> What {
    What::Watch(Watched::Deleted(name(shard), seqno(head)))
}

fn complete(lsn: u64) -> What {
    What::Watch(Watched::Complete(Lsn::new(lsn)))
}

fn appended(data: &'static str, number: u64) -> What {
    What::Append { data: data.into(), seqno: seqno(number), was_unknown: false }
}

fn appends(entries: Vec<Entry>) -> What {
    read(
        None,
        20,
        Seen::Scan { shard: ShardName::new(APPENDED).unwrap(), from: Seqno::ZERO, entries, more: false },
    )
}

fn delete_b() -> What {
    committed(Commit::new().truncate(&name("a"), seqno(1)).delete(&name("b")), 30)
}

/// Two commits that append to `a` and `b`, at LSNs 10 and 20, followed by `later`. Call `n` takes second `n`.
fn history(later: Vec<What>) -> Vec<Arc<Call>> {
    let (a, b) = (name("a"), name("b"));
    let first = committed(Commit::new().if_head(&a, None).append(&a, "a0").append(&b, "b0"), 10);
    let second = committed(Commit::new().append(&a, "a1").append(&b, "b1"), 20);
    let call = |(n, what)| {
        let began = Duration::from_secs(n);
        Arc::new(Call { who: "test".into(), began, ended: began + Duration::from_millis(500), what })
    };
    (0..).zip([first, second].into_iter().chain(later)).map(call).collect()
}

fn rules(calls: &[Arc<Call>]) -> Vec<Rule> {
    check::check(calls, &[], false).1.iter().map(|violation| violation.rule).collect()
}

fn assert_each_violates<const N: usize>(rule: Rule, cases: [(&str, Vec<What>); N]) {
    for (case, later) in cases {
        assert_eq!(rules(&history(later)), [rule], "{case}");
    }
}

#[test]
fn truncated_entries_may_count_only_if_nodes_evict() {
    let accepted_sizes = |evicts| {
        Vec::from_iter((0..8).filter(|data_bytes| {
            let mut truncated = live("a", 1, 1, 30);
            truncated.data_bytes = *data_bytes;
            let calls = history(vec![delete_b(), read(None, 30, list(vec![truncated], false))]);
            check::check(&calls, &[], evicts).1.is_empty()
        }))
    };
    assert_eq!(accepted_sizes(false), [2]);
    assert_eq!(accepted_sizes(true), [2, 3, 4]);
}

#[test]
fn deleted_entries_never_count() {
    let accepted_sizes = |state: ShardInfo| {
        Vec::from_iter((0..8).filter(|data_bytes| {
            let mut reported = state.clone();
            reported.data_bytes = *data_bytes;
            let recreate = committed(Commit::new().recreate(&name("b"), seqno(2), "b2"), 40);
            let seen = Seen::Heads(vec![(name("b"), Some(reported))]);
            let mut later = vec![delete_b(), read(None, state.lsn.get(), seen)];
            later.insert(if state.deleted { 2 } else { 1 }, recreate);
            check::check(&history(later), &[], true).1.is_empty()
        }))
    };
    assert_eq!(accepted_sizes(ShardInfo::tombstone(name("b"), seqno(1), Lsn::new(30))), [0]);
    assert_eq!(accepted_sizes(live("b", 2, 2, 40)), [2]);
}

#[test]
fn a_correct_history_passes() {
    let (a, b) = (name("a"), name("b"));
    let effects = Some(vec![Effect::Appended(seqno(5))]);
    let calls = history(vec![
        read(None, 20, heads(live("a", 0, 1, 20), live("b", 0, 1, 20))),
        read(Some(0), 15, heads(live("a", 0, 0, 10), live("b", 0, 0, 10))),
        read(None, 20, scan(vec![entry(0, "a0")], true)),
        read(None, 20, tail(vec![entry(1, "a1")], true)),
        conflict(Commit::new().if_head(&a, Some(seqno(1))).if_head(&b, None), 1, 1, false),
        watched("a", 0, "a0"),
        watched("b", 0, "b0"),
        complete(10),
        delete_b(),
        read(None, 30, list(vec![live("a", 1, 1, 30)], false)),
        // A lagging RO may serve what has not changed.
        read(None, 20, head("a", Some(entry(1, "a1")))),
        conflict(Commit::new().if_head(&b, Some(seqno(1))), 0, 1, true),
        ended(Commit::new().append(&b, "b2"), End::Rejected),
        ended(Commit::new().append(&a, "a2"), End::OverQuota),
        watched("a", 1, "a1"),
        gap("b", 1, 1),
        deleted("b", 1),
        complete(30),
        ended(Commit::new().recreate(&b, seqno(5), "b5"), End::Committed { lsn: Lsn::new(40), effects }),
        gap("b", 2, 4),
        watched("b", 5, "b5"),
        complete(40),
        appended("x", 0),
        appended("x", 0),
        appends(vec![entry(0, "x")]),
    ]);
    let (counts, violations) = check::check(&calls, &[], false);
    assert_eq!(violations, []);
    assert_eq!((counts.committed, counts.deletions, counts.recreations, counts.conflicts), (4, 1, 1, 2));
}

#[test]
fn a_read_must_show_all_of_a_commit_or_nothing() {
    let refused = |end| ended(Commit::new().append(&name("a"), "a2"), end);
    let shows_refused = || read(None, 30, head("a", Some(entry(2, "a2"))));
    let mut wrong_data = live("a", 0, 1, 20);
    wrong_data.head_data = Some("a0".into());
    assert_each_violates(
        Rule::Snapshot,
        [
            ("heads, in part", vec![read(Some(0), 20, heads(live("a", 0, 1, 20), live("b", 0, 0, 10)))]),
            ("heads, ahead", vec![read(Some(0), 10, heads(live("a", 0, 1, 20), live("b", 0, 1, 20)))]),
            ("heads, data", vec![read(None, 20, heads(wrong_data, live("b", 0, 1, 20)))]),
            ("list, in part", vec![read(Some(0), 10, list(vec![live("a", 0, 0, 10)], false))]),
            ("lost tombstone", vec![delete_b(), read(None, 30, list(vec![live("a", 1, 1, 30)], true))]),
            ("lost deletion", vec![delete_b(), read(None, 30, head("b", Some(entry(1, "b1"))))]),
            ("lost truncate", vec![delete_b(), read(None, 30, scan(vec![entry(0, "a0")], true))]),
            ("lost append", vec![read(None, 20, scan(vec![entry(0, "a0")], false))]),
            ("tail from the start", vec![read(None, 20, tail(vec![entry(0, "a0")], true))]),
            ("tail without more", vec![read(None, 20, tail(vec![entry(1, "a1")], false))]),
            ("written over the quota", vec![refused(End::OverQuota), shows_refused()]),
            ("written despite an error", vec![refused(End::NotWritten), shows_refused()]),
        ],
    );
}

#[test]
fn a_read_must_not_go_back() {
    let old_b = |follows| read(follows, 10, head("b", Some(entry(0, "b0"))));
    assert_each_violates(Rule::Stale, [("strong", vec![old_b(None)]), ("eventual", vec![old_b(Some(20))])]);

    // While the second commit is in flight, a read may miss it, unless an earlier read has seen a part of it.
    let in_flight = |later| {
        let mut calls = history(later);
        let commit = calls.remove(1);
        calls.push(Arc::new(Call { ended: Duration::from_secs(60), ..Call::clone(&commit) }));
        rules(&calls)
    };
    let new_a = || read(None, 20, head("a", Some(entry(1, "a1"))));
    assert_eq!(in_flight(vec![old_b(None), new_a()]), []);
    assert_eq!(in_flight(vec![new_a(), old_b(None)]), [Rule::Stale]);
}

#[test]
fn commits_must_follow_real_time() {
    let other = |lsn| committed(Commit::new().append(&name("c"), "c0"), lsn);
    assert_each_violates(
        Rule::Order,
        [
            ("below an acknowledged LSN", vec![other(15)]),
            ("the same LSN", vec![other(20)]),
            ("seen before it was sent", vec![read(None, 30, head("c", Some(entry(0, "c0")))), other(30)]),
        ],
    );
}

#[test]
fn an_invalid_commit_must_not_take_effect() {
    let (a, b) = (name("a"), name("b"));
    let after_deletion = |commit| vec![delete_b(), committed(commit, 40)];
    let with = |condition| {
        let mut commit = Commit::new().append(&a, "a2");
        commit.conditions.push(condition);
        vec![committed(commit, 30)]
    };
    let effects = Some(vec![Effect::Removed(2)]);
    assert_each_violates(
        Rule::Commit,
        [
            ("head", with(Condition::Head { shard: b.clone(), expected: Some(seqno(0)) })),
            ("version", with(Condition::Version { shard: b.clone(), lsn: Lsn::new(10) })),
            ("prefix", with(Condition::PrefixUnchanged { prefix: MODELLED.into(), since: Lsn::new(10) })),
            ("validation", vec![committed(Commit::new().if_head(&a, Some(seqno(0))), 10)]),
            (
                "cut above the head",
                vec![committed(Commit::new().append(&b, "b2").truncate(&a, seqno(2)), 30)],
            ),
            (
                "effects",
                vec![ended(
                    Commit::new().truncate(&a, seqno(1)),
                    End::Committed { lsn: Lsn::new(30), effects },
                )],
            ),
            ("stale head", after_deletion(Commit::new().if_head(&b, Some(seqno(1))).append(&a, "a2"))),
            ("stale first write", after_deletion(Commit::new().if_head(&b, None).append(&b, "b0"))),
            ("append to a tombstone", after_deletion(Commit::new().append(&b, "b2"))),
            ("begin on a tombstone", after_deletion(Commit::new().begin(&b, seqno(9), "b9"))),
            ("recreation at the old head", after_deletion(Commit::new().recreate(&b, seqno(1), "b1"))),
            ("recreation of a live shard", vec![committed(Commit::new().recreate(&b, seqno(9), "b9"), 30)]),
        ],
    );
}

#[test]
fn a_refusal_must_be_justified() {
    let (a, b) = (name("a"), name("b"));
    let expects = |head| Commit::new().if_head(&a, Some(seqno(head))).append(&a, "a2");
    assert_each_violates(
        Rule::Refusal,
        [
            ("the condition holds", vec![conflict(expects(1), 0, 0, false)]),
            ("another head", vec![conflict(expects(0), 0, 2, false)]),
            ("not deleted", vec![conflict(expects(0), 0, 1, true)]),
            ("not the first", vec![conflict(expects(0).if_head(&b, None), 1, 1, false)]),
            ("invalid only later", vec![ended(Commit::new().append(&b, "b2"), End::Rejected), delete_b()]),
            ("a deletion over the quota", vec![ended(Commit::new().delete(&b), End::OverQuota)]),
        ],
    );
}

#[test]
fn a_watch_must_neither_miss_nor_repeat() {
    let resumed = What::Watch(Watched::Resumed);
    assert_each_violates(
        Rule::Watch,
        [
            ("missed", vec![watched("a", 1, "a1")]),
            ("repeated", vec![watched("a", 0, "a0"), resumed, watched("a", 0, "a0")]),
            ("other data", vec![watched("a", 0, "b0")]),
            ("gap over an entry", vec![delete_b(), gap("a", 0, 1)]),
            ("gap before the removal", vec![gap("a", 0, 0), delete_b()]),
            ("not deleted", vec![watched("a", 0, "a0"), deleted("a", 0)]),
            ("deleted with a silent gap", vec![delete_b(), deleted("b", 1)]),
            ("deleted twice", vec![delete_b(), gap("b", 0, 1), deleted("b", 1), deleted("b", 1)]),
            ("complete with a part", vec![watched("a", 0, "a0"), complete(10)]),
            ("failed", vec![What::Watch(Watched::Failed("history changed".into()))]),
        ],
    );
}

#[test]
fn an_idempotent_append_must_land_once() {
    assert_each_violates(
        Rule::Once,
        [
            ("two seqnos", vec![appended("x", 0), appended("x", 1)]),
            ("one seqno for two", vec![appended("x", 0), appended("y", 0)]),
            ("an unacknowledged copy", vec![appended("x", 1)]),
            ("a later copy", vec![appended("x", 0), appends(vec![entry(0, "x"), entry(1, "x")])]),
            ("skipped", vec![appended("x", 0), appended("y", 1), appends(vec![entry(1, "y")])]),
            ("lost", vec![appended("x", 0), appends(vec![])]),
        ],
    );
}

#[test]
fn calls_that_an_unsettled_write_may_have_affected_are_not_checked() {
    let depends = committed(Commit::new().if_head(&name("a"), Some(seqno(2))).append(&name("a"), "a3"), 40);
    let calls = history(vec![read(None, 30, head("a", Some(entry(2, "a2")))), depends]);
    let (counts, violations) = check::check(&calls, &[Duration::from_secs(2)], false);
    assert_eq!((counts.committed, counts.unsettled, violations), (2, 1, vec![]));
    assert_eq!(check::check(&calls, &[Duration::from_secs(4)], false).1.len(), 1);
}

#[test]
fn an_entry_always_has_the_metadata_of_its_commit() {
    let report = |shard, number, meta| What::Meta { shard: name(shard), seqno: seqno(number), meta };
    let meta = |lsn, step, time_ms| Some(EntryMeta::new(Lsn::new(lsn), step, time_ms));
    let a1 = || report("a", 1, meta(20, 0, 7));
    let after_no_change =
        committed(Commit::new().truncate(&name("a"), seqno(0)).append(&name("a"), "a2"), 30);
    let correct = vec![
        report("a", 0, None),
        a1(),
        report("b", 1, meta(20, 1, 7)),
        after_no_change,
        report("a", 2, meta(30, 0, 6)),
    ];
    assert_eq!(rules(&history(correct)), []);
    for wrong in [
        report("a", 0, meta(20, 0, 7)),
        report("b", 1, meta(20, 0, 7)),
        report("a", 1, meta(20, 0, 8)),
        report("a", 1, None),
        report("b", 1, None),
    ] {
        assert_eq!(rules(&history(vec![wrong.clone(), a1()])), [Rule::Meta], "{wrong:?}");
    }
}
