//! Atomic commits, tombstones, snapshots and prefix watches.

use std::thread;

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno, ShardInfo, ShardName};
use headwater_shard_log::{Change, ShardLog, Step, StepKind, Violation};

fn name(shard: &str) -> ShardName {
    ShardName::new(shard).unwrap()
}

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

fn add(kind: StepKind, shard: &str, n: u64) -> Step {
    Step::adding(kind, name(shard), seqno(n), Bytes::from_static(b"abc"))
}

fn append(shard: &str, n: u64) -> Step {
    add(StepKind::Append, shard, n)
}

fn remove(kind: StepKind, shard: &str, first: u64, last: u64) -> Step {
    Step::removing(kind, name(shard), seqno(first), seqno(last))
}

fn info(log: &ShardLog, shard: &str) -> Option<ShardInfo> {
    log.snapshot().info(&name(shard), |_| false)
}

#[test]
fn w9_no_reader_sees_a_part_of_a_commit() {
    const COMMITS: u64 = 2000;
    let shards: Vec<String> = (0..16).map(|n| format!("s{n}")).collect();
    let log = ShardLog::new();
    let head = |shard: &String| log.bounds(shard).map(|bounds| bounds.head.get());
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for n in 0..COMMITS {
                log.record(Lsn::new(8 * (n + 1)), None)
                    .commit(shards.iter().map(|shard| append(shard, n)).collect())
                    .unwrap();
            }
        });
        while !writer.is_finished() {
            let one_by_one: Vec<_> = shards.iter().map(head).collect();
            assert!(one_by_one.is_sorted(), "{one_by_one:?}");
            let snapshot = log.snapshot();
            for shard in &shards {
                assert_eq!(
                    snapshot.info(&name(shard), |_| false).map_or(Lsn::ZERO, |info| info.lsn),
                    snapshot.lsn()
                );
            }
        }
    });
    assert!(shards.iter().all(|shard| head(shard) == Some(COMMITS - 1)));
}

#[test]
fn w10_a_tombstone_accepts_only_a_recreation_above_its_head() {
    let deleted = || {
        let log = ShardLog::new();
        log.record(Lsn::new(8), None).commit(vec![append("a", 0), append("a", 1), append("b", 0)]).unwrap();
        log.record(Lsn::new(16), None).commit(vec![remove(StepKind::Delete, "a", 0, 1)]).unwrap();
        log
    };
    let log = deleted();
    assert_eq!(info(&log, "a"), Some(ShardInfo::tombstone(name("a"), seqno(1), Lsn::new(16))));
    assert_eq!((log.head("a"), log.deleted(), log.format()), (None, Lsn::new(16), 2));
    assert_eq!((log.len(), log.tombstones(), log.entries(), log.data_bytes()), (1, 1, 1, 3));
    assert_eq!(log.shards("", None, 10).0, [name("b")]);
    assert_eq!(log.names("", None, 1), (vec![name("a")], true));

    let first_write = Change::Append { shard: name("a"), seqno: Seqno::ZERO, data: Bytes::new() };
    assert!(matches!(log.apply(first_write, Lsn::new(24)), Err(Violation::NotNext { .. })));
    let misfits = [
        append("a", 2),
        add(StepKind::Recreate, "a", 1),
        add(StepKind::Recreate, "b", 1),
        add(StepKind::Recreate, "c", 1),
        remove(StepKind::Delete, "a", 0, 1),
        remove(StepKind::Delete, "b", 0, 1),
        remove(StepKind::Truncate, "b", 0, 0),
    ];
    for step in misfits {
        assert!(deleted().record(Lsn::new(24), None).commit(vec![step.clone()]).is_err(), "{step:?}");
    }
    let steps = vec![
        add(StepKind::Recreate, "a", 7),
        append("a", 8),
        append("a", 9),
        remove(StepKind::Truncate, "a", 7, 7),
    ];
    log.record(Lsn::new(24), None).commit(steps).unwrap();
    assert_eq!(info(&log, "a"), Some(ShardInfo::new(name("a"), seqno(8), seqno(9), Lsn::new(24), 6)));
    assert_eq!((log.len(), log.tombstones(), log.entries(), log.data_bytes()), (2, 0, 3, 9));
}

#[test]
fn a_prefix_watch_notes_each_changed_shard_once_and_is_bounded() {
    let log = ShardLog::new();
    let watch = log.watch_prefix("p/");
    log.record(Lsn::new(8), None).commit(vec![append("q", 0)]).unwrap();
    assert!(watch.is_quiet());
    log.record(Lsn::new(16), None)
        .commit(vec![append("p/b", 0), append("p/a", 0), append("p/b", 1)])
        .unwrap();
    assert_eq!(watch.take(1), Some(vec![name("p/b")]));
    assert_eq!(watch.take(9), Some(vec![name("p/a")]));
    log.apply(Change::Truncate { shard: name("p/b"), cut: seqno(1) }, Lsn::new(24)).unwrap();
    log.install_tombstone(name("p/a"), seqno(0), Lsn::new(32));
    assert_eq!(watch.take(9), Some(vec![name("p/a"), name("p/b")]));

    log.record(Lsn::new(40), None)
        .commit((0..=100_000).map(|n| append(&format!("p/{n}"), 0)).collect())
        .unwrap();
    assert!(!watch.is_quiet());
    assert_eq!(watch.take(9), None);
    assert!(watch.is_quiet());
}

#[test]
fn replaying_older_changes_does_not_lower_a_snapshots_lsn() {
    let log = ShardLog::new();
    log.install(name("copied late"), Seqno::ZERO, Lsn::new(800), [Bytes::new()].into());
    // Enough shards to share every map with it.
    log.record(Lsn::new(8), None)
        .replaying()
        .commit((0..5000).map(|n| append(&n.to_string(), 0)).collect())
        .unwrap();
    assert_eq!(log.snapshot().lsn(), Lsn::new(800));
}
