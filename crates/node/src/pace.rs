//! Keeps long work from delaying other clients of the same session thread.
//!
//! A loop calls [`pace`], and so runs in slices. Work that cannot be divided runs in [`offload`].

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// How long a task may run before [`pace`] suspends it.
const SLICE: Duration = Duration::from_micros(250);

thread_local! {
    /// When the running task first checked its slice.
    static SLICE_START: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Admits one suspended task each time the thread checks its sockets. However many there are, a new request
    /// therefore waits for at most two slices.
    static TURNS: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// Each offloaded call needs a thread with a large stack, which the memory plan must cover.
static OFFLOADS: Semaphore = Semaphore::const_new(1);

/// Suspends the task if it has used up its slice. Call it at least every 100 µs of work, without a lock.
///
/// Otherwise it costs one clock reading.
#[inline]
pub async fn pace() {
    if slice_is_over() {
        // Boxed, so that the callers' futures stay small.
        Box::pin(next_slice()).await;
    }
}

/// Whether [`pace`] would suspend the task.
#[inline]
pub fn slice_is_over() -> bool {
    let now = Instant::now();
    let start = SLICE_START.get().unwrap_or(now);
    SLICE_START.set(Some(start));
    now - start >= SLICE
}

/// Suspends the task until the thread has served its other clients, and the long work that waited earlier.
pub async fn next_slice() {
    let turns = TURNS.with(Arc::clone);
    let _turn = turns.acquire().await;
    tokio::task::yield_now().await;
    SLICE_START.set(Some(Instant::now()));
}

/// Runs `work` while another thread takes over the other sessions. Calls run one at a time, in order.
pub async fn offload<T>(work: impl FnOnce() -> T) -> T {
    let _permit = OFFLOADS.acquire().await;
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => {
            let result = tokio::task::block_in_place(work);
            // This thread may have lost the sessions. If it went on, threads would accumulate.
            tokio::task::yield_now().await;
            result
        }
        _ => work(),
    }
}

/// A connection's task. It starts a new slice whenever it is woken, so short requests are never suspended.
pub(crate) struct Sliced<F>(Pin<Box<F>>);

impl<F> Sliced<F> {
    pub(crate) fn new(task: F) -> Sliced<F> {
        Sliced(Box::pin(task))
    }
}

impl<F: Future> Future for Sliced<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        SLICE_START.set(None);
        self.0.as_mut().poll(cx)
    }
}
