//! Timestamps and positions in every order that a few threads can take their steps in: `scripts/loom`.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use headwater_protocol::{Epoch, Lsn, Seqno};
use headwater_sync::atomic::{AtomicU64, Ordering};
use headwater_sync::thread;
use headwater_timestamp::{Lamport, Layout, Nanos, Position, Table};
use loom::future::block_on;

type Fetch = Pin<Box<dyn Future<Output = Result<u64, Infallible>> + Send>>;

/// Polls until it is ready. Who waits for a fetch is woken by a library that loom does not know, and may not stop inside its locks: wakers are none of
/// loom's here.
fn carry_on<F: Future>(future: F) -> F::Output {
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
        loom::thread::yield_now();
    }
}

const LAYOUT: Layout = Layout { shard_slots: 1, page_slots: 1, page_entries: 1 };

fn table() -> (Arc<Vec<AtomicU64>>, Table) {
    let words: Arc<Vec<AtomicU64>> = Arc::new((0..LAYOUT.words()).map(|_| AtomicU64::new(0)).collect());
    (words.clone(), Table::new(words, LAYOUT, Epoch::new(1), Lsn::ZERO))
}

/// A wake-up that is lost leaves the model with threads that wait for ever, which it reports.
#[test]
fn whoever_waits_for_a_position_is_woken() {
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
fn a_waiter_that_leaves_takes_nobody_elses_wake_up_along() {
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

/// What was done before a position was advanced is seen by whoever finds it there: an RO's reads rest on it.
#[test]
fn who_finds_the_position_finds_what_led_there() {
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

/// Two changes that share every slot, stamped by two threads in whatever order (R4).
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

/// The RW publishes what it has stamped (W3), one RO applies it and tells a reader, who asks another RO.
#[test]
fn w3_who_knows_of_a_change_fetches_its_stamp() {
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

/// The new epoch's number is there only with its timestamps (R5, R6).
#[test]
fn r5_who_finds_the_epoch_finds_what_was_recovered() {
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

/// Reads that share fetches of one word, while it grows. What a read has seen stamped when it arrives is in its timestamp.
#[test]
fn r1_r2_a_shared_fetch_is_as_new_as_each_read_that_it_serves() {
    loom::model(|| {
        let lamport = Arc::new(Lamport::new());
        let clock = Arc::new(AtomicU64::new(1));
        let word = Arc::new(AtomicU64::new(0));
        let in_flight = Arc::new(AtomicU64::new(0));
        let read = {
            let word = word.clone();
            move || {
                let visible = word.load(Ordering::Acquire);
                let now = || Nanos(clock.fetch_add(1, Ordering::AcqRel));
                let arrival = now();
                let (word, in_flight) = (word.clone(), in_flight.clone());
                let fetch = || -> Fetch {
                    Box::pin(async move {
                        assert_eq!(in_flight.fetch_add(1, Ordering::AcqRel), 0, "two fetches at a time");
                        let value = word.load(Ordering::Acquire);
                        in_flight.fetch_sub(1, Ordering::AcqRel);
                        Ok(value)
                    })
                };
                let Ok((stamp, _)) = carry_on(lamport.get(arrival, now, fetch));
                assert!(stamp.lsn.get() >= visible, "{stamp:?} does for a read that knows of {visible}");
            }
        };
        let reader = thread::spawn(read.clone());
        let writer = thread::spawn(move || word.store(10, Ordering::Release));
        read();
        reader.join().unwrap();
        writer.join().unwrap();
    });
}

/// The read that leads gives up at any moment: the others carry its fetch on.
#[test]
fn r2_a_leader_that_leaves_leaves_nobody_waiting() {
    // Its answer comes a moment after it was sent.
    let fetch = || -> Fetch {
        let mut is_sent = false;
        Box::pin(poll_fn(move |context| {
            if std::mem::replace(&mut is_sent, true) {
                return Poll::Ready(Ok(10));
            }
            context.waker().wake_by_ref();
            Poll::Pending
        }))
    };
    loom::model(move || {
        let lamport = Arc::new(Lamport::new());
        let leaver = thread::spawn({
            let lamport = lamport.clone();
            move || {
                let read = lamport.get(Nanos(1), || Nanos(1), fetch);
                let _ = std::pin::pin!(read).poll(&mut Context::from_waker(Waker::noop()));
            }
        });
        let Ok((stamp, _)) = carry_on(lamport.get(Nanos(1), || Nanos(1), fetch));
        assert_eq!(stamp.lsn, Lsn::new(10));
        leaver.join().unwrap();
    });
}
