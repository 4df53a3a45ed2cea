//! Transfers from memory and files, on every transport.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use headwater_rdma::{BELL_WORDS, Link, LinkError, Post, Region, Source, Transfer, TransferId, Transport};

use super::{LOG, TABLE, log, table};
use crate::common::{Connect, wait_for};

/// The word that announces a transfer.
const TAIL: usize = BELL_WORDS;
/// The first word of the data, in the source and in the destination.
const DATA: usize = 64;

/// A link from a source region to a destination of the same size.
struct Pair {
    source: Arc<Region>,
    /// Whether the link reads the source in place.
    registered: bool,
    destination: Arc<Region>,
    link: Arc<dyn Link>,
    owner: Arc<dyn Link>,
}

impl Pair {
    fn new(connect: Connect, words: usize) -> Pair {
        let log = log(DATA + words);
        log.region.set_bulk_area(DATA);
        let (owner, link) = connect(vec![log.clone(), table(64)], vec![]);
        let source = Region::create("source", DATA + words).unwrap();
        let registered = match link.register_source(&source) {
            Err(LinkError::Locked { .. }) => false,
            other => other.map(|()| true).unwrap(),
        };
        Pair { source, registered, destination: log.region, link, owner }
    }

    fn memory(&self, at: usize, words: usize) -> &[AtomicU64] {
        &self.source.words()[DATA + at..][..words]
    }

    /// Transfers `source` to data word `at`, then writes `tail` and rings the doorbell.
    fn ship(&self, source: Source<'_>, at: usize, tail: u64) -> Result<TransferId, LinkError> {
        let then = [Post::Write { region: LOG, at_word: TAIL, words: &[tail] }, Post::Ring { region: LOG }];
        self.link.transfer(Transfer::new(source, LOG, DATA + at), &then, &mut vec![9; 5])
    }

    fn tail(&self) -> u64 {
        self.destination.words()[TAIL].load(Ordering::Acquire)
    }

    /// Waits for `tail`, and returns the destination's data.
    fn received(&self, tail: u64) -> Vec<u64> {
        wait_for("the tail", || self.tail() == tail);
        self.destination.words()[DATA..].iter().map(|word| word.load(Ordering::Relaxed)).collect()
    }
}

/// A value that differs from its neighbours in every byte.
fn pattern(position: usize) -> u64 {
    (position as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn fill(memory: &[AtomicU64], first: usize) {
    memory.iter().zip(first..).for_each(|(word, position)| word.store(pattern(position), Ordering::Relaxed));
}

fn file_of(words: usize) -> std::fs::File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&Vec::from_iter((0..words).flat_map(|position| pattern(position).to_le_bytes()))).unwrap();
    file
}

fn a_ring_buffer_is_transferred_across_its_wrap_around(connect: Connect) {
    const RING: usize = 20_000;
    let pair = Pair::new(connect, RING);
    let (mut position, mut expected) = (0, vec![0; RING]);
    for size in [1, 31, 33, 2047, 2048, 8192, 8193, 17_000].into_iter().cycle().take(24) {
        let end = position + size;
        while position < end {
            let at = position % RING;
            let words = (end - position).min(RING - at);
            fill(pair.memory(at, words), position);
            (0..words).for_each(|i| expected[at + i] = pattern(position + i));
            position += words;
            pair.ship(Source::Memory(pair.memory(at, words)), at, position as u64).unwrap();
        }
        assert!(pair.received(end as u64) == expected, "wrong data before {end}");
    }
    assert!(position > 4 * RING);
}

fn a_transfer_may_exceed_a_batch_and_need_not_be_registered(connect: Connect) {
    const WORDS: usize = 150_001;
    let pair = Pair::new(connect, WORDS);
    let unregistered = Vec::from_iter((0..WORDS).map(|_| AtomicU64::new(0)));
    for (tail, memory) in [(1, pair.memory(0, WORDS)), (2, &unregistered)] {
        fill(memory, tail);
        pair.ship(Source::Memory(memory), 0, tail as u64).unwrap();
        assert!(pair.received(tail as u64).into_iter().eq((tail..tail + WORDS).map(pattern)));
    }
}

fn a_shipment_is_one_send_and_is_not_staged(connect: Connect) {
    let pair = Pair::new(connect, 20_000);
    for (tail, words) in [(1, 0), (2, 9), (3, 1000), (4, 20_000)] {
        let (before, rings) = (pair.link.stats(), pair.destination.rings());
        let write = |at_word, words| Post::Write { region: LOG, at_word, words };
        let tail = [tail];
        let then =
            [write(TAIL + 1, &[1; 4]), write(TAIL + 5, &[]), write(TAIL, &tail), Post::Ring { region: LOG }];
        let transfer = Transfer::new(Source::Memory(pair.memory(0, words)), LOG, DATA);
        pair.link.transfer(transfer, &then, &mut Vec::new()).unwrap();
        let after = pair.link.stats();
        assert_eq!(after.sends - before.sends, u64::from(pair.link.transport() != Transport::Shm));
        let control_bytes = 5 * 8;
        assert!(!pair.registered || after.staged_bytes - before.staged_bytes <= control_bytes, "{after:?}");
        wait_for("the doorbell", || pair.destination.rings() != rings);
        assert_eq!(pair.tail(), tail[0]);
    }
}

