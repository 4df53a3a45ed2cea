//! Every change to a data directory survives a kill or a power loss between any two file operations.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

#[path = "../support/mod.rs"]
mod support;

mod adopted_layers;
mod crashes;
mod offloaded_layers;
mod replaced_layers;
mod reused_layers;

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crashes::{Disk, check_every_crash};
use headwater_protocol::order::Pledge;
use headwater_protocol::{Epoch, LastRecord, Lsn};
use headwater_shard_log::ShardLog;
use headwater_wal::checkpoint::{self, Metadata};
use headwater_wal::{
    DataDir, EpochOptions, Flaw, LogCopy, LogIdentity, OpenError, Receiver, Wal, Words, check_log,
};
use support::*;
use uuid::Uuid;

/// Holds a whole epoch of these tests.
const RING: u64 = 2 * SEGMENT_BYTES;
const PROMOTED: Epoch = Epoch::new(Epoch::TERM);
/// Indexes into the log of [`three_epochs`]: inside the first epoch's first segment, and that epoch's last record.
const MIDDLE: usize = 2;
const FIRST_EPOCHS_END: usize = 5;

fn segment(dir: &Path, lsn: Lsn) -> PathBuf {
    dir.join(format!("{:020}.wal", lsn.get() - lsn.get() % SEGMENT_BYTES))
}

/// A directory as a starting node sees it.
#[derive(PartialEq, Debug)]
struct Opened {
    node: Uuid,
    identity: LogIdentity,
    checkpoint: Option<LastRecord>,
    /// The records after the checkpoint.
    records: Vec<LastRecord>,
}

impl Opened {
    /// Recovers the log, and checks that its history has exactly the epochs up to its last record.
    fn of(path: &Path) -> Opened {
        let dir = DataDir::open(path).unwrap();
        let origin = dir.load_checkpoint().unwrap().1.map(|(metadata, _)| metadata);
        let recovered = dir.recover_log("test", origin.as_ref(), &mut |_, _| Ok(())).unwrap().unwrap();
        let checkpoint = origin.map(|metadata| metadata.from);
        let mut records = Vec::new();
        check_log(path, |_, _, info, _| {
            let (lsn, start, chain, epoch, time_ms) =
                (info.end, info.start, info.chain, info.epoch, info.time_ms);
            records.push(LastRecord { lsn, start, chain, epoch, time_ms });
        })
        .unwrap();
        records.retain(|record| checkpoint.is_none_or(|from| from.lsn < record.lsn));
        assert_eq!(Some(recovered.end), records.last().copied().or(checkpoint));
        assert_eq!(recovered.identity.history.epoch(), recovered.end.epoch);
        Opened { node: dir.node(), identity: recovered.identity, checkpoint, records }
    }

    /// The identity of the log up to `last`.
    fn identity_at(&self, last: LastRecord) -> LogIdentity {
        let history = self.identity.clone().metadata(last).history;
        LogIdentity { history, ..self.identity.clone() }
    }
}

/// An RW's log: three epochs of two segments each. No change is known to be committed in its own epoch.
fn three_epochs(dir: &Path) -> Opened {
    for _ in 0..3 {
        let mut log = Log::open_with(options(dir), RING).unwrap();
        log.spawn_flusher();
        wait_until("space is reserved", || log.wal.space_left() > 2 * RING);
        for number in 0..5 {
            log.append(&change(5 * number, 15_000));
        }
        log.flush();
    }
    Opened::of(dir)
}

/// The same log on an RO, whose marker covers all of it.
fn three_copied_epochs(path: &Path) -> Opened {
    let end = *three_epochs(path).records.last().unwrap();
    fs::write(path.join("log.copied"), [end.lsn.get(), !end.lsn.get()].map(u64::to_le_bytes).concat())
        .unwrap();
    let dir = Arc::new(DataDir::open(path).unwrap());
    dir.renew_node_id().unwrap();
    let identity = dir.recover_log("test", None, &mut |_, _| Ok(())).unwrap().unwrap().identity;
    // This also creates the failover reserve.
    drop(LogCopy::spawn(dir, identity, end, |_| {}, |error| panic!("{error}"), || true).unwrap());
    Opened::of(path)
}

