//! The guarantees of `Link`, tested on every transport.

use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{Connect, DEADLINE, value, wait_for};
use headwater_rdma::{
    Access, BELL_WORDS, CloseReason, Export, Link, LinkError, Poller, Post, Region, Transport,
};

/// The region that a peer may write.
const LOG: u32 = 1;
/// The region that a peer may read.
const TABLE: u32 = 2;

fn log(words: usize) -> Export {
    Export { id: LOG, region: Region::create("log", words).unwrap(), access: Access::Write }
}

fn table(words: usize) -> Export {
    Export { id: TABLE, region: Region::create("table", words).unwrap(), access: Access::Read }
}

fn writes_arrive_where_they_are_posted(connect: Connect) {
    let log = log(64);
    let (_owner, writer) = connect(vec![log.clone()], vec![]);
    writer.write(LOG, BELL_WORDS, &[1, 2, 3]).unwrap();
    writer.write(LOG, 63, &[u64::MAX]).unwrap();
    writer.write(LOG, BELL_WORDS + 1, &[]).unwrap();
    let word = |i: usize| log.region.words()[i].load(Ordering::Acquire);
    wait_for("the last write", || word(63) == u64::MAX);
    let mut expected = [0; 64];
    expected[BELL_WORDS..BELL_WORDS + 3].copy_from_slice(&[1, 2, 3]);
    expected[63] = u64::MAX;
    assert_eq!((0..64).map(word).collect::<Vec<_>>(), expected);
}

fn writes_become_visible_in_the_order_posted(connect: Connect) {
    const WRITES: u64 = 100_000;
    let (counter, data) = (BELL_WORDS, 64);
    let log = log(128);
    let (owner, writer) = connect(vec![log.clone()], vec![]);
    let writing = thread::spawn(move || {
        for i in 1..=WRITES {
            writer.write(LOG, data, &[i; 4]).unwrap();
            writer.write(LOG, counter, &[i]).unwrap();
        }
        writer
    });
    let words = log.region.words();
    let mut seen = 0;
    while seen < WRITES {
        assert!(!owner.closed(), "the link closed after {seen} writes");
        seen = words[counter].load(Ordering::Acquire);
        for word in &words[data..data + 4] {
            let found = word.load(Ordering::Relaxed);
            assert!(found >= seen, "counter {seen} overtook data {found}");
        }
        thread::yield_now();
    }
    drop(writing.join().unwrap());
}

fn a_write_larger_than_a_frame_is_one_write(connect: Connect) {
    let words = 300_000;
    let log = log(BELL_WORDS + words + 1);
    let (_owner, writer) = connect(vec![log.clone()], vec![]);
    let data: Vec<u64> = (1..=words as u64).collect();
    writer.write(LOG, BELL_WORDS, &data).unwrap();
    writer.write(LOG, BELL_WORDS + words, &[7]).unwrap();
    let placed = &log.region.words()[BELL_WORDS..];
    wait_for("the write after it", || placed[words].load(Ordering::Acquire) == 7);
    assert!(placed.iter().zip(&data).all(|(word, expected)| word.load(Ordering::Relaxed) == *expected));
}

fn a_batch_executes_in_order(connect: Connect) {
    const ROUNDS: u64 = 500;
    let sizes = [1, 3, 1000, 1024, 1025, 9000];
    let most = sizes[sizes.len() - 1];
    let log = log(16 + most);
    let (owner, writer) = connect(vec![log.clone()], vec![]);
    let writing = thread::spawn(move || {
        for round in 1..=ROUNDS {
            let data = vec![round; sizes[round as usize % sizes.len()]];
            let write = |at_word, words| Post::Write { region: LOG, at_word, words };
            // The last word first, then the rest, then the word that announces the data.
            let last = [round];
            let posts = [
                write(16 + data.len() - 1, &last),
                write(16, &data[1..]),
                write(BELL_WORDS, &[]),
                write(BELL_WORDS, &last),
                Post::Ring { region: LOG },
            ];
            writer.post(&posts).unwrap();
        }
        writer
    });
    let words = log.region.words();
    let mut seen = 0;
    while seen < ROUNDS {
        let rings = log.region.rings();
        assert!(!owner.closed(), "the link closed after {seen} rounds");
        seen = words[BELL_WORDS].load(Ordering::Acquire);
        let size = sizes[seen as usize % sizes.len()];
        for word in &words[16..16 + if seen == 0 { 0 } else { size }] {
            let found = word.load(Ordering::Relaxed);
            assert!(found >= seen, "round {seen} has a word of round {found}");
        }
        if seen < ROUNDS && words[BELL_WORDS].load(Ordering::Acquire) == seen {
            // Every round ends with a doorbell.
            log.region.sleep(rings, DEADLINE);
        }
    }
    let writer = writing.join().unwrap();
    let posts = [Post::Ring { region: LOG }, Post::Write { region: 3, at_word: 8, words: &[1] }];
    assert!(matches!(writer.post(&posts), Err(LinkError::NoSuchRegion { region: 3 })));
    assert!(!writer.closed() && !owner.closed());
}

