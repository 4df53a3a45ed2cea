//! Regions' bells and one-sided writes, in every order that a few threads can take their steps in. The kernel's part, to put a thread to sleep
//! on a word, is modelled; so is the memory.

use std::sync::Arc;
use std::time::Duration;

use headwater_rdma::{BELL_WORDS, Region, place};
use headwater_sync::atomic::{AtomicU64, Ordering};
use headwater_sync::thread;

fn region() -> Arc<Region> {
    Region::create("model", BELL_WORDS + 2).unwrap()
}

/// Sleeps until the word has that value.
fn wait_for(region: &Region, value: u64) {
    loop {
        let seen = region.rings();
        if region.words()[BELL_WORDS].load(Ordering::Relaxed) == value {
            return;
        }
        region.sleep(seen, Duration::MAX);
    }
}

/// Two writers, who each ring after their write: the owner, who may be about to sleep at each of these moments, sees both.
#[test]
fn no_ring_is_lost() {
    loom::model(|| {
        let region = region();
        let owner = thread::spawn({
            let region = region.clone();
            move || wait_for(&region, 2)
        });
        for value in [1, 2] {
            place(&region.words()[BELL_WORDS..=BELL_WORDS], &[value]);
            region.ring();
        }
        owner.join().unwrap();
    });
}

/// Who finds a write finds those before it.
#[test]
fn writes_are_seen_in_their_order() {
    loom::model(|| {
        let region = region();
        let owner = thread::spawn({
            let region = region.clone();
            move || {
                let [first, second] = [BELL_WORDS, BELL_WORDS + 1].map(|word| &region.words()[word]);
                let said = second.load(Ordering::Acquire);
                assert!(first.load(Ordering::Relaxed) >= said);
            }
        });
        place(&region.words()[BELL_WORDS..=BELL_WORDS], &[1]);
        place(&region.words()[BELL_WORDS + 1..], &[1]);
        owner.join().unwrap();
    });
}

/// An RO says by a write how far it has applied the log: whoever hears of that from the RW, and then reads there, finds it applied.
#[test]
fn a_write_says_nothing_before_it_is_so() {
    loom::model(|| {
        let (region, applied) = (region(), Arc::new(AtomicU64::new(0)));
        let reader = thread::spawn({
            let (region, applied) = (region.clone(), applied.clone());
            move || {
                let said = region.words()[BELL_WORDS].load(Ordering::Acquire);
                assert!(applied.load(Ordering::Relaxed) >= said);
            }
        });
        applied.store(10, Ordering::Relaxed);
        place(&region.words()[BELL_WORDS..=BELL_WORDS], &[10]);
        reader.join().unwrap();
    });
}
