//! Correct and incorrect feeds.

use headwater_protocol::feed::ChangeKind::{Append, Delete, Truncate};

use super::*;

/// The changes of [`history`] and [`delete_b`], by their data or as `-a` and `-b`.
fn changes(names: &str) -> Vec<FeedChange> {
    let change = |text: &str| {
        let (kind, shard, number, lsn) = match text.split_at(1) {
            ("-", "a") => (Truncate, "a", 0, 30),
            ("-", shard) => (Delete, shard, 1, 30),
            (shard, "0") => (Append, shard, 0, 10),
            (shard, _) => (Append, shard, 1, 20),
        };
        let meta = EntryMeta::new(Lsn::new(lsn), (shard == "b").into(), 7);
        let data = if kind == Append { text.to_owned().into() } else { Bytes::new() };
        FeedChange::new(kind, name(shard), seqno(number), data, Some(meta))
    };
    names.split_whitespace().map(change).collect()
}

fn edited(names: &str, lsn: u64, edit: fn(&mut FeedChange)) -> What {
    let mut changes = changes(names);
    changes.iter_mut().for_each(edit);
    What::Feed(FeedStep::Batch { changes, lsn: Lsn::new(lsn), caught_up: true })
}

fn batch(names: &str, lsn: u64) -> What {
    edited(names, lsn, |_| {})
}

fn unordered(names: &str, lsn: u64) -> What {
    edited(names, lsn, |change| change.meta = None)
}

fn part(names: &str) -> What {
    What::Feed(FeedStep::Part(changes(names)))
}

fn after(lsn: u64) -> What {
    What::Feed(FeedStep::Started { after: Some(Lsn::new(lsn)), is_strong: false })
}

fn strong() -> What {
    What::Feed(FeedStep::Started { after: None, is_strong: true })
}

fn resumed(is_strong: bool) -> What {
    What::Feed(FeedStep::Resumed { is_strong })
}

fn gap(shard: &str, last: u64, is_certain: bool) -> What {
    let mut gap = FeedGap::default();
    (gap.shards, gap.is_certain) = (vec![(name(shard), seqno(last))], is_certain);
    What::Feed(FeedStep::Gap(gap))
}

fn format_3() -> What {
    What::Meta { shard: name("a"), seqno: seqno(0), meta: changes("a0")[0].meta }
}

/// Checks the steps after the start of an `eventual` feed from the beginning.
fn violations(mut steps: Vec<What>) -> Vec<Violation> {
    steps.insert(0, What::Feed(FeedStep::Started { after: None, is_strong: false }));
    check::check(&history(steps), &[], false).1
}

#[test]
fn correct_feeds_pass() {
    let delete_a = committed(Commit::new().delete(&name("a")), 40);
    for steps in [
        vec![part("a0"), resumed(true), batch("b0 a1 b1", 25), delete_b(), batch("-a -b", 30)],
        vec![unordered("a0 a1", 0), unordered("b0 b1", 25)],
        vec![strong(), delete_b(), batch("a1 -a -b", 30)],
        vec![batch("a0 b0", 10), delete_b(), gap("b", 1, true), batch("a1 -a -b", 30)],
        vec![after(20), delete_b(), gap("b", 1, false), batch("-a -b", 30)],
        vec![
            after(10),
            resumed(true),
            delete_b(),
            delete_a.clone(),
            gap("a", 1, true),
            gap("b", 1, true),
            batch("", 10),
            resumed(false),
            batch("a1 b1", 20),
        ],
        vec![format_3(), after(20), delete_b(), delete_a, batch("-b", 30)],
        vec![delete_b(), unordered("a1", 35)],
    ] {
        assert_eq!(violations(steps), []);
    }
}

#[test]
fn incorrect_feeds_fail() {
    let first = || batch("a0 b0", 10);
    for (why, steps) in [
        ("out of order", vec![batch("b0 a0", 10)]),
        ("out of order", vec![batch("a0 a1 b0 b1", 20)]),
        ("out of order", vec![unordered("b0 a0", 15)]),
        ("repeated", vec![part("a0"), resumed(false), first()]),
        (
            "passed its commit",
            vec![delete_b(), gap("b", 1, true), batch("a0", 10), resumed(false), part("b0")],
        ),
        ("repeated", vec![after(10), first()]),
        ("matches no commit", vec![edited("a0 b0", 10, |change| change.data = "x".into())]),
        ("matches no commit", vec![edited("a0", 20, |change| change.meta = changes("a1")[0].meta)]),
        ("matches no commit", vec![after(20), batch("-a", 30)]),
        ("matches no commit", vec![after(20), delete_b(), edited("-a", 30, |change| change.kind = Delete)]),
        ("b is missing", vec![batch("a0", 10), batch("b0", 10)]),
        ("a is missing", vec![batch("b0 a1 b1", 20)]),
        ("b is missing", vec![first(), delete_b(), batch("a1 -a -b", 30)]),
        ("b is missing", vec![delete_b(), after(10), batch("a1 -a -b", 30)]),
        ("latest removal", vec![format_3(), after(20), delete_b(), batch("-a", 30)]),
        ("position precedes", vec![batch("a0 b0 a1 b1", 10)]),
        ("removed before the request", vec![delete_b(), strong(), part("a0")]),
        ("no removal", vec![gap("b", 1, false), delete_b()]),
        ("no removal", vec![delete_b(), gap("a", 1, true)]),
        ("no removal", vec![delete_b(), strong(), gap("b", 1, true)]),
        ("passed all entries", vec![first(), delete_b(), gap("a", 0, true)]),
        ("caught up, but", vec![strong(), first()]),
        ("caught up, but", vec![first(), resumed(true), batch("", 10)]),
        ("failed", vec![What::Feed(FeedStep::Failed("lost history".into()))]),
    ] {
        let found = violations(steps.clone());
        let is_expected = matches!(&found[..], [one] if one.rule == Rule::Feed && one.what.contains(why));
        assert!(is_expected, "{why}: {found:?} in {steps:?}");
    }
}