fn write_now_writes_and_notifies_or_does_nothing(connect: Connect) {
    let log = log(64);
    let (_owner, writer) = connect(vec![log.clone()], vec![]);
    let (mut calls, mut done) = (0, 0);
    // A call may decline for as long as the link's thread holds its lock.
    wait_for("a write that need not wait", || {
        calls += 1;
        if writer.write_now(LOG, 8, &[calls]).unwrap() {
            done = calls;
        }
        calls >= 1_000 && (done > 0 || writer.transport() == Transport::Tcp)
    });
    assert_eq!(done == 0, writer.transport() == Transport::Tcp, "only tcp always declines");
    wait_for("the last write", || log.region.words()[8].load(Ordering::Acquire) == done);
    wait_for("a doorbell", || (log.region.rings() > 0) == (done > 0));

    assert!(matches!(writer.write_now(LOG, 63, &[1, 1]), Err(LinkError::OutOfBounds { .. })));
    assert!(matches!(writer.write_now(3, 8, &[1]), Err(LinkError::NoSuchRegion { .. })));
    writer.close();
    assert!(matches!(writer.write_now(LOG, 8, &[1]), Err(LinkError::Closed { why: CloseReason::Here })));
}

fn reads_return_the_current_value(connect: Connect) {
    let table = table(64);
    let (_owner, reader) = connect(vec![table.clone()], vec![]);
    for i in 0..2_000 {
        table.region.words()[63].store(i, Ordering::SeqCst);
        assert_eq!(value(reader.read(TABLE, 63)).unwrap(), i);
    }
}

fn concurrent_reads_get_their_own_results(connect: Connect) {
    let table = table(1032);
    for (i, word) in table.region.words().iter().enumerate().skip(BELL_WORDS) {
        word.store(i as u64, Ordering::SeqCst);
    }
    let (_owner, reader) = connect(vec![table.clone()], vec![]);
    let mut reads: Vec<_> = (BELL_WORDS..1032).map(|i| (i, reader.read(TABLE, i))).collect();
    // Dropping a read must not shift the results of the others.
    let mut i = 0;
    reads.retain(|_| {
        i += 1;
        i % 3 != 0
    });
    for (i, read) in reads {
        assert_eq!(value(read).unwrap(), i as u64);
    }
}

fn batched_reads_return_their_words_in_order(connect: Connect) {
    let table = table(256);
    for (i, word) in table.region.words().iter().enumerate().skip(BELL_WORDS) {
        word.store(i as u64, Ordering::SeqCst);
    }
    let (_owner, reader) = connect(vec![table], vec![]);
    let words: Vec<usize> = (BELL_WORDS..256).rev().collect();
    drop(reader.read_many(TABLE, &[9, 10]));
    let (refused, empty) = (reader.read_many(TABLE, &[9, 256]), reader.read_many(TABLE, &[]));
    let (batch, single) = (reader.read_many(TABLE, &words), reader.read(TABLE, 11));
    assert_eq!(value(single).unwrap(), 11);
    assert_eq!(value(batch).unwrap(), (BELL_WORDS as u64..256).rev().collect::<Vec<_>>());
    assert!(matches!(value(refused), Err(LinkError::OutOfBounds { .. })));
    assert!(value(empty).unwrap().is_empty());
    reader.close();
    assert!(matches!(value(reader.read_many(TABLE, &words)), Err(LinkError::Closed { .. })));
}

