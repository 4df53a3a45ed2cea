//! What a checkpoint takes out of a state, puts into one, and replays over it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{Applied, Bounds, Change, ShardLog, Violation};

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

fn name(shard: &str) -> ShardName {
    ShardName::new(shard).unwrap()
}

fn append(shard: &str, n: u64, data: &'static str) -> Change {
    Change::Append { shard: name(shard), seqno: seqno(n), data: data.into() }
}

fn truncate(shard: &str, cut: u64) -> Change {
    Change::Truncate { shard: name(shard), cut: seqno(cut) }
}

fn install(log: &ShardLog, lo: u64, lsn: u64, entries: &[&'static str]) -> bool {
    let entries = entries.iter().map(|data| Bytes::from(*data)).collect();
    log.install(name("a"), seqno(lo), Lsn::new(lsn), entries)
}

fn visited(log: &ShardLog, from: u64) -> Option<(Bounds, Vec<Bytes>)> {
    log.visit("a", seqno(from), |bounds, entries| (bounds, entries.cloned().collect()))
}

#[test]
fn an_installed_shard_is_as_if_it_had_been_written() {
    let log = ShardLog::new();
    assert!(install(&log, 3, 40, &["x", "", "yz"]));
    let written = ShardLog::new();
    for (n, data) in ["x", "", "yz"].into_iter().enumerate() {
        written.apply(append("a", 3 + n as u64, data), Lsn::new(40)).unwrap();
    }
    assert_eq!(log.digest(), written.digest());
    assert_eq!(log.bounds("a"), written.bounds("a"));
    assert_eq!(log.shards("", None, 10), written.shards("", None, 10));
    assert_eq!((log.len(), log.entries(), log.data_bytes()), (1, 3, 3));
    log.apply(append("a", 6, "z"), Lsn::new(48)).unwrap();
    assert_eq!(log.bounds("a"), Some(Bounds { lo: seqno(3), head: seqno(6), lsn: Lsn::new(48) }));
}

#[test]
fn only_a_newer_shard_is_installed() {
    let log = ShardLog::new();
    assert!(install(&log, 0, 40, &["one", "two"]));
    for lsn in [8, 40] {
        assert!(!install(&log, 0, lsn, &["other"]));
        assert_eq!(visited(&log, 0).unwrap().1, ["one", "two"]);
        assert_eq!((log.len(), log.entries(), log.data_bytes()), (1, 2, 6));
    }
    assert!(install(&log, 1, 41, &["2", "3", "4"]));
    assert_eq!(visited(&log, 0).unwrap().1, ["2", "3", "4"]);
    assert_eq!((log.len(), log.entries(), log.data_bytes()), (1, 3, 3));
    assert_eq!(log.bounds("a"), Some(Bounds { lo: seqno(1), head: seqno(3), lsn: Lsn::new(41) }));
}

#[tokio::test]
async fn who_watches_hears_of_an_installed_shard() {
    let log = ShardLog::new();
    let mut watch = log.watch(&name("a"));
    let changed = async |watch: &mut headwater_shard_log::Watch| {
        tokio::select! {
            biased;
            () = watch.changed() => true,
            () = std::future::ready(()) => false,
        }
    };
    for (lsn, heard) in [(8, true), (16, true), (16, false)] {
        assert_eq!(install(&log, 0, lsn, &["x"]), heard);
        assert_eq!(changed(&mut watch).await, heard, "{lsn}");
    }
}

#[test]
#[should_panic(expected = "a shard has at least one entry")]
fn an_empty_shard_is_none() {
    install(&ShardLog::new(), 0, 8, &[]);
}

#[test]
#[should_panic(expected = "2 entries starting at 9223372036854775807 exceed the largest seqno")]
fn no_shard_passes_the_largest_seqno() {
    assert!(install(&ShardLog::new(), i64::MAX as u64, 8, &["last"]));
    install(&ShardLog::new(), i64::MAX as u64, 8, &["last", "too many"]);
}

#[test]
fn replay_passes_over_what_a_shard_has() {
    let log = ShardLog::new();
    assert!(install(&log, 1, 40, &["one", "two"]));
    let digest = log.digest();
    // They do not fit, and need not.
    for change in [append("a", 0, "zero"), append("a", 2, "two"), truncate("a", 1), append("a", 9, "nine")] {
        for lsn in [8, 40] {
            assert_eq!(log.replay(change.clone(), Lsn::new(lsn)), Ok(None));
        }
    }
    assert_eq!(log.digest(), digest);
    let violation = Violation::NotNext { shard: name("a"), seqno: seqno(9), head: seqno(2) };
    assert_eq!(log.replay(append("a", 9, "nine"), Lsn::new(41)), Err(violation));
    assert_eq!(log.replay(append("a", 3, "three"), Lsn::new(41)), Ok(Some(Applied { removed: 0 })));
    assert_eq!(log.replay(truncate("a", 3), Lsn::new(48)), Ok(Some(Applied { removed: 2 })));
    // A shard that it does not have is written, whatever the others' LSNs.
    assert_eq!(log.replay(append("b", 0, "b"), Lsn::new(8)), Ok(Some(Applied { removed: 0 })));
    assert_eq!(log.replay(truncate("c", 0), Lsn::new(8)), Err(Violation::NeverWritten { shard: name("c") }));
    assert_eq!((log.len(), log.entries(), log.data_bytes()), (2, 2, 6));
}

#[test]
fn a_visit_sees_the_entries_from_somewhere_on() {
    let log = ShardLog::new();
    assert_eq!(visited(&log, 0), None);
    assert!(install(&log, 3, 40, &["3", "4", "5"]));
    let bounds = Bounds { lo: seqno(3), head: seqno(5), lsn: Lsn::new(40) };
    for (from, expected) in
        [(0, &["3", "4", "5"][..]), (3, &["3", "4", "5"]), (5, &["5"]), (6, &[]), (u64::MAX >> 1, &[])]
    {
        let (seen, entries) = visited(&log, from).unwrap();
        assert_eq!(seen, bounds);
        assert_eq!(entries, expected, "from {from}");
    }
}

/// Readers beside a thread that replaces a shard by newer ones find one or the other, never a mixture.
#[test]
fn a_shard_is_replaced_at_one_instant() {
    const TIMES: u64 = 5_000;
    let (log, done) = (ShardLog::new(), AtomicBool::new(false));
    let entries = |lsn: u64| -> VecDeque<Bytes> {
        (0..1 + lsn % 5).map(|_| Bytes::copy_from_slice(&lsn.to_le_bytes())).collect()
    };
    log.install(name("a"), seqno(0), Lsn::ZERO, entries(0));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::SeqCst) {
                let (bounds, seen) = visited(&log, 0).unwrap();
                assert_eq!(entries(bounds.lsn.get()), seen);
                assert_eq!(bounds.lo, seqno(bounds.lsn.get()));
            }
        });
        let all = (1..TIMES).all(|lsn| log.install(name("a"), seqno(lsn), Lsn::new(lsn), entries(lsn)));
        done.store(true, Ordering::SeqCst);
        assert!(all);
    });
    assert_eq!((log.len(), log.entries()), (1, 1 + (TIMES - 1) % 5));
}