/// Starts the epoch [`PROMOTED`] in `dir`, after the record `keep` of `log`.
fn promote(dir: &Path, log: &Opened, keep: usize) -> (Arc<Wal>, Words) {
    let (end, words) = (log.records[keep], memory(RING));
    let options = EpochOptions { epoch: PROMOTED, ..EpochOptions::new(Duration::ZERO, Instant::now()) };
    let dir = Arc::new(DataDir::open(dir).unwrap());
    let (wal, _) =
        Wal::start_epoch(dir, log.identity_at(end), end, &options, words.clone(), FIRST_WORD, RING).unwrap();
    (wal, words)
}

/// Keeps the records up to `keep`, and copies the epoch-start record of an RW that continues from there.
fn follow(path: &Path, keep: usize) {
    let log = Opened::of(path);
    let (end, rw) = (log.records[keep], tempfile::tempdir_in(path.parent().unwrap()).unwrap());
    let (wal, words) = promote(rw.path(), &log, keep);
    let mut receiver = Receiver::new(words, FIRST_WORD, RING, wal.history().clone(), end.lsn, end.chain);
    let dir = Arc::new(DataDir::open(path).unwrap());
    let copy = LogCopy::spawn(dir, wal.identity(), end, |_| {}, |error| panic!("{error}"), || true).unwrap();
    let received = receiver.receive(wal.appended()).unwrap().unwrap();
    copy.enqueue(&received, receiver.words().0, receiver.words().1);
}

/// Expects the old id, the records up to `keep`, and then either more of the old log or the new epoch's start.
fn assert_kept(dir: &Path, before: &Opened, keep: usize, must_have_new_epoch: bool) {
    let after = Opened::of(dir);
    assert_eq!(after.node, before.node);
    let rest = after.records.strip_prefix(&before.records[..=keep]).expect("no kept record is lost");
    let has_new_epoch = matches!(rest, [start] if start.epoch == PROMOTED);
    assert!(has_new_epoch || !must_have_new_epoch && before.records.starts_with(&after.records), "{rest:?}");
}

fn check_following(prepare: fn(&Path) -> Opened, keep: usize) {
    check_every_crash(
        Disk::Roomy,
        prepare,
        |dir| follow(dir, keep),
        |dir, before, has_returned| {
            assert_kept(dir, before, keep, has_returned);
            follow(dir, keep);
            assert_kept(dir, before, keep, true);
        },
    );
}

#[test]
fn a_former_rw_drops_two_epochs() {
    check_following(three_epochs, FIRST_EPOCHS_END);
}

#[test]
fn an_ro_cuts_its_log_inside_an_earlier_epoch() {
    check_following(three_copied_epochs, MIDDLE);
}

/// A killed process has lowered the marker without flushing it.
#[test]
fn an_unflushed_marker_is_flushed_before_the_log_is_cut() {
    let change = |dir: &Path| {
        let end = Opened::of(dir).records[MIDDLE].lsn.get();
        let marker = File::options().write(true).open(dir.join("log.copied")).unwrap();
        marker.write_all_at([end, !end].map(u64::to_le_bytes).as_flattened(), 0).unwrap();
        follow(dir, MIDDLE);
    };
    check_every_crash(Disk::Roomy, three_copied_epochs, change, |dir, before, has_returned| {
        assert_kept(dir, before, MIDDLE, has_returned);
    });
}

/// Otherwise, a power loss would put the node in doubt again (F17).
#[test]
fn a_restored_directory_durably_stops_being_a_copy() {
    let prepare = |dir: &Path| {
        three_copied_epochs(dir);
        let (mark, bytes) = (dir.join("log.flushed"), fs::read(dir.join("log.flushed")).unwrap());
        fs::write(dir.join("copy"), &bytes).and_then(|()| fs::rename(dir.join("copy"), mark)).unwrap();
        bytes
    };
    check_every_crash(
        Disk::Roomy,
        prepare,
        |dir| follow(dir, 17),
        |dir, copied, has_returned| {
            assert!(!has_returned || fs::read(dir.join("log.flushed")).unwrap() != *copied)
        },
    );
}

fn check_promotion(disk: Disk, keep: usize) {
    check_every_crash(
        disk,
        three_copied_epochs,
        |dir| drop(promote(dir, &Opened::of(dir), keep)),
        |dir, before, has_returned| {
            assert_kept(dir, before, keep, has_returned);
            let spare = fs::read(dir.join("reserve.segment")).unwrap_or_default();
            assert!(spare == vec![0; spare.len()], "the spare segment holds records");
        },
    );
}