fn both_sides_reach_each_other(connect: Connect) {
    let (log, table) = (log(64), table(64));
    let (table_owner, log_owner) = connect(vec![table.clone()], vec![log.clone()]);
    table.region.words()[9].store(5, Ordering::SeqCst);
    table_owner.write(LOG, 9, &[6]).unwrap();
    assert_eq!(value(log_owner.read(TABLE, 9)).unwrap(), 5);
    wait_for("the write", || log.region.words()[9].load(Ordering::Acquire) == 6);
}

fn access_outside_the_exports_is_refused_without_effect(connect: Connect) {
    let (log, table) = (log(64), table(64));
    let (_owner, peer) = connect(vec![log.clone(), table.clone()], vec![]);
    let out_of_bounds = |result| matches!(result, Err(LinkError::OutOfBounds { .. }));
    assert!(out_of_bounds(peer.write(LOG, 64, &[1])));
    assert!(out_of_bounds(peer.write(LOG, 63, &[1, 1])));
    assert!(out_of_bounds(peer.write(LOG, usize::MAX, &[1, 1])));
    assert!(out_of_bounds(peer.write(LOG, BELL_WORDS - 1, &[1, 1])), "the doorbell is not writable");
    assert!(out_of_bounds(value(peer.read(TABLE, 64)).map(drop)));

    let not_allowed = |result| matches!(result, Err(LinkError::NotAllowed { .. }));
    assert!(not_allowed(peer.write(TABLE, 8, &[1])));
    assert!(not_allowed(peer.ring(TABLE)));
    assert!(not_allowed(value(peer.read(LOG, 8)).map(drop)));

    let no_such = |result| matches!(result, Err(LinkError::NoSuchRegion { region: 3 }));
    assert!(no_such(peer.write(3, 8, &[1])));
    assert!(no_such(peer.ring(3)));
    assert!(no_such(value(peer.read(3, 8)).map(drop)));

    assert_eq!(value(peer.read(TABLE, 8)).unwrap(), 0);
    assert!(!peer.closed());
    for region in [&log.region, &table.region] {
        assert!(region.words().iter().all(|word| word.load(Ordering::SeqCst) == 0));
    }
}

fn a_doorbell_wakes_the_sleeper_after_earlier_writes(connect: Connect) {
    let log = log(64);
    let (_owner, writer) = connect(vec![log.clone()], vec![]);
    let region = log.region.clone();
    let sleeper = thread::spawn(move || {
        loop {
            let seen = region.rings();
            if region.words()[8].load(Ordering::Acquire) == 1 {
                return region.rings();
            }
            let start = Instant::now();
            region.sleep(seen, DEADLINE);
            assert!(start.elapsed() < DEADLINE, "the sleeper was not woken");
        }
    });
    wait_for("the sleeper", || log.region.words()[1].load(Ordering::SeqCst) == 1);
    writer.write(LOG, 8, &[1]).unwrap();
    writer.ring(LOG).unwrap();
    assert!(sleeper.join().unwrap() <= 1);
    wait_for("the sleeper deregisters", || log.region.words()[1].load(Ordering::SeqCst) == 0);
}

/// Two owners notify each other in turn. After a lost wake-up, one would sleep until the deadline.
fn no_wake_up_is_lost(connect: Connect) {
    let (left_log, right_log) = (log(64), log(64));
    let (left, right) = connect(vec![left_log.clone()], vec![right_log.clone()]);
    // soft-RoCE in an emulated machine takes milliseconds for each.
    let rounds = if left.transport() == Transport::Verbs { 2_000 } else { 50_000 };
    let play = |own: Arc<Region>, peer: Arc<dyn Link>, serves: bool| {
        move || {
            for round in 1..=rounds {
                if serves {
                    peer.write(LOG, 8, &[round]).unwrap();
                    peer.ring(LOG).unwrap();
                }
                loop {
                    let seen = own.rings();
                    if own.words()[8].load(Ordering::Acquire) == round {
                        break;
                    }
                    let start = Instant::now();
                    own.sleep(seen, DEADLINE);
                    assert!(start.elapsed() < DEADLINE / 2, "round {round}: a wake-up was lost");
                }
                if !serves {
                    peer.write(LOG, 8, &[round]).unwrap();
                    peer.ring(LOG).unwrap();
                }
            }
            peer
        }
    };
    let server = thread::spawn(play(left_log.region, left, true));
    let other = thread::spawn(play(right_log.region, right, false));
    // Both links live until both are done.
    let _links = (server.join().unwrap(), other.join().unwrap());
}

