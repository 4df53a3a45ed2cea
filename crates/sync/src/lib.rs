//! Atomics, locks and threads: the usual ones, or [loom]'s under `--cfg headwater_loom`. A loom test explores
//! the interleavings of a few threads, and the values that the memory model allows (`scripts/loom`).
//!
//! The log's ring buffer and flusher, the timestamps, and regions with their doorbells import them from here,
//! so that the tests exercise the production code. The flag is not `--cfg loom`, because that disables
//! tokio's networking and breaks the build.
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
