//! Bounds the threads and the memory with which a node's feeds catch up (O4).

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

const THREADS_PER_QUEUE: usize = 2;
const STACK_BYTES: usize = 512 << 10;
/// A read that makes no progress for this long fails, so that the client leaves a node whose disk hangs.
const STALL_MAX: Duration = Duration::from_secs(30);
/// The smallest share, even if the feeds' half of the memory is used up. It is capped at 1/64 of the free memory.
const SHARE_BYTES_MIN: u64 = 1 << 20;

/// The slowest storage that a read needs.
pub(crate) enum Tier {
    Memory,
    Wal,
    Disk,
    Archive,
}

#[derive(Default)]
pub(crate) struct Pool {
    /// One per tier, so that a slow one delays only the feeds that need it.
    queues: [Arc<Queue>; 4],
    /// The number of live [`Share`]s, and the sum of their bytes.
    shares: Mutex<(u64, u64)>,
}

/// Limits one tier's threads. Its wait queue is bounded: feeds are limited, and each has one read at a time.
struct Queue {
    threads: Arc<Semaphore>,
    progress: AtomicU64,
}

impl Default for Queue {
    fn default() -> Queue {
        Queue { threads: Arc::new(Semaphore::new(THREADS_PER_QUEUE)), progress: AtomicU64::new(0) }
    }
}

/// The memory that one window may fill.
pub(crate) struct Share {
    pool: Arc<Pool>,
    bytes: u64,
}

impl Share {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn shrink_to(&mut self, bytes: u64) {
        let unused = self.bytes.saturating_sub(bytes);
        self.pool.shares.lock().1 -= unused;
        self.bytes -= unused;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let (count, total) = &mut *self.pool.shares.lock();
        (*count, *total) = (*count - 1, *total - self.bytes);
    }
}

impl Pool {
    /// The largest share that a window would now get, if clients have `room` free.
    pub(crate) fn offer(&self, room: u64) -> u64 {
        offer(*self.shares.lock(), room)
    }

    pub(crate) fn share(self: &Arc<Self>, wanted: u64, room: u64) -> Share {
        let mut shares = self.shares.lock();
        let bytes = offer(*shares, room).clamp(1, wanted);
        *shares = (shares.0 + 1, shares.1 + bytes);
        Share { pool: self.clone(), bytes }
    }

    /// Runs `work` on a new thread. `work` reports progress through its argument, which returns an error once this
    /// future has been dropped or has timed out.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tier: Tier,
        work: impl FnOnce(&dyn Fn() -> io::Result<()>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (queue, mut task) = (self.queues[tier as usize].clone(), JoinSet::new());
        // Wait for the permit in a separate task. A session stops polling its streams while its client does not read,
        // so a stream could be granted a permit and never release it.
        task.spawn(async move {
            let permit =
                unless_stalled(&queue.progress, STALL_MAX, queue.threads.clone().acquire_owned()).await?;
            let ((sender, receiver), progress) = (oneshot::channel(), Arc::new(AtomicU64::new(0)));
            let observed = progress.clone();
            thread::Builder::new().name("feed".into()).stack_size(STACK_BYTES).spawn(move || {
                let result = work(&|| {
                    progress.fetch_add(1, Relaxed);
                    queue.progress.fetch_add(1, Relaxed);
                    if sender.is_closed() { Err(io::Error::other("the feed has ended")) } else { Ok(()) }
                });
                drop((sender.send(result), permit));
            })?;
            unless_stalled(&observed, STALL_MAX, receiver).await?.map_err(io::Error::other)?
        });
        task.join_next().await.expect("a task was spawned")?
    }
}

/// The largest share for a new window, beside `count` shares of `total` bytes and with `room` bytes free. Slow
/// consumers hold their windows for long, so all windows together get half of what would be free without them.
fn offer((count, total): (u64, u64), room: u64) -> u64 {
    let half = room.midpoint(total);
    (half / (count + 1)).min(half.saturating_sub(total)).max(SHARE_BYTES_MIN.min(room / 64))
}

async fn unless_stalled<T>(
    progress: &AtomicU64,
    limit: Duration,
    future: impl Future<Output = T>,
) -> io::Result<T> {
    let mut future = pin!(future);
    loop {
        let before = progress.load(Relaxed);
        match timeout(limit, &mut future).await {
            Ok(output) => return Ok(output),
            Err(_) if progress.load(Relaxed) == before => return Err(ErrorKind::TimedOut.into()),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    #[test]
    fn o4_stalled_feeds_leave_memory_to_other_clients() {
        let (pool, mut room, mut shares) = (Arc::new(Pool::default()), 128 << 20, Vec::new());
        for _ in 0..32 {
            shares.push(pool.share(96 << 20, room));
            room -= shares.last().unwrap().bytes();
        }
        assert!(room > 32 << 20 && shares[31].bytes() > 512 << 10, "{room}");
        shares.truncate(1);
        shares[0].shrink_to(0);
        assert_eq!(pool.share(96 << 20, 128 << 20).bytes(), 32 << 20);
        shares.clear();
        assert_eq!(pool.share(96 << 20, 128 << 20).bytes(), 64 << 20);
    }

    #[tokio::test]
    async fn only_a_read_without_progress_times_out() {
        let progress = AtomicU64::new(0);
        // This future never wakes its task, so it advances only when a timeout fires.
        let read = |step| {
            let (progress, mut polls) = (&progress, 0..20);
            poll_fn(move |_| {
                progress.fetch_add(step, Relaxed);
                polls.next().map_or(Poll::Ready(()), |_| Poll::Pending)
            })
        };
        assert!(unless_stalled(&progress, Duration::from_millis(1), read(1)).await.is_ok());
        assert!(unless_stalled(&progress, Duration::from_millis(1), read(0)).await.is_err());
    }
}