fn a_poller_gets_doorbells_before_and_after_it_falls_asleep(connect: Connect) {
    // More doorbells than a verbs link has credits.
    const ROUNDS: u64 = 150;
    let log = log(64);
    let (owner, writer) = connect(vec![log.clone()], vec![]);
    let (region, received) = (&*log.region, AtomicUsize::new(0));
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut poller = Poller::new(&*owner, region, Duration::from_millis(20));
            for round in 1..=ROUNDS {
                let (seen, start) = (region.rings(), Instant::now());
                poller.stepped(round);
                received.store(round as usize, Ordering::SeqCst);
                while region.rings() == seen {
                    poller.wait(seen, DEADLINE);
                    assert!(start.elapsed() < DEADLINE, "round {round}: a doorbell was lost");
                }
            }
        });
        for round in 1..=ROUNDS {
            wait_for("the poller", || received.load(Ordering::SeqCst) == round as usize);
            if round % 70 == 0 {
                wait_for("the poller sleeps", || region.words()[1].load(Ordering::SeqCst) == 1);
            }
            writer.ring(LOG).unwrap();
        }
    });
    let seen = region.rings();
    writer.ring(LOG).unwrap();
    wait_for("a doorbell after the poller's end", || region.rings() != seen);
}

/// Sleeps on `region` until `link` is closed.
fn sleep_until_closed(region: &Region, link: &dyn Link) {
    loop {
        let seen = region.rings();
        if link.closed() {
            return;
        }
        let start = Instant::now();
        region.sleep(seen, DEADLINE);
        assert!(start.elapsed() < DEADLINE, "closing did not wake the sleeper");
    }
}

fn a_disconnection_wakes_the_sleeping_owner(connect: Connect) {
    let log = log(64);
    let (owner, peer) = connect(vec![log.clone()], vec![]);
    let sleeper = {
        let (log, owner) = (log.region.clone(), owner.clone());
        thread::spawn(move || sleep_until_closed(&log, &*owner))
    };
    wait_for("the sleeper", || log.region.words()[1].load(Ordering::SeqCst) == 1);
    drop(peer);
    sleeper.join().unwrap();
    assert!(matches!(owner.write(LOG, 8, &[1]), Err(LinkError::Closed { why: CloseReason::PeerGone })));
}

fn close_wakes_the_sleeping_owner(connect: Connect) {
    let log = log(64);
    let (owner, peer) = connect(vec![log.clone()], vec![]);
    let sleeper = {
        let (log, owner) = (log.region.clone(), owner.clone());
        thread::spawn(move || sleep_until_closed(&log, &*owner))
    };
    wait_for("the sleeper", || log.region.words()[1].load(Ordering::SeqCst) == 1);
    owner.close();
    sleeper.join().unwrap();
    wait_for("the peer's side closes", || peer.closed());
}

fn operations_fail_after_close(connect: Connect) {
    let (log, table) = (log(64), table(64));
    let (_owner, peer) = connect(vec![log.clone(), table], vec![]);
    peer.close();
    peer.close();
    let closed = |result| matches!(result, Err(LinkError::Closed { why: CloseReason::Here }));
    assert!(peer.closed());
    assert!(closed(peer.write(LOG, 8, &[1])));
    assert!(closed(peer.ring(LOG)));
    assert!(closed(value(peer.read(TABLE, 8)).map(drop)));
    assert_eq!(log.region.words()[8].load(Ordering::SeqCst), 0);
}

