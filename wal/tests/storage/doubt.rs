//! Which ends of a recovered log leave it in doubt, and up to which LSN (F17).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use headwater_protocol::replication::{Member, Members};
use headwater_protocol::{Epoch, Lsn};
use headwater_wal::{DataDir, LogCopy};
use uuid::Uuid;

use crate::support::*;

const BLOCK_BYTES: u64 = 4096;
const LARGE_SEGMENT_BYTES: u64 = 4 << 20;

#[derive(PartialEq, Debug)]
enum End {
    Intact,
    InDoubtUpTo(u64),
    InDoubt,
}

/// The files of a member that has crashed.
struct Crashed {
    dir: tempfile::TempDir,
    /// The segment before the last write.
    before: Vec<u8>,
    /// The LSNs of the last write.
    start: u64,
    end: u64,
}

impl Crashed {
    /// The last write has `bytes` of data. If `is_aligned`, it starts at a block boundary.
    fn new(is_aligned: bool, bytes: usize) -> Crashed {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { segment_bytes: LARGE_SEGMENT_BYTES, ..options(dir.path()) };
        let mut log = Log::open_with(options, 1 << 20).unwrap();
        let member = |node| Member { node, name: "n".into(), address: "a".into(), counts: true };
        let nodes = vec![member(log.wal.dir().node()), member(Uuid::max())];
        let members = Members { epoch: Epoch::new(1), revision: 1, nodes };
        log.wal.dir().set_member_list(&members.into()).unwrap();
        let first = log.append_and_flush(&change(0, 0)).get();
        let second = log.append_and_flush(&change(0, 0)).get();
        // It is too large for padding, and passes the padding of the small writes.
        let wanted = 128 * BLOCK_BYTES + if is_aligned { 0 } else { 1024 };
        let start = log.append_and_flush(&change(0, (wanted - second - (second - first)) as usize)).get();
        assert_eq!(start, wanted);
        let before = fs::read(segment(&dir)).unwrap();
        let end = log.append_and_flush(&change(0, bytes)).get();
        drop(log);
        // A power loss can take this evidence.
        fs::remove_file(dir.path().join("log.flushed")).unwrap();
        Crashed { dir, before, start, end }
    }

    fn overwrite(&self, lsn: u64, bytes: &[u8]) {
        let file = File::options().write(true).open(segment(&self.dir)).unwrap();
        file.write_all_at(bytes, BLOCK_BYTES + lsn).unwrap();
    }

    /// The last write has not reached the disk between these LSNs.
    fn unwrite(&self, from: u64, to: u64) {
        self.overwrite(from, &self.before[(BLOCK_BYTES + from) as usize..(BLOCK_BYTES + to) as usize]);
    }

    fn zero(&self, from: u64, to: u64) {
        self.overwrite(from, &vec![0; (to - from) as usize]);
    }

    fn recover(&self) -> End {
        let dir = DataDir::open(self.dir.path()).unwrap();
        dir.recover_log("test", None, &mut |_, _| Ok(())).unwrap();
        match (dir.doubt().unwrap(), dir.doubt_limit()) {
            (None, _) => End::Intact,
            (Some(_), Some(limit)) => End::InDoubtUpTo(limit.get()),
            (Some(_), None) => End::InDoubt,
        }
    }
}

fn segment(dir: &tempfile::TempDir) -> PathBuf {
    dir.path().join(format!("{:020}.wal", 0))
}

fn next_block(lsn: u64) -> u64 {
    (lsn + 1).next_multiple_of(BLOCK_BYTES)
}

#[test]
fn f17_an_end_at_a_block_boundary_is_intact_unless_the_next_block_is_zeroed() {
    let intact = Crashed::new(true, 100);
    intact.unwrite(intact.start, LARGE_SEGMENT_BYTES);
    assert_eq!(intact.recover(), End::Intact);

    let zeroed = Crashed::new(true, 5000);
    zeroed.zero(zeroed.start, next_block(zeroed.start));
    assert_eq!(zeroed.recover(), End::InDoubtUpTo(zeroed.end));

    let wiped = Crashed::new(true, 100);
    wiped.zero(wiped.start, LARGE_SEGMENT_BYTES);
    assert_eq!(wiped.recover(), End::InDoubt);
}

