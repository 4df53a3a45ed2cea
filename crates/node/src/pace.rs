//! Keeps long work from delaying other clients of the same session thread (C3).
//!
//! A loop calls [`pace`], and so runs in slices. Work that cannot be divided runs in [`unblock`].

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, FutureExt};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::threads::session_threads;

/// How long a task may run before [`pace`] suspends it.
const SLICE: Duration = Duration::from_micros(250);

/// The state of the task that a thread is polling.
#[derive(Clone, Copy)]
struct Slice {
    /// Whether the task is [`Sliced`].
    is_managed: bool,
    /// When it first checked its slice.
    start: Option<Instant>,
    /// Whether it has yielded the rest of its slice.
    has_yielded: bool,
}

const UNMANAGED: Slice = Slice { is_managed: false, start: None, has_yielded: false };

thread_local! {
    static RUNNING: Cell<Slice> = const { Cell::new(UNMANAGED) };
    /// Admits one suspended task each time the thread checks its sockets. However many there are, a new request
    /// therefore waits for at most two slices, and one more for each batch of ready sockets ahead of it.
    static TURNS: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// Each call of [`unblock`] needs a thread with a large stack, which the memory plan must cover.
static UNBLOCK_PERMITS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(session_threads().min(2)));

/// Suspends the task if it has used up its slice. Call it at least every 100 µs of work, without a lock.
///
/// Otherwise it costs one clock reading.
#[inline]
pub async fn pace() {
    if slice_is_over() {
        next_slice().await;
    }
}

/// Whether [`pace`] would suspend the task.
#[inline]
pub fn slice_is_over() -> bool {
    let (now, mut slice) = (Instant::now(), RUNNING.get());
    let start = *slice.start.get_or_insert(now);
    RUNNING.set(slice);
    now - start >= SLICE
}

/// Suspends the task until the thread has served its other clients, and the long work that waited earlier.
pub async fn next_slice() {
    let mut is_suspended = false;
    poll_fn(|cx| {
        let slice = RUNNING.get();
        // A combinator may poll this again before the task has been suspended.
        if is_suspended && !slice.has_yielded {
            return Poll::Ready(());
        }
        RUNNING.set(if slice.is_managed { Slice { has_yielded: true, ..slice } } else { UNMANAGED });
        is_suspended = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs `work` while another thread takes over the other sessions. Calls run in order, one or two at a time.
///
/// The future must be polled or dropped: one that is left waiting blocks the calls behind it.
pub async fn unblock<T>(work: impl FnOnce() -> T) -> T {
    let permit = UNBLOCK_PERMITS.acquire().await;
    let result = match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(|| {
            // `block_in_place` has woken another thread to run the other tasks. It may be waiting for this CPU.
            std::thread::yield_now();
            work()
        }),
        _ => work(),
    };
    drop(permit);
    // This thread may no longer be a runtime worker. Yielding moves the task back to one, and frees this thread.
    next_slice().await;
    result
}

/// Runs `wait` without counting its time toward the slice. If it blocks, it must do so in `block_in_place`.
pub(crate) fn outside_slice(wait: impl FnOnce()) {
    let (slice, began) = (RUNNING.get(), Instant::now());
    wait();
    RUNNING.set(Slice { start: slice.start.map(|start| start + began.elapsed()), ..slice });
}

/// Like [`unblock`], for a future that may be left unpolled.
pub(crate) async fn unblock_detached<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    // The public streams also work under other executors.
    if Handle::try_current().is_err() {
        return Some(work());
    }
    // Dropping the set cancels work that has not started.
    let mut task = JoinSet::new();
    task.spawn(Sliced::new(unblock(work)));
    task.join_next().await?.ok()
}

/// A connection's task. It starts a new slice whenever it is woken, so short requests are never suspended.
///
/// After a slice, this wrapper waits for the thread's scheduling permit. If a future within the task did, it could be
/// granted the permit while it is not being polled, and block the other suspended tasks.
pub struct Sliced<F> {
    task: Pin<Box<F>>,
    turn: Option<BoxFuture<'static, ()>>,
}

impl<F> Sliced<F> {
    /// Wraps the whole future of a task.
    pub fn new(task: F) -> Sliced<F> {
        Sliced { task: Box::pin(task), turn: None }
    }
}

impl<F: Future> Future for Sliced<F> {
    type Output = F::Output;

    // `scripts/bench instructions` counts a request by this function's name.
    #[inline(never)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if let Some(turn) = &mut self.turn {
            ready!(turn.poll_unpin(cx));
            self.turn = None;
        }
        RUNNING.set(Slice { is_managed: true, ..UNMANAGED });
        let polled = self.task.as_mut().poll(cx);
        if RUNNING.replace(UNMANAGED).has_yielded && polled.is_pending() {
            // The task has woken itself, so the next poll starts the wait.
            self.turn = Some(turn().boxed());
        }
        polled
    }
}

async fn turn() {
    let turns = TURNS.with(Arc::clone);
    let _permit = turns.acquire().await;
    // Tokio resumes a task that has yielded only after it has checked the sockets.
    tokio::task::yield_now().await;
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn a_request_waits_for_few_slices_however_many_tasks_are_busy() {
        let slices = Arc::new(AtomicUsize::new(0));
        for _ in 0..100 {
            let slices = slices.clone();
            tokio::spawn(Sliced::new(async move {
                loop {
                    slices.fetch_add(1, Relaxed);
                    next_slice().await;
                }
            }));
        }
        let (mut client, node) = std::os::unix::net::UnixStream::pair().unwrap();
        node.set_nonblocking(true).unwrap();
        let mut node = tokio::net::UnixStream::from_std(node).unwrap();
        while slices.load(Relaxed) < 300 {
            tokio::task::yield_now().await;
        }
        let request = tokio::spawn(async move {
            let before = slices.load(Relaxed);
            client.write_all(b"!").unwrap();
            node.try_read(&mut [0]).unwrap_err();
            node.read_u8().await.unwrap();
            slices.load(Relaxed) - before
        });
        assert!(request.await.unwrap() <= 2);
    }
}
