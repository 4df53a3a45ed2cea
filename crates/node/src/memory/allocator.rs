//! The calls into glibc's allocator. With another C library they do nothing.
#![allow(unsafe_code)]

use super::Limits;

/// Adapts the allocator to `limits`. Call it before the process starts its second thread.
///
/// An rlimit counts address space, which a heap keeps when its memory is freed. With one heap for all threads, and
/// large buffers outside of it, freed space is available to every later allocation.
pub fn configure_allocator(limits: &Limits) {
    if limits.data.is_some() || limits.address_space.is_some() {
        #[cfg(target_env = "gnu")]
        for (parameter, value) in [(libc::M_ARENA_MAX, 1), (libc::M_MMAP_THRESHOLD, 128 << 10)] {
            // SAFETY: `mallopt` takes no pointers, and changes the parameter under the allocator's lock.
            unsafe { libc::mallopt(parameter, value) };
        }
    }
}

/// Returns the heaps' free pages to the system. A thread that allocates meanwhile may have to wait.
pub(super) fn trim() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` is thread-safe, takes no pointers and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}
