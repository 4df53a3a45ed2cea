//! Finding what has changed (C5), also after its tombstone has expired (T8).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::feed::{ChangeKind, Cursor};
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::feed::{Reader, Sorted};
use headwater_shard_log::{Change, ShardLog, Step, StepKind};
use xxhash_rust::xxh3::xxh3_64;

struct Log {
    log: Arc<ShardLog>,
    lsn: Lsn,
}

fn name(text: &str) -> ShardName {
    ShardName::new(text).unwrap()
}

impl Log {
    fn new() -> Log {
        let log = Log { log: Arc::default(), lsn: Lsn::new(1) };
        log.log.record(log.lsn, None).start_meta();
        log
    }

    fn commit(&mut self, step: Step) {
        self.lsn = self.lsn.advance(1);
        self.log.record(self.lsn, Some(1)).commit(vec![step]).unwrap();
    }

    fn change(&mut self, change: Change) {
        self.lsn = self.lsn.advance(1);
        self.log.record(self.lsn, Some(1)).change(change).unwrap();
    }

    fn append(&mut self, shard: &str) {
        let seqno = self.log.bounds(shard).map_or(Seqno::ZERO, |bounds| bounds.head.next().unwrap());
        self.change(Change::Append { shard: name(shard), seqno, data: Bytes::new() });
    }

    fn delete(&mut self, shard: &str) {
        let bounds = self.log.bounds(shard).unwrap();
        self.commit(Step::removing(StepKind::Delete, name(shard), bounds.lo, bounds.head));
    }

    /// All names share one scope.
    fn expire(&mut self, shard: &str) {
        self.commit(Step::expiring(name(shard), self.log.tombstone(shard).unwrap().head, 0));
    }

    fn vanish(&mut self, shard: &str) {
        self.delete(shard);
        self.expire(shard);
    }

    fn changed(&self, prefix: &str, from: Lsn) -> Vec<ShardName> {
        let mut all: Vec<ShardName> = Vec::new();
        loop {
            let (page, more) =
                self.log.snapshot().changed_names(prefix, all.last().map(ShardName::as_str), from, 1);
            all.extend(page);
            if !more {
                return all;
            }
        }
    }

    fn feed(&self, cursor: Cursor) -> Reader {
        Reader::new(self.log.clone(), vec!["a/".into()], vec![self.log.watch_prefix("a/")], cursor)
    }
}

#[test]
fn c5_every_kind_of_change_is_found_among_few_other_names() {
    let mut log = Log::new();
    for round in 0..40_000u64 {
        let random = xxh3_64(&round.to_le_bytes());
        let shard = format!("{}/{}", random % 3, random / 3 % 3000);
        let next = log.lsn.advance(1);
        match (log.log.bounds(&shard), log.log.tombstone(&shard), random >> 61) {
            (Some(_), _, 0 | 1) => log.delete(&shard),
            (Some(bounds), _, 2) => log.change(Change::Truncate { shard: name(&shard), cut: bounds.head }),
            (_, Some(tombstone), 0) => {
                log.commit(Step::adding(
                    StepKind::Recreate,
                    name(&shard),
                    tombstone.head.next().unwrap(),
                    Bytes::new(),
                ));
            }
            (_, _, 3) => {
                log.log.install(name(&shard), Seqno::ZERO, next, [Bytes::new()].into());
                log.lsn = next;
            }
            (_, _, 4) => {
                log.log.install_tombstone(name(&shard), Seqno::ZERO, next);
                log.lsn = next;
            }
            (_, _, 5) => log.log.install_absence(&name(&shard), log.lsn, log.lsn),
            (_, Some(_), _) => log.expire(&shard),
            (_, None, _) => log.append(&shard),
        }
        if round % 500 != 499 {
            continue;
        }
        for (prefix, age) in [("", 10), ("1/", 10), ("1/2", 300)] {
            let from = Lsn::new(log.lsn.get() - age);
            let found = log.changed(prefix, from);
            assert!(found.is_sorted_by(|a, b| a < b) && found.len() <= 65 * (age as usize + 1));
            let all = log.log.names(prefix, None, u32::MAX).0;
            assert_eq!(log.changed(prefix, Lsn::ZERO), all);
            let snapshot = log.log.snapshot();
            for name in all.iter().filter(|name| snapshot.info(name, |_| false).unwrap().lsn >= from) {
                assert!(found.contains(name), "{name:?} in round {round}");
            }
        }
    }
}

/// A state of shards that skips gaps, and is built by a feed of `a/` in small windows.
struct Build {
    reader: Reader,
    shards: BTreeSet<ShardName>,
    cursor: Cursor,
    gaps: usize,
    has_missed_deletion: bool,
}

impl Build {
    /// Has received some of 200 shards.
    fn begun(log: &mut Log) -> Build {
        (0..200).for_each(|n| log.append(&format!("a/{n}")));
        let reader = log.feed(Cursor::default());
        let mut build = Build {
            reader,
            shards: BTreeSet::new(),
            cursor: Cursor::default(),
            gaps: 0,
            has_missed_deletion: false,
        };
        while build.shards.is_empty() {
            build.step();
        }
        assert!(build.shards.len() < 50);
        build
    }

    fn step(&mut self) {
        let read = self.reader.read(self.reader.effort(), 2000, &mut |_| Ok(())).unwrap();
        let Some(Sorted { changes, gap, hides_deletion, end, .. }) = &read else { return };
        for change in changes {
            match change.kind {
                ChangeKind::Delete => self.shards.remove(&change.shard),
                _ => self.shards.insert(change.shard.clone()),
            };
        }
        self.gaps += usize::from(gap.is_some());
        self.has_missed_deletion |= hides_deletion;
        self.cursor = end.clone();
    }

    fn finish(&mut self, log: &Log) {
        while self.cursor.lsn < log.lsn {
            self.step();
        }
    }
}

#[test]
fn t8_a_feed_that_catches_up_is_not_affected_by_other_prefixes() {
    let mut log = Log::new();
    let mut build = Build::begun(&mut log);
    log.append("b/0");
    log.vanish("b/0");
    build.finish(&log);
    assert_eq!((build.shards.len(), build.gaps, build.has_missed_deletion), (200, 0, false));
}

#[test]
fn t8_a_feed_that_catches_up_receives_the_deletions_whose_tombstones_expire() {
    let mut log = Log::new();
    let mut build = Build::begun(&mut log);
    ["a/0", "a/1", "a/199"].into_iter().for_each(|shard| log.vanish(shard));
    log.append("a/1");
    build.finish(&log);
    assert_eq!(Vec::from_iter(build.shards), log.log.shards("a/", None, 999).0);
    assert!(build.gaps > 0 && !build.has_missed_deletion && build.cursor.is_clean());
    assert_eq!(build.reader.memory(), 0);
}

#[test]
fn t8_a_deletion_that_is_no_longer_kept_is_reported() {
    for reconnects in [true, false] {
        let mut log = Log::new();
        let mut build = Build::begun(&mut log);
        for guest in (0..if reconnects { 0 } else { 10_000 }).map(|n| format!("a/guest-{n}")) {
            log.append(&guest);
            log.vanish(&guest);
        }
        log.vanish("a/0");
        // Accepting this later removal must not accept the expiry too.
        log.delete("a/199");
        build.step();
        assert!(build.reader.memory() < 2 << 20);
        if reconnects {
            assert!(!build.has_missed_deletion);
            build.reader = log.feed(build.cursor.clone());
        }
        build.finish(&log);
        assert!(build.has_missed_deletion, "{reconnects}");
    }
}
