//! The calls into glibc's allocator. With another C library they do nothing.
#![allow(unsafe_code)]

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Limits;

static CONSTRAINED: AtomicBool = AtomicBool::new(false);

/// A buffer of this size or more is mapped separately, so a request's buffers stay in the heap.
#[cfg(target_env = "gnu")]
const MAPPED_BYTES_MIN: usize = 4 << 20;
/// The most free memory that a thread's heap keeps at its end, where [`trim`] cannot return it.
#[cfg(target_env = "gnu")]
const FREE_END_BYTES_MAX: usize = 4 << 20;

/// Adapts the allocator to a node, and to `limits`. Call it before the process starts its second thread.
///
/// By default, glibc raises its thresholds whenever a large buffer is freed, until each thread's heap keeps up to
/// 64 MiB of free memory. Fixed thresholds prevent that.
///
/// An rlimit counts address space, which a heap keeps when its memory is freed. With one heap for all threads, and
/// large buffers outside of it, freed space is available to every later allocation.
pub fn configure_allocator(limits: &Limits) {
    if limits.data.is_some() || limits.address_space.is_some() {
        CONSTRAINED.store(true, Ordering::Relaxed);
        #[cfg(target_env = "gnu")]
        for (parameter, value) in [(libc::M_ARENA_MAX, 1), (libc::M_MMAP_THRESHOLD, 128 << 10)] {
            // SAFETY: `mallopt` takes no pointers, and both values are in range. It locks only the main arena. The
            // node calls this before it starts a thread. For a later call, the argument in `set_heap_step` applies.
            unsafe { libc::mallopt(parameter, value) };
        }
    } else {
        set_heap_step(None);
    }
}

/// Whether the allocator is adapted to an rlimit.
pub(super) fn is_constrained() -> bool {
    CONSTRAINED.load(Ordering::Relaxed)
}

/// Returns the heaps' free pages to the system. A thread that allocates meanwhile may have to wait.
pub(super) fn trim() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` takes no pointers. It locks each arena while it trims it, and releases only pages within
    // free chunks, so no live allocation changes.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Sets how far a heap grows beyond an allocation that does not fit; `None` restores the default.
///
/// glibc then stops adapting its other thresholds, so this also sets those.
pub(super) fn set_heap_step(bytes: Option<usize>) {
    #[cfg(target_env = "gnu")]
    for (parameter, value) in [
        (libc::M_TOP_PAD, bytes.unwrap_or(128 << 10)),
        (libc::M_MMAP_THRESHOLD, MAPPED_BYTES_MIN),
        (libc::M_TRIM_THRESHOLD, FREE_END_BYTES_MAX),
    ] {
        // SAFETY: `mallopt` takes no pointers, and the values fit a `c_int`. It locks only the main arena, so a thread
        // in another arena may see the old or the new value. Both are valid: each parameter is one word that decides
        // only how much memory glibc requests or returns, and how. No existing chunk depends on it.
        unsafe { libc::mallopt(parameter, value as libc::c_int) };
    }
}

/// The address at which the main thread's heap ends. It makes no system call.
#[inline]
pub(super) fn heap_end() -> usize {
    // SAFETY: `sbrk(0)` returns the program break without moving it, so malloc's heap is unaffected. Another thread may
    // move the break meanwhile. The result is never dereferenced, and `advise` accepts any range.
    if cfg!(target_env = "gnu") { unsafe { libc::sbrk(0) }.addr() } else { 0 }
}

/// Advice to the kernel that does not change the contents of memory.
#[derive(Clone, Copy)]
pub(super) enum Advice {
    HugePages,
    SmallPages,
    /// Allocate the pages now.
    Populate,
}

/// Advises the kernel about the whole pages in `addresses`. It may refuse, which costs only time.
pub(super) fn advise(addresses: Range<usize>, advice: Advice) {
    let advice = match advice {
        Advice::HugePages => libc::MADV_HUGEPAGE,
        Advice::SmallPages => libc::MADV_NOHUGEPAGE,
        Advice::Populate => libc::MADV_POPULATE_WRITE,
    };
    let page = rustix::param::page_size();
    let start = addresses.start.next_multiple_of(page);
    let bytes = addresses.end.saturating_sub(start) / page * page;
    // SAFETY: the range need not be owned or even mapped. These three kinds of advice change only which physical pages
    // back it, never its contents, protection or validity. The kernel returns an error for unmapped pages.
    unsafe { libc::madvise(std::ptr::without_provenance_mut(start), bytes, advice) };
}
