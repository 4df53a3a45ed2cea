use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crossbeam::utils::CachePadded;
use thread_local::ThreadLocal;

/// `N` counters.
#[derive(Debug, Default)]
pub struct Counts<const N: usize>(ThreadLocal<CachePadded<[AtomicU64; N]>>);

impl<const N: usize> Counts<N> {
    /// Adds to one counter, and returns the calling thread's previous share of it.
    #[inline]
    pub fn add(&self, index: usize, amount: u64) -> u64 {
        let count = &self.0.get_or(|| CachePadded::new([const { AtomicU64::new(0) }; N]))[index];
        // No other thread writes this word, so it needs no atomic addition.
        let before = count.load(Relaxed);
        count.store(before.wrapping_add(amount), Relaxed);
        before
    }

    /// One counter's sum over all threads.
    pub fn get(&self, index: usize) -> u64 {
        self.0.iter().fold(0, |sum, counts| sum.wrapping_add(counts[index].load(Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_concurrent_and_ended_threads_add_up() {
        let counts = Counts::<2>::default();
        for _ in 0..3 {
            std::thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| (0..10_000).for_each(|_| _ = counts.add(1, 2)));
                }
            });
        }
        assert_eq!([counts.get(0), counts.get(1)], [0, 240_000]);
    }
}
