//! The sizes of a node's runtimes.

use std::io;
use std::num::NonZero;

use tokio::runtime::{Builder, Runtime};

/// The stack of a session thread. Recursion over an SQL statement's syntax tree needs up to 3 MiB in a debug build.
/// Unused stack is not resident.
pub(crate) const STACK_BYTES: usize = 8 << 20;
/// The stack of the control and listener threads, and of the threads for their blocking calls.
pub(crate) const SMALL_STACK_BYTES: usize = 2 << 20;

/// The most sockets that a session thread takes from the kernel at a time. The others stay in the kernel's queue, in order.
///
/// Invariant: two such batches fit into Tokio's queue of 256 tasks, with room for the tasks that they wake. Tokio moves
/// the excess to a shared queue, which a busy thread rarely checks, so those clients would wait for several rounds.
const EVENTS_MAX: usize = 64;
/// How many tasks a busy thread runs before it takes the next batch. That is more than a batch, so its queue drains, and
/// the tasks that other threads have woken get their turn.
const TASKS_PER_BATCH: u32 = 2 * EVENTS_MAX as u32 - 1;

/// The default number of session threads.
///
/// One core is left to the threads that flush, ship and apply the log, because every session waits for them.
/// The price is that a two-core node that only serves reads uses one core.
/// The threads share one runtime: a runtime per thread makes the slowest reads much slower.
pub(crate) fn session_threads() -> usize {
    (std::thread::available_parallelism().map_or(1, NonZero::get) - 1).max(1)
}

pub(crate) fn start_runtime(name: &str, threads: usize, stack_bytes: usize) -> io::Result<Runtime> {
    builder(name, threads, stack_bytes).build()
}

/// Starts the session threads, which serve their connections in turn.
pub(crate) fn start_sessions(threads: usize) -> io::Result<Runtime> {
    let mut builder = builder("sessions", threads, STACK_BYTES);
    builder.max_io_events_per_tick(EVENTS_MAX).event_interval(TASKS_PER_BATCH).build()
}

fn builder(name: &str, threads: usize, stack_bytes: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).enable_all().thread_name(name).thread_stack_size(stack_bytes);
    builder
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use rustix::event::{EventfdFlags, eventfd};
    use tokio::net::unix::pipe::Receiver;
    use tokio::sync::Barrier;
    use tokio::task::JoinSet;

    use super::*;

    const CLIENTS: usize = 900;

    /// A connection whose next request arrives as soon as the last one is served. Returns the most requests that the
    /// thread has served between two of its own.
    async fn longest_wait(served: Arc<AtomicUsize>, connected: Arc<Barrier>) -> usize {
        let socket = eventfd(0, EventfdFlags::CLOEXEC).unwrap();
        let socket = Receiver::from_owned_fd_unchecked(socket).unwrap();
        connected.wait().await;
        let mut turns = Vec::new();
        while served.load(Relaxed) < 20 * CLIENTS {
            rustix::io::write(&socket, &1_u64.to_le_bytes()).unwrap();
            socket.readable().await.unwrap();
            // Clears the readiness, as a read that has emptied a socket does.
            socket.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into())).unwrap_err();
            turns.push(served.fetch_add(1, Relaxed));
        }
        turns.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(usize::MAX)
    }

    #[test]
    fn a_thread_serves_many_busy_connections_in_turn() {
        crate::raise_open_files();
        let served = Arc::new(AtomicUsize::new(0));
        let connected = Arc::new(Barrier::new(CLIENTS));
        let waits = start_sessions(1).unwrap().block_on(async {
            let clients = (0..CLIENTS).map(|_| longest_wait(served.clone(), connected.clone()));
            JoinSet::from_iter(clients).join_all().await
        });
        let longest = waits.into_iter().max().unwrap();
        assert!(longest <= CLIENTS * 5 / 4, "a request waited for {longest} others");
    }
}
