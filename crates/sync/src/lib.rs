//! Atomics, locks and threads: the usual ones, or [loom]'s in a build with `--cfg headwater_loom`, where a test tries every order in which
//! a few threads can take their steps, and every value that memory may show them (`scripts/loom`).
//!
//! The log's ring and flusher, the timestamps, and regions with their bells take theirs from here, so that what is tried is their own code.
//!
//! [loom]: https://docs.rs/loom

#[cfg(not(headwater_loom))]
pub use {
    crossbeam::sync::{Parker, Unparker},
    parking_lot::{Condvar, Mutex, MutexGuard},
    std::sync::atomic,
    std::thread,
};

#[cfg(headwater_loom)]
mod modelled;
#[cfg(headwater_loom)]
pub use modelled::{Condvar, Mutex, MutexGuard, Parker, Unparker, atomic, thread};
