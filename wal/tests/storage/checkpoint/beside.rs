//! Beside a thread that applies; and stopping.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use super::*;
use crate::support::wait_until;

/// Sets its flag when dropped, so that a panic on one thread ends the loops of the others.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// The bytes of the file that is being written.
pub(super) fn creating(dir: &Path) -> u64 {
    let file = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut file = file.filter(|path| path.extension().is_some_and(|extension| extension == "creating"));
    file.next().and_then(|path| fs::metadata(path).ok()).map_or(0, |metadata| metadata.len())
}

#[test]
fn it_stops_on_the_way() {
    let dir = tempfile::tempdir().unwrap();
    // Far more than is written before anybody sees its beginning, and little memory: they share their bytes.
    let data = Bytes::from(vec![7; 1 << 20]);
    let log = state(&(0..2000).map(|n| append("a", n, data.clone())).collect::<Vec<_>>());
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let writer =
            scope.spawn(|| checkpoint::write(dir.path(), &about(1), &log, || panic!("it goes on"), &stop));
        let _stop = SetOnDrop(&stop);
        wait_until("it has begun", || creating(dir.path()) > 2 * BLOCK_BYTES || writer.is_finished());
        stop.store(true, Ordering::SeqCst);
        assert_eq!(writer.join().unwrap().unwrap(), None);
    });
    assert!(files(dir.path()).is_empty());
    // Before the first block is full.
    let log = state(&[append("a", 0, "a"), append("b", 0, "b")]);
    let whole = || {
        stop.store(true, Ordering::SeqCst);
        lsn(2)
    };
    stop.store(false, Ordering::SeqCst);
    assert_eq!(checkpoint::write(dir.path(), &about(2), &log, whole, &stop).unwrap(), None);
    assert!(files(dir.path()).is_empty());
}

/// The log that is replayed after a checkpoint was loaded: what comes after `from`, some of which is in it.
fn replay(info: &Info, changes: &[Change]) -> (ShardLog, usize) {
    let log = load(&info.path).unwrap();
    let mut skipped = 0;
    for (number, change) in changes.iter().enumerate() {
        if lsn(number) > info.from.lsn {
            skipped += usize::from(log.replay(change.clone(), lsn(number)).unwrap().is_none());
        }
    }
    (log, skipped)
}

/// Random changes that fit, one after the other.
struct Load {
    seed: u64,
    /// Lowest seqno and head of each shard.
    shards: Vec<(u64, u64)>,
}

impl Load {
    fn next(&mut self) -> Change {
        self.seed = self.seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        let random = self.seed >> 33;
        // The first is the largest by far, and new ones come all the time.
        let shard = if random.is_multiple_of(3) { 0 } else { random as usize / 3 % (self.shards.len() + 1) };
        let name = format!("shard-{}", shard as u64 * 7919 % 10_007);
        let data = vec![random as u8; (random >> 8) as usize % 1000];
        match self.shards.get_mut(shard) {
            None => {
                self.shards.push((0, 0));
                append(&name, 0, data)
            }
            Some((lo, head)) if random % 1000 == 7 => {
                *lo += (random >> 12) % (*head - *lo + 1);
                truncate(&name, *lo)
            }
            Some((_, head)) => {
                *head += 1;
                append(&name, *head, data)
            }
        }
    }
}

/// Checkpoint after checkpoint beside a thread that appends, truncates and creates shards.
#[test]
fn beside_changes_it_is_whole_after_replay() {
    const CHECKPOINTS: usize = 3;
    const CHANGES: usize = 10_000;
    let dir = tempfile::tempdir().unwrap();
    let (log, done) = (ShardLog::new(), AtomicBool::new(false));
    let (wanted, applied) = (AtomicUsize::new(CHANGES), AtomicUsize::new(0));
    let (changes, written) = thread::scope(|scope| {
        let applier = scope.spawn(|| {
            let (mut load, mut changes) = (Load { seed: 1, shards: Vec::new() }, Vec::new());
            while !done.load(Ordering::SeqCst) {
                if changes.len() == wanted.load(Ordering::SeqCst) {
                    thread::yield_now();
                    continue;
                }
                let change = load.next();
                log.apply(change.clone(), lsn(changes.len())).unwrap();
                changes.push(change);
                applied.store(changes.len(), Ordering::SeqCst);
            }
            changes
        });
        let _done = SetOnDrop(&done);
        let checkpoint = |n| {
            wait_until("it is begun at an end", || applied.load(Ordering::SeqCst) == n * CHANGES);
            let from = applied.load(Ordering::SeqCst);
            // These come while it is written.
            wanted.store((n + 1) * CHANGES, Ordering::SeqCst);
            let whole = || lsn(applied.load(Ordering::SeqCst) - 1);
            let info = checkpoint::write(dir.path(), &about(from), &log, whole, &AtomicBool::new(false));
            info.unwrap().unwrap()
        };
        let written: Vec<Info> = (1..=CHECKPOINTS).map(checkpoint).collect();
        wait_until("all is applied", || applied.load(Ordering::SeqCst) == (CHECKPOINTS + 1) * CHANGES);
        done.store(true, Ordering::SeqCst);
        (applier.join().unwrap(), written)
    });
    let mut in_it = 0;
    for info in &written {
        let (replayed, skipped) = replay(info, &changes);
        expect_equal(&replayed, &log);
        in_it += skipped;
        // It is a state that was as soon as the log was replayed to there.
        let until_whole = &changes[..info.whole.get() as usize / 8];
        expect_equal(&replay(info, until_whole).0, &state(until_whole));
    }
    assert!(in_it > 0, "nothing was applied while one was written");
}

