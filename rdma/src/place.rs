use headwater_sync::atomic::{AtomicU64, Ordering, fence};

/// Places one write. Whoever acquires a word of it finds all that this thread did before: the writes that it placed, and what it read,
/// and changed in its own memory, before it said so here.
///
/// So the release fence comes first, ahead of every store. On x86 it costs nothing, on ARM one barrier a write, not one a word.
#[cfg_attr(not(headwater_loom), allow(unreachable_pub, reason = "models write without a link"))]
pub fn place(place: &[AtomicU64], words: &[u64]) {
    debug_assert_eq!(place.len(), words.len(), "a write has the length of its destination");
    fence(Ordering::Release);
    for (place, word) in place.iter().zip(words) {
        place.store(*word, Ordering::Relaxed);
    }
}