#[test]
fn a_promotion_cuts_the_log_inside_an_earlier_epoch() {
    check_promotion(Disk::Roomy, MIDDLE);
}

#[test]
fn a_promotion_on_a_full_disk_uses_the_reserve() {
    check_promotion(Disk::Full, 17);
}

#[test]
fn promises_and_the_id_are_replaced_atomically_on_a_full_disk() {
    let pledge = |number| Pledge { epoch: Epoch::new(number), by: Uuid::nil() };
    let change = |dir: &Path| {
        let dir = DataDir::open(dir).unwrap();
        (1..=4).for_each(|number| dir.set_pledge(pledge(number)).unwrap());
        // Each replaces the file `node`, so there are more replacements than spare files.
        for _ in 0..6 {
            dir.renew_node_id().unwrap();
        }
    };
    check_every_crash(Disk::Full, three_copied_epochs, change, |path, before, has_returned| {
        let after = Opened::of(path);
        assert_eq!(after.records, before.records);
        let dir = DataDir::open(path).unwrap();
        // A step that is durable implies the earlier ones.
        let steps = [dir.pledge().unwrap() == pledge(4), after.node != before.node];
        assert!(steps.iter().chain([&has_returned]).rev().is_sorted(), "{steps:?}");
    });
}

#[test]
fn the_migration_to_one_state_keeps_every_file_and_bars_earlier_releases_first() {
    let pledge = |number| Pledge { epoch: Epoch::new(number), by: Uuid::nil() };
    let node = Uuid::from_u128(7);
    let prepare = |path: &Path| {
        fs::create_dir_all(path).unwrap();
        fs::write(path.join("node"), format!("{node}\n")).unwrap();
        fs::write(path.join("pledge"), format!(r#"{{"epoch":1,"by":"{}"}}"#, Uuid::nil())).unwrap();
        fs::write(path.join("commit"), r#""flushed 1""#).unwrap();
    };
    let change = |path: &Path| DataDir::open(path).unwrap().set_pledge(pledge(2)).unwrap();
    check_every_crash(Disk::Roomy, prepare, change, |path, (), has_returned| {
        let is_barred = || fs::read_to_string(path.join("node")).unwrap().ends_with("log format 4\n");
        let has_files = || ["pledge", "commit"].map(|name| path.join(name).exists());
        let was_barred = is_barred();
        assert!(was_barred || has_files() == [true; 2], "an earlier release would miss a file");
        let dir = DataDir::open(path).unwrap();
        assert_eq!((dir.node(), dir.commit().unwrap()), (node, "flushed 1".parse().ok()));
        let promised = dir.pledge().unwrap();
        assert!(if promised == pledge(2) { was_barred } else { promised == pledge(1) && !has_returned });
        assert!(is_barred() && has_files() == [false; 2]);
    });
}

#[test]
fn a_fetched_checkpoint_replaces_the_whole_log_or_nothing() {
    // The checkpoint lies in an epoch whose LSNs the directory has used for an abandoned one.
    let prepare = |dir: &Path| {
        let (log, rw) = (three_copied_epochs(dir), tempfile::tempdir().unwrap());
        let mut identity = log.identity_at(log.records[6]);
        identity.history.0[1].epoch = PROMOTED;
        let metadata = identity.metadata(LastRecord { epoch: PROMOTED, chain: 7, ..log.records[7] });
        let written = checkpoint::write_quiescent(rw.path(), &metadata, &ShardLog::new()).unwrap();
        fs::copy(written.path, dir.join("0.partial")).unwrap();
        (log, metadata.from)
    };
    let change = |dir: &Path| {
        let (metadata, _) = checkpoint::inspect(&dir.join("0.partial")).unwrap();
        DataDir::open(dir).unwrap().adopt(&dir.join("0.partial"), &metadata).unwrap();
    };
    check_every_crash(Disk::Roomy, prepare, change, |dir, (before, from), has_returned| {
        let (after, origin) = (Opened::of(dir), DataDir::open(dir).unwrap().origin().unwrap());
        if has_returned || after.checkpoint.is_some() {
            assert_eq!((after.node, after.checkpoint, origin), (before.node, Some(*from), from.lsn));
            assert_eq!(after.records, []);
        } else {
            assert_eq!((&after, origin), (before, Lsn::ZERO));
        }
    });
}

#[test]
fn a_quarantine_moves_the_whole_log_and_its_id_or_nothing() {
    let change = |dir: &Path| drop(DataDir::open(dir).unwrap().quarantine("diverged").unwrap());
    check_every_crash(Disk::Roomy, three_copied_epochs, change, |path, before, has_returned| {
        let dir = DataDir::open(path).unwrap();
        let is_moved = dir.node() != before.node;
        assert!(is_moved != dir.has_log().unwrap() && (is_moved || !has_returned));
        drop(dir);
        assert_eq!(&Opened::of(&path.join(if is_moved { "diverged-1" } else { "" })), before);
    });
}

fn write_checkpoint(dir: &Path, metadata: &Metadata) {
    checkpoint::write_quiescent(dir, metadata, &ShardLog::new()).unwrap();
}

#[test]
fn a_checkpoint_is_written_and_old_segments_are_deleted() {
    const FROM: usize = 13;
    let change = |dir: &Path| {
        let log = Opened::of(dir);
        write_checkpoint(dir, &log.identity.metadata(log.records[FROM]));
        DataDir::open(dir).unwrap().delete_segments(SEGMENT_BYTES, log.records[FROM].lsn).unwrap();
    };
    check_every_crash(Disk::Roomy, three_epochs, change, |dir, before, has_returned| {
        let after = Opened::of(dir);
        let skipped = if has_returned || after.checkpoint.is_some() { FROM + 1 } else { 0 };
        assert_eq!((after.node, &after.records[..]), (before.node, &before.records[skipped..]));
    });
}

/// `headwater restore` writes one checkpoint into a directory that must have no log.
#[test]
fn an_interrupted_restore_can_be_repeated() {
    let change = |dir: &Path| {
        let log = Opened::of(&dir.with_file_name("source"));
        let _locked = DataDir::open(dir).unwrap();
        write_checkpoint(dir, &log.identity.metadata(log.records[MIDDLE]));
    };
    let prepare = |dir: &Path| {
        fs::create_dir(dir).unwrap();
        three_epochs(&dir.with_file_name("source")).records[MIDDLE]
    };
    check_every_crash(Disk::Roomy, prepare, change, |dir, from, has_returned| {
        let has_log = DataDir::open(dir).unwrap().has_log().unwrap();
        assert!(has_log || !has_returned);
        if !has_log {
            change(dir);
        }
        assert_eq!(Opened::of(dir).checkpoint, Some(*from));
    });
}

/// Version 0.1.0 deleted the later epochs first, and left the previous epoch's last file short.
#[test]
fn an_epoch_that_the_released_version_half_dropped_is_no_corruption() {
    let _serial = crashes::SERIAL.lock();
    let scratch = tempfile::tempdir().unwrap();
    let dir = &scratch.path().join("data");
    let before = three_epochs(dir);
    let (end, marker) = (before.records[FIRST_EPOCHS_END].lsn, dir.join("log.copied"));
    let last = segment(dir, end);
    for file in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if file > last && file.extension().is_some_and(|extension| extension == "wal") {
            fs::remove_file(file).unwrap();
        }
    }
    let assert_corrupt = |why| match check_log(dir, |_, _, _, _| ()) {
        Err(OpenError::Damaged(damage)) if matches!(damage.what, Flaw::FileLength { .. }) => {}
        other => panic!("{why}: {other:?}"),
    };
    assert_corrupt("the node never followed an RW, so it has lost its later epochs");
    fs::write(&marker, [end.get() + 8, !(end.get() + 8)].map(u64::to_le_bytes).concat()).unwrap();
    assert_corrupt("more was durable");
    fs::write(&marker, "").unwrap();
    let whole = fs::read(&last).unwrap();
    File::options().write(true).open(&last).unwrap().set_len(whole.len() as u64 - 8).unwrap();
    assert_corrupt("the file ends inside a record");
    fs::write(&last, whole).unwrap();
    assert_kept(dir, &before, FIRST_EPOCHS_END, false);
    follow(dir, FIRST_EPOCHS_END);
    assert_kept(dir, &before, FIRST_EPOCHS_END, true);
}
