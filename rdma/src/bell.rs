//! The doorbell: the first words of a region, which wake its sleeping owner, even from another process.
//!
//! A notifier increments the count, then checks for sleepers. A sleeper registers, then has the kernel
//! compare the count with the value that it saw. Both put a sequentially consistent fence between their two
//! steps, so either the notifier sees the sleeper and wakes it, or the sleeper's count is stale and it does
//! not sleep. Without a sleeper, a notification is one addition and one load.

use std::time::Duration;

use headwater_sync::atomic::{AtomicU64, Ordering, fence};

use crate::memory;

/// The size of the doorbell at the start of every region, in words (one cache line).
pub const BELL_WORDS: usize = 8;

/// Word that counts the rings; the futex is its low half.
const RINGS: usize = 0;
/// Word that counts the threads asleep, or about to be.
const SLEEPERS: usize = 1;

const _: () = assert!(SLEEPERS < BELL_WORDS);

/// Rings so far, modulo 2^32.
pub(crate) fn rings(words: &[AtomicU64]) -> u32 {
    // What was done before a ring that is counted here is found afterwards; another ring ends the sleep.
    words[RINGS].load(Ordering::Acquire) as u32
}

/// Sleeps until somebody rings after `seen` was counted, at most `timeout`; now and then it returns without either.
pub(crate) fn sleep(words: &[AtomicU64], seen: u32, timeout: Duration) {
    words[SLEEPERS].fetch_add(1, Ordering::Relaxed);
    fence(Ordering::SeqCst);
    memory::wait(&words[RINGS], seen, timeout);
    words[SLEEPERS].fetch_sub(1, Ordering::Relaxed);
}

/// Counts one more ring and wakes the sleepers, if any.
pub(crate) fn ring(words: &[AtomicU64]) {
    words[RINGS].fetch_add(1, Ordering::Release);
    fence(Ordering::SeqCst);
    if words[SLEEPERS].load(Ordering::Relaxed) != 0 {
        memory::wake(&words[RINGS]);
    }
}