#[test]
fn f17_a_log_that_an_ro_continues_at_a_block_boundary_stays_intact() {
    let crashed = Crashed::new(true, 100_000);
    crashed.zero(crashed.start, LARGE_SEGMENT_BYTES);
    let dir = std::sync::Arc::new(DataDir::open(crashed.dir.path()).unwrap());
    let log = dir.recover_log("test", None, &mut |_, _| Ok(())).unwrap().unwrap();
    assert_eq!(log.end.lsn, Lsn::new(crashed.start));
    drop(LogCopy::spawn(dir.clone(), log.identity, log.end, |_| {}, |error| panic!("{error}"), || false));
    dir.clear_doubt().unwrap();
    drop(dir);
    assert_eq!(crashed.recover(), End::Intact);
}

#[test]
fn f17_a_write_that_provably_never_completed_leaves_no_doubt() {
    for is_aligned in [false, true] {
        let crashed = Crashed::new(is_aligned, 100_000);
        crashed.unwrite(crashed.start, next_block(crashed.start));
        assert_eq!(crashed.recover(), End::Intact, "the first block is the old one");
    }
    // An earlier write has padded the blocks that this one did not reach.
    let padded = fs::read(segment(&Crashed::new(false, 4000).dir)).unwrap();
    let crashed = Crashed { before: padded, ..Crashed::new(false, 12_000) };
    crashed.unwrite(next_block(crashed.start) + BLOCK_BYTES, LARGE_SEGMENT_BYTES);
    assert_eq!(crashed.recover(), End::Intact, "the record extends past a sentinel");
}

#[test]
fn f17_a_corrupt_last_record_is_in_doubt_up_to_its_end_unless_that_is_lost_too() {
    // The first two positions are in the header: the length, and the LSN.
    for at in [2, 10, 50_000] {
        let crashed = Crashed::new(false, 100_000);
        crashed.overwrite(crashed.start + at, &[0x5a]);
        assert_eq!(crashed.recover(), End::InDoubtUpTo(crashed.end), "byte {at}");
    }
    let crashed = Crashed::new(false, 100_000);
    crashed.zero(next_block(crashed.start), LARGE_SEGMENT_BYTES);
    assert_eq!(crashed.recover(), End::InDoubt);
}

#[test]
fn f17_a_later_limit_does_not_narrow_a_stored_doubt() {
    let crashed = Crashed::new(false, 100_000);
    let intact = fs::read(segment(&crashed.dir)).unwrap();
    crashed.zero(next_block(crashed.start), LARGE_SEGMENT_BYTES);
    assert_eq!(crashed.recover(), End::InDoubt);
    fs::write(segment(&crashed.dir), intact).unwrap();
    crashed.overwrite(crashed.start + 50_000, &[0x5a]);
    assert_eq!(crashed.recover(), End::InDoubt);
}

impl Crashed {
    /// A corrupt last record, after a start that has attached to an RW and thereby erased it.
    fn in_doubt_and_continued() -> Crashed {
        let crashed = Crashed::new(false, 100_000);
        crashed.overwrite(crashed.start + 50_000, &[0x5a]);
        let dir = std::sync::Arc::new(DataDir::open(crashed.dir.path()).unwrap());
        let log = dir.recover_log("test", None, &mut |_, _| Ok(())).unwrap().unwrap();
        drop(LogCopy::spawn(dir, log.identity, log.end, |_| {}, |error| panic!("{error}"), || false));
        crashed
    }
}

#[test]
fn f17_the_limit_of_a_doubt_outlasts_restarts() {
    let crashed = Crashed::in_doubt_and_continued();
    for _ in 0..2 {
        assert_eq!(crashed.recover(), End::InDoubtUpTo(crashed.end));
    }
}

#[test]
fn f17_a_stored_limit_ends_once_an_earlier_release_may_have_continued_the_log() {
    let crashed = Crashed::in_doubt_and_continued();
    let with_sentinel = fs::read(segment(&crashed.dir)).unwrap();
    crashed.zero(crashed.start, LARGE_SEGMENT_BYTES);
    assert_eq!(crashed.recover(), End::InDoubt);
    fs::write(segment(&crashed.dir), with_sentinel).unwrap();
    assert_eq!(crashed.recover(), End::InDoubt);
}