fn s5_a_source_may_be_overwritten_once_the_transfer_is_complete(connect: Connect) {
    const WORDS: usize = 40_000;
    let pair = Pair::new(connect, WORDS);
    let memory = pair.memory(0, WORDS);
    for round in 1..=5 {
        fill(memory, round);
        let id = pair.ship(Source::Memory(memory), 0, round as u64).unwrap();
        wait_for("completion", || pair.link.is_complete(id).unwrap());
        memory.iter().rev().for_each(|word| word.store(0, Ordering::Relaxed));
        assert!(pair.received(round as u64).into_iter().eq((round..round + WORDS).map(pattern)));
    }
}

fn s5_a_resend_replaces_the_bytes_of_a_lapped_source(connect: Connect) {
    const WORDS: usize = 20_000;
    let pair = Pair::new(connect, WORDS);
    let (memory, stop) = (pair.memory(0, WORDS), AtomicBool::new(false));
    let file = file_of(WORDS);
    fill(memory, 1);
    thread::scope(|threads| {
        threads
            .spawn(|| (2..).take_while(|_| !stop.load(Ordering::Relaxed)).for_each(|lap| fill(memory, lap)));
        // The resend does not wait for the lapped transfers.
        let posted = (0..4)
            .try_for_each(|_| pair.ship(Source::Memory(memory), 0, 1).map(drop))
            .and_then(|()| pair.ship(Source::File { file: &file, offset: 0, words: WORDS }, 0, 2));
        stop.store(true, Ordering::Relaxed);
        posted.unwrap();
    });
    assert!(pair.received(2).into_iter().eq((0..WORDS).map(pattern)));
}

fn a_range_of_a_file_is_transferred(connect: Connect) {
    const WORDS: usize = 20_000;
    let (pair, file) = (Pair::new(connect, WORDS), file_of(WORDS + 100));
    let mut expected = vec![0; WORDS];
    for (tail, first, at, words) in [(1, 0, 0, 0), (2, 7, 3, 1), (3, 99, 5, 8192), (4, 101, 1, WORDS - 1)] {
        pair.ship(Source::File { file: &file, offset: first as u64 * 8, words }, at, tail).unwrap();
        (0..words).for_each(|i| expected[at + i] = pattern(first + i));
        assert!(pair.received(tail) == expected, "wrong data in transfer {tail}");
    }
    if pair.link.transport() != Transport::Verbs {
        assert!(pair.link.stats().staged_bytes <= 4 * 8, "only the tails are staged");
    }
}

fn a_short_file_is_an_error_and_is_not_announced(connect: Connect) {
    let (pair, file) = (Pair::new(connect, 20_000), file_of(10_000));
    let error = pair.ship(Source::File { file: &file, offset: 0, words: 10_001 }, 0, 1).unwrap_err();
    assert!(error.to_string().starts_with("cannot read the source file: "), "{error}");
    // Whichever happens follows everything that the transfer has posted.
    if let Err(closed) = pair.link.write(LOG, TAIL + 1, &[1]) {
        assert!(closed.to_string().contains("cannot read the source file: "), "{closed}");
    }
    let marker = &pair.destination.words()[TAIL + 1];
    wait_for("the link's end or a later write", || {
        pair.owner.closed() || marker.load(Ordering::Acquire) == 1
    });
    assert_eq!(pair.tail(), 0);
}

fn a_transfer_outside_the_export_is_refused(connect: Connect) {
    let (pair, file) = (Pair::new(connect, 100), file_of(100));
    fill(pair.memory(0, 100), 0);
    for source in [Source::Memory(pair.memory(0, 10)), Source::File { file: &file, offset: 0, words: 10 }] {
        let refused = |region, at_word| {
            pair.link.transfer(Transfer::new(source, region, at_word), &[], &mut Vec::new()).unwrap_err()
        };
        assert!(matches!(refused(LOG, DATA + 91), LinkError::OutOfBounds { .. }));
        assert!(matches!(refused(LOG, BELL_WORDS - 1), LinkError::OutOfBounds { .. }));
        assert!(matches!(refused(TABLE, BELL_WORDS), LinkError::NotAllowed { .. }));
        assert!(matches!(refused(7, BELL_WORDS), LinkError::NoSuchRegion { .. }));
    }
    pair.ship(Source::Memory(&[]), 0, 1).unwrap();
    assert_eq!(pair.received(1), [0; 100]);
    pair.link.close();
    assert!(matches!(pair.ship(Source::Memory(&[]), 0, 2), Err(LinkError::Closed { .. })));
}

conformance! {
    a_ring_buffer_is_transferred_across_its_wrap_around
    a_transfer_may_exceed_a_batch_and_need_not_be_registered
    a_shipment_is_one_send_and_is_not_staged
    s5_a_source_may_be_overwritten_once_the_transfer_is_complete
    s5_a_resend_replaces_the_bytes_of_a_lapped_source
    a_range_of_a_file_is_transferred
    a_short_file_is_an_error_and_is_not_announced
    a_transfer_outside_the_export_is_refused
}
