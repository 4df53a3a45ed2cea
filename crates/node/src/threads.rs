//! The sizes of a node's runtimes.

use std::io;
use std::num::NonZero;

use tokio::runtime::Runtime;

/// The stack of a session thread. Recursion over an SQL statement's syntax tree needs up to 3 MiB in a debug build.
/// Unused stack is not resident.
pub(crate) const STACK_BYTES: usize = 8 << 20;
/// The stack of the control and listener threads, and of the threads for their blocking calls.
pub(crate) const SMALL_STACK_BYTES: usize = 2 << 20;

/// The default number of session threads.
///
/// One core is left to the threads that flush, ship and apply the log, because every session waits for them.
/// The price is that a two-core node that only serves reads uses one core.
/// The threads share one runtime: a runtime per thread makes the slowest reads much slower.
pub(crate) fn session_threads() -> usize {
    (std::thread::available_parallelism().map_or(1, NonZero::get) - 1).max(1)
}

pub(crate) fn start_runtime(name: &str, threads: usize, stack_bytes: usize) -> io::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).enable_all().thread_name(name).thread_stack_size(stack_bytes).build()
}
