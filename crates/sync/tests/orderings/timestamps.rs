//! Loom models of modification timestamps, the linear Lamport timestamp, and waits for a log position.

use std::sync::Arc;
use std::task::{Context, Waker};

use headwater_protocol::{Epoch, Lsn, Seqno};
use headwater_sync::atomic::{AtomicU64, Ordering};
use headwater_sync::thread;
use headwater_timestamp::{LamportTimestamp, Layout, Nanos, Position, Stamp, Table};
use loom::future::block_on;

const LAYOUT: Layout = Layout { shard_slots: 1, page_slots: 1, page_entries: 1 };

fn table() -> (Arc<Vec<AtomicU64>>, Table) {
    let words: Arc<Vec<AtomicU64>> = Arc::new((0..LAYOUT.words()).map(|_| AtomicU64::new(0)).collect());
    (words.clone(), Table::new(words, LAYOUT, Epoch::new(1), Lsn::ZERO))
}

/// Advancing a position wakes every waiter whose LSN it reaches. Loom reports a lost wake-up as a deadlock.
#[test]
fn every_waiter_is_woken() {
    loom::model(|| {
        let position = Arc::new(Position::new(Lsn::ZERO));
        let waiters = [10, 20].map(|lsn| {
            let position = position.clone();
            thread::spawn(move || {
                block_on(position.reached(Lsn::new(lsn)));
                assert!(position.get() >= Lsn::new(lsn));
            })
        });
        position.advance(Lsn::new(10));
        position.advance(Lsn::new(20));
        waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
    });
}

#[test]
fn a_waiter_that_cancels_loses_no_other_wake_up() {
    loom::model(|| {
        let position = Arc::new(Position::new(Lsn::ZERO));
        let waiter = thread::spawn({
            let position = position.clone();
            move || block_on(position.reached(Lsn::new(20)))
        });
        let leaver = thread::spawn({
            let position = position.clone();
            move || {
                let read = std::pin::pin!(position.reached(Lsn::new(10)));
                let _ = read.poll(&mut Context::from_waker(Waker::noop()));
            }
        });
        position.advance(Lsn::new(20));
        waiter.join().unwrap();
        leaver.join().unwrap();
    });
}

/// A thread that observes a position also sees all stores made before it was advanced. An RO's reads depend on that.
#[test]
fn a_position_publishes_earlier_stores() {
    loom::model(|| {
        let (position, state) = (Arc::new(Position::new(Lsn::ZERO)), Arc::new(AtomicU64::new(0)));
        let reader = thread::spawn({
            let (position, state) = (position.clone(), state.clone());
            move || {
                let applied = position.get();
                assert!(state.load(Ordering::Relaxed) >= applied.get());
            }
        });
        state.store(10, Ordering::Relaxed);
        position.advance(Lsn::new(10));
        reader.join().unwrap();
    });
}

/// When two threads stamp the same slot, its timestamp never decreases, and ends at the larger LSN (R4).
#[test]
fn r4_a_slot_only_grows() {
    loom::model(|| {
        let (words, table) = table();
        let table = Arc::new(table);
        let stampers = [10, 20].map(|lsn| {
            let table = table.clone();
            thread::spawn(move || table.stamp_append("a", Seqno::ZERO, Lsn::new(lsn)))
        });
        let slot = &words[LAYOUT.shard("a")];
        let first = slot.load(Ordering::Relaxed);
        assert!(first <= slot.load(Ordering::Relaxed));
        stampers.into_iter().for_each(|stamper| stamper.join().unwrap());
        assert_eq!(slot.load(Ordering::Relaxed), 20);
    });
}

/// The RW stamps a change before it publishes the commit LSN (W3). A reader that has seen that LSN therefore finds the
/// shard, page and global timestamps at least as high.
#[test]
fn w3_a_fetch_covers_every_visible_change() {
    loom::model(|| {
        let (words, table) = table();
        let published = Arc::new(AtomicU64::new(0));
        let reader = thread::spawn({
            let published = published.clone();
            move || {
                let known = published.load(Ordering::Acquire);
                for word in [LAYOUT.shard("a"), LAYOUT.page("a", 0), LAYOUT.global()] {
                    assert!(words[word].load(Ordering::Relaxed) >= known);
                }
            }
        });
        table.stamp_append("a", Seqno::ZERO, Lsn::new(10));
        table.stamp_global(Lsn::new(10));
        published.store(10, Ordering::Release);
        reader.join().unwrap();
    });
}

/// A reader that sees a new table's epoch also sees its timestamps initialized to the recovered LSN (R5, R6).
#[test]
fn r5_the_epoch_publishes_the_initial_timestamps() {
    loom::model(|| {
        let words: Arc<Vec<AtomicU64>> = Arc::new((0..LAYOUT.words()).map(|_| AtomicU64::new(0)).collect());
        let reader = thread::spawn({
            let words = words.clone();
            move || {
                if words[LAYOUT.epoch()].load(Ordering::Acquire) == 1 {
                    assert_eq!(words[LAYOUT.shard("a")].load(Ordering::Relaxed), 10);
                }
            }
        });
        Table::new(words, LAYOUT, Epoch::new(1), Lsn::new(10));
        reader.join().unwrap();
    });
}

/// Two reads may share one load of a growing timestamp. Each gets at least the value that was visible on its arrival.
#[test]
fn r1_a_shared_load_is_as_new_as_each_read_that_it_serves() {
    loom::model(|| {
        let lamport = Arc::new(LamportTimestamp::new());
        let clock = Arc::new(AtomicU64::new(1));
        let word = Arc::new(AtomicU64::new(0));
        let read = {
            let word = word.clone();
            move || {
                let visible = word.load(Ordering::Acquire);
                let now = || Nanos(clock.fetch_add(1, Ordering::AcqRel));
                let load = || Ok::<_, !>(word.load(Ordering::Acquire));
                let Ok((stamp, _)) = lamport.load(now(), now, load);
                assert!(stamp.lsn.get() >= visible, "{stamp:?} serves a read that has seen {visible}");
            }
        };
        let reader = thread::spawn(read.clone());
        let writer = thread::spawn(move || word.store(10, Ordering::Release));
        read();
        reader.join().unwrap();
        writer.join().unwrap();
    });
}

/// Two fetches complete in either order. A read sees a value only with its own send time, and the later fetch stays.
#[test]
fn r2_concurrent_fetches_are_published_atomically_and_the_later_one_stays() {
    loom::model(|| {
        let lamport = Arc::new(LamportTimestamp::new());
        let [early, late] = [1, 2].map(|n| Stamp { lsn: Lsn::new(10 * n), sent_at: Nanos(n) });
        let fetchers = [early, late].map(|stamp| {
            let lamport = lamport.clone();
            thread::spawn(move || lamport.publish(stamp))
        });
        let served = lamport.sent_after(early.sent_at);
        assert!(served.is_none_or(|stamp| stamp == late), "{served:?}");
        for fetcher in fetchers {
            fetcher.join().unwrap();
        }
        assert_eq!(lamport.cached(), Some(late));
    });
}