fn many_links_at_once(connect: Connect) {
    let links = 16;
    let start = Arc::new(Barrier::new(links));
    let pairs: Vec<_> = (0..links)
        .map(|i| {
            let start = start.clone();
            thread::spawn(move || {
                let (log, table) = (log(64), table(64));
                let (owner, peer) = connect(vec![log.clone(), table.clone()], vec![]);
                start.wait();
                for n in 1..=200 {
                    peer.write(LOG, 8, &[n + i as u64]).unwrap();
                    table.region.words()[8].store(n, Ordering::SeqCst);
                    assert_eq!(value(peer.read(TABLE, 8)).unwrap(), n);
                }
                // The read was posted after the write.
                assert_eq!(log.region.words()[8].load(Ordering::Acquire), 200 + i as u64);
                (owner, peer)
            })
        })
        .collect();
    for pair in pairs {
        let (owner, peer) = pair.join().unwrap();
        assert!(!owner.closed() && !peer.closed());
    }
}

fn threads_may_share_a_link(connect: Connect) {
    let (threads, writes) = (4, 5_000);
    let (log, table) = (log(64), table(64));
    let (_owner, peer) = connect(vec![log.clone(), table], vec![]);
    let posting: Vec<_> = (0..threads)
        .map(|t| {
            let peer = peer.clone();
            thread::spawn(move || {
                for n in 1..=writes {
                    peer.write(LOG, 8 + 8 * t, &[n; 8]).unwrap();
                }
                assert_eq!(value(peer.read(TABLE, 8)).unwrap(), 0);
            })
        })
        .collect();
    posting.into_iter().for_each(|thread| thread.join().unwrap());
    let words = &log.region.words()[8..8 + 8 * threads];
    assert!(words.iter().all(|word| word.load(Ordering::Acquire) == writes));
}

/// A waker that drops a link's last handle, like a task that is dropped when woken.
struct LastHandle(Mutex<Option<Arc<dyn Link>>>, AtomicUsize);

impl Wake for LastHandle {
    fn wake(self: Arc<Self>) {
        drop(self.0.lock().unwrap().take());
        self.1.fetch_add(1, Ordering::SeqCst);
    }
}

fn a_waker_may_drop_the_last_handle(connect: Connect) {
    let table = table(64);
    let (_owner, reader) = connect(vec![table], vec![]);
    let mut read = std::pin::pin!(reader.read(TABLE, 8));
    let last = Arc::new(LastHandle(Mutex::new(Some(reader)), AtomicUsize::new(0)));
    // The poll itself may take the completion and call the waker, so no lock is held across it.
    let pending = read.as_mut().poll(&mut Context::from_waker(&Waker::from(last.clone()))).is_pending();
    if pending {
        wait_for("the waker", || last.1.load(Ordering::SeqCst) == 1);
        assert!(matches!(read.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(0))));
    }
}

/// Every test, once for each transport.
macro_rules! conformance {
    ($($test:ident)*) => {
        mod tcp {
            $(#[test] fn $test() { super::$test(crate::common::tcp); })*
        }
        mod shm {
            $(#[test] fn $test() { super::$test(crate::common::shm); })*
        }
        #[cfg(feature = "verbs")]
        mod verbs {
            $(
                #[test]
                #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
                fn $test() { super::$test(crate::common::verbs); }
            )*
        }
    };
}

mod transfers;

conformance! {
    writes_arrive_where_they_are_posted
    writes_become_visible_in_the_order_posted
    a_write_larger_than_a_frame_is_one_write
    a_batch_executes_in_order
    write_now_writes_and_notifies_or_does_nothing
    reads_return_the_current_value
    concurrent_reads_get_their_own_results
    batched_reads_return_their_words_in_order
    both_sides_reach_each_other
    access_outside_the_exports_is_refused_without_effect
    a_doorbell_wakes_the_sleeper_after_earlier_writes
    no_wake_up_is_lost
    a_poller_gets_doorbells_before_and_after_it_falls_asleep
    a_disconnection_wakes_the_sleeping_owner
    close_wakes_the_sleeping_owner
    operations_fail_after_close
    many_links_at_once
    threads_may_share_a_link
    a_waker_may_drop_the_last_handle
}

#[test]
fn a_link_reports_its_transport() {
    let (left, _right) = crate::common::tcp(vec![], vec![]);
    assert_eq!((left.transport(), left.transport().to_string().as_str()), (Transport::Tcp, "tcp"));
    let (left, _right) = crate::common::shm(vec![], vec![]);
    assert_eq!((left.transport(), left.transport().to_string().as_str()), (Transport::Shm, "shm"));
}
