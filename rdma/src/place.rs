use headwater_sync::atomic::{AtomicU64, Ordering, fence};

/// Stores the words of one write. A thread that acquires any of them sees everything that this thread did
/// before: earlier writes, and its reads and changes of its own memory.
///
/// The release fence therefore precedes all the stores. It is free on x86, and on ARM costs one barrier per
/// write instead of one per word.
#[cfg_attr(not(headwater_loom), allow(unreachable_pub, reason = "models write without a link"))]
pub fn place(place: &[AtomicU64], words: &[u64]) {
    debug_assert_eq!(place.len(), words.len(), "a write has the length of its destination");
    fence(Ordering::Release);
    for (place, word) in place.iter().zip(words) {
        place.store(*word, Ordering::Relaxed);
    }
}

/// Like [`place`], from memory that another thread may write meanwhile.
pub(crate) fn place_shared(place: &[AtomicU64], source: &[AtomicU64]) {
    debug_assert_eq!(place.len(), source.len(), "a write has the length of its destination");
    fence(Ordering::Release);
    for (place, word) in place.iter().zip(source) {
        place.store(word.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}
