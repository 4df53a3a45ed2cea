//! Writing and loading checkpoints.

mod concurrent;
mod format;
mod commits;
mod corruption;
mod layers;
mod read_ahead;

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use headwater_protocol::{Epoch, EpochStart, History, LastRecord, Lsn, Seqno, ShardName};
use headwater_shard_log::{Change, ShardLog};
use headwater_wal::checkpoint::{self, Info, Metadata};
use headwater_wal::{CheckpointFlaw, FileError, OpenError};
use proptest::prelude::*;
use uuid::Uuid;

const HEADER_BYTES: u64 = 4096;
const EPOCH_BYTES: u64 = 56;
const BLOCK_BYTES: u64 = 1 << 20;
const TRAILER_BYTES: u64 = 64;
const BLOCKS_AT: u64 = HEADER_BYTES + 2 * EPOCH_BYTES;

fn name(shard: &str) -> ShardName {
    ShardName::new(shard).unwrap()
}

fn append(shard: &str, seqno: u64, data: impl Into<Bytes>) -> Change {
    Change::Append { shard: name(shard), seqno: Seqno::new(seqno).unwrap(), data: data.into() }
}

fn truncate(shard: &str, cut: u64) -> Change {
    Change::Truncate { shard: name(shard), cut: Seqno::new(cut).unwrap() }
}

/// The LSN of the `number`th change.
fn lsn(number: usize) -> Lsn {
    Lsn::new(8 * (number as u64 + 1))
}

fn state(changes: &[Change]) -> ShardLog {
    let log = ShardLog::new();
    for (number, change) in changes.iter().enumerate() {
        log.apply(change.clone(), lsn(number)).unwrap();
    }
    log
}

/// The metadata of a checkpoint that starts after this number of changes.
fn metadata(changes: usize) -> Metadata {
    let epoch = |epoch, start, previous_end, previous_chain| EpochStart {
        epoch: Epoch::new(epoch),
        start: Lsn::new(start),
        previous_end: Lsn::new(previous_end),
        previous_chain,
        lease_ms: 500,
        node: Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10),
        id: None,
    };
    Metadata {
        cluster: "test".into(),
        cluster_id: Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff),
        segment_bytes: 64 << 10,
        history: History(vec![epoch(1, 0, 0, 0), epoch(2, 1 << 16, 800, 77)]),
        from: LastRecord {
            lsn: Lsn::new(8 * changes as u64),
            start: Lsn::new(8 * changes.saturating_sub(1) as u64),
            chain: 0xfeed,
            epoch: Epoch::new(2),
            time_ms: 1234,
        },
    }
}

fn write(dir: &Path, log: &ShardLog, changes: usize) -> Info {
    let written = checkpoint::write(dir, &metadata(changes), log, || lsn(changes), &AtomicBool::new(false));
    let info = written.unwrap().expect("the stop flag is never set");
    assert_eq!((info.shards, info.entries), (log.len() as u64, log.entries()));
    assert_eq!((info.data_bytes, info.bytes), (log.data_bytes(), fs::metadata(&info.path).unwrap().len()));
    info
}

fn load(path: &Path) -> Result<ShardLog, OpenError> {
    let log = ShardLog::new();
    checkpoint::load(path, &log).map(|_| log)
}

/// The offset and flaw with which loading fails.
fn flaw(path: &Path) -> (u64, CheckpointFlaw) {
    match load(path).err() {
        Some(OpenError::Checkpoint { file, offset, what }) => {
            assert_eq!(file, path);
            (offset, what)
        }
        Some(error) => panic!("{error}"),
        None => panic!("{} was loaded", path.display()),
    }
}

fn expect_equal(log: &ShardLog, expected: &ShardLog) {
    assert_eq!(log.digest(), expected.digest());
    let sizes = |log: &ShardLog| (log.len(), log.entries(), log.data_bytes(), log.memory_bytes());
    assert_eq!(sizes(log), sizes(expected));
    let names = log.shards("", None, u32::MAX).0;
    assert_eq!(names, expected.shards("", None, u32::MAX).0);
    for name in names {
        assert_eq!(log.bounds(name.as_str()), expected.bounds(name.as_str()));
    }
}

fn files(dir: &Path) -> Vec<String> {
    let mut files: Vec<String> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    files.sort();
    files
}

/// A valid sequence of changes, one for each seed.
fn changes(seeds: &[u64]) -> Vec<Change> {
    let mut shards = std::collections::BTreeMap::<u64, (u64, u64)>::new();
    let change = |seed: &u64| {
        let (shard, data_bytes) = (seed % 7, (seed >> 16) % 200);
        let name = format!("shard-{shard}");
        let Some((lo, head)) = shards.get_mut(&shard) else {
            let first = (seed >> 8) % 3;
            shards.insert(shard, (first, first));
            return append(&name, first, vec![*seed as u8; data_bytes as usize]);
        };
        if seed >> 8 & 3 == 0 {
            *lo = *lo + (seed >> 10) % (*head - *lo + 1);
            return truncate(&name, *lo);
        }
        *head += 1;
        append(&name, *head, vec![*seed as u8; data_bytes as usize])
    };
    seeds.iter().map(change).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn a_checkpoint_round_trips(seeds in proptest::collection::vec(any::<u64>(), 0..300)) {
        let (dir, changes) = (tempfile::tempdir().unwrap(), changes(&seeds));
        let log = state(&changes);
        let info = write(dir.path(), &log, changes.len());
        let loaded = ShardLog::new();
        let reported = checkpoint::load(&info.path, &loaded).unwrap();
        prop_assert_eq!(&reported, &(metadata(changes.len()), info.clone()));
        prop_assert_eq!(checkpoint::inspect(&info.path).unwrap(), reported);
        expect_equal(&loaded, &log);
    }
}