/// What is truncated before it was written is left out, down to the head that the shard had when it was begun.
#[test]
fn a_shard_is_truncated_while_it_is_written() {
    for passes_the_head in [false, true] {
        wait_until("the truncation comes in time", || truncate_while_it_is_written(passes_the_head));
    }
}

/// False if the truncation came too late to show anything.
fn truncate_while_it_is_written(passes_the_head: bool) -> bool {
    // Far more than is written before anybody sees its beginning, and little memory: they share their bytes.
    let (entries, data) = (16_000, Bytes::from(vec![7; 4000]));
    let mut changes: Vec<Change> = (0..entries - 1).map(|n| append("a", n, data.clone())).collect();
    changes.push(append("a", entries - 1, "last"));
    let (dir, log) = (tempfile::tempdir().unwrap(), state(&changes));
    let from = changes.len();
    let (info, seen) = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            // As of a node that has applied the truncation, and has not said so yet.
            let whole = || lsn(from - 1);
            checkpoint::write(dir.path(), &about(from), &log, whole, &AtomicBool::new(false))
        });
        let later = [
            append("a", entries, "later"),
            truncate("a", if passes_the_head { entries } else { entries - 100 }),
        ];
        wait_until("it has begun", || creating(dir.path()) > BLOCK_BYTES || writer.is_finished());
        for change in later {
            log.apply(change.clone(), lsn(changes.len())).unwrap();
            changes.push(change);
        }
        let seen = creating(dir.path());
        (writer.join().unwrap().unwrap().unwrap(), seen)
    });
    // None is seen once it has its name.
    if !(1..50 * BLOCK_BYTES).contains(&seen) {
        return false;
    }
    assert_eq!(info.whole, lsn(from + 1), "a truncation that is in it is before that");
    // Of the 64 MB, no more than what was written before the truncation, and what it left.
    assert_eq!(info.entries, if passes_the_head { 1 } else { 100 });
    assert!(info.bytes < 52 * BLOCK_BYTES, "{}", info.bytes);
    let loaded = load(&info.path).unwrap();
    let (head, bounds) = loaded.head("a").unwrap();
    assert_eq!((bounds.lsn, bounds.head.get()), (lsn(from - 1), entries - 1));
    assert_eq!(head.data, "last");
    expect_equal(&replay(&info, &changes).0, &log);
    true
}

/// Otherwise a client that names its shards by the time would keep a checkpoint from ever ending.
#[test]
fn shards_created_past_the_last_name_are_left_to_replay() {
    let dir = tempfile::tempdir().unwrap();
    let data = Bytes::from(vec![7; 32 << 10]);
    // Several pages of names, so that the writer lists the shards again after it has begun.
    let (before, after) = (600, 610);
    let changes: Vec<_> = (0..after).map(|n| append(&format!("{n:04}"), 0, data.clone())).collect();
    let (log, stop) = (state(&changes[..before]), AtomicBool::new(false));
    let info = thread::scope(|scope| {
        let writer =
            scope.spawn(|| checkpoint::write(dir.path(), &about(before), &log, || lsn(after), &stop));
        wait_until("a block is written", || creating(dir.path()) > BLOCK_BYTES || writer.is_finished());
        for (number, change) in changes.iter().enumerate().skip(before) {
            log.apply(change.clone(), lsn(number)).unwrap();
        }
        writer.join().unwrap().unwrap().unwrap()
    });
    assert_eq!(info.shards, before as u64);
    expect_equal(&replay(&info, &changes).0, &log);
}