#[test]
fn shards_and_entries_of_every_size() {
    let mut changes: Vec<Change> = [0, 1, (16 << 10) - 1, 16 << 10, 16 << 20, 0, 5]
        .iter()
        .zip(0..)
        .map(|(bytes, n)| append("sizes", n, vec![n as u8; *bytes]))
        .collect();
    changes.push(append(&"n".repeat(1024), i64::MAX as u64, ""));
    changes.extend((0..40_000).map(|n| append("empty", n, "")));
    changes.extend((0..10_000).map(|n| append("many", n, n.to_string())));
    changes.push(truncate("many", 7));
    changes.extend((0..2000).map(|n| append(&format!("one-{n}"), n, n.to_string())));
    let (dir, log) = (tempfile::tempdir().unwrap(), state(&changes));
    expect_equal(&load(&write(dir.path(), &log, changes.len()).path).unwrap(), &log);
}

#[test]
fn loading_keeps_the_newer_version_of_a_shard() {
    let dir = tempfile::tempdir().unwrap();
    let older = [append("a", 0, "a"), append("b", 0, "b")];
    let newer = [
        append("c", 0, "c"),
        append("a", 0, "a"),
        append("b", 0, "b"),
        append("a", 1, "aa"),
        truncate("a", 1),
    ];
    let (older, newer) = (write(dir.path(), &state(&older), 2), write(dir.path(), &state(&newer), 5));
    for order in [[&older, &newer], [&newer, &older]] {
        let log = ShardLog::new();
        for info in order {
            checkpoint::load(&info.path, &log).unwrap();
        }
        expect_equal(&log, &load(&newer.path).unwrap());
    }
}

/// A node advances its applied LSN after it changes a shard, so a copied shard can be ahead of that LSN.
#[test]
fn no_shard_is_past_the_consistency_point() {
    let (dir, log) =
        (tempfile::tempdir().unwrap(), state(&[append("a", 0, "a"), append("b", 0, "b"), truncate("a", 0)]));
    for (reported, whole) in [(0, 24), (16, 24), (24, 24), (32, 32)] {
        let info =
            checkpoint::write(dir.path(), &metadata(1), &log, || Lsn::new(reported), &AtomicBool::new(false));
        let info = info.unwrap().unwrap();
        assert_eq!(info.whole, Lsn::new(whole));
        expect_equal(&load(&info.path).unwrap(), &log);
    }
}

#[test]
fn only_checkpoints_are_listed_newest_first() {
    let dir = tempfile::tempdir().unwrap();
    let log = state(&[append("a", 0, "a")]);
    let paths =
        [3, 1, 2].map(|changes| (Lsn::new(8 * changes as u64), write(dir.path(), &log, changes).path));
    for other in [
        "00000000000000000032.checkpoint.creating",
        "00000000000000000032.wal",
        "32.checkpoint",
        "+0000000000000000032.checkpoint",
        "000000000000000000032.checkpoint",
        "lock",
        ".checkpoint",
    ] {
        fs::write(dir.path().join(other), "").unwrap();
    }
    let [newest, oldest, middle] = paths;
    assert_eq!(checkpoint::list(dir.path()).unwrap(), [newest, middle, oldest]);
    assert!(checkpoint::list(&dir.path().join("none")).is_err());
}

#[test]
fn a_checkpoint_replaces_one_with_the_same_name() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &state(&[append("a", 0, "a")]), 1);
    let log = state(&[append("b", 0, "b")]);
    expect_equal(&load(&write(dir.path(), &log, 1).path).unwrap(), &log);
    assert_eq!(files(dir.path()).len(), 1);
}

/// Writes a checkpoint to a failing device, and returns the error.
fn write_to(device: &str, changes: &[Change]) -> FileError {
    let dir = tempfile::tempdir().unwrap();
    let temp = dir.path().join("00000000000000000008.checkpoint.creating");
    std::os::unix::fs::symlink(device, &temp).unwrap();
    let written =
        checkpoint::write(dir.path(), &metadata(1), &state(changes), || lsn(1), &AtomicBool::new(false));
    assert!(files(dir.path()).is_empty());
    let error = written.unwrap_err();
    assert_eq!(error.file, temp);
    error
}

#[test]
fn a_failed_write_or_flush_leaves_nothing() {
    let full = write_to("/dev/full", &[]);
    assert_eq!((full.op, full.source.kind()), ("write", std::io::ErrorKind::StorageFull));
    // `/dev/null` accepts writes, but fails flushes.
    assert_eq!(write_to("/dev/null", &[]).op, "flush");
    assert_eq!(write_to("/dev/null", &[append("a", 0, "a")]).op, "flush");
}
