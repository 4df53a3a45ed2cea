//! The threads that read layers for sessions, so that no session thread waits for the disk (H4).
//!
//! A read starts in the disk's pool, and moves to the archive's if its first entry needs that (A6).

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use headwater_shard_log::{ColdEntries, ColdRead};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::LayerStore;
use super::maintenance::STACK_BYTES;
use super::read::{LARGE_BYTES, execute, is_unavailable};
use super::source::{Cursor, Reach};

const DISK_THREADS_MAX: usize = 4;
const ARCHIVE_THREADS_MAX: usize = 8;
const IDLE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Readers {
    disk: Pool,
    archive: Pool,
}

impl Readers {
    /// If the cursor is at a large entry, locks out the pool's other large decodes: each takes twice the entry's size.
    pub(super) fn lock_if_large(&self, cursor: &Cursor) -> Option<MutexGuard<'_, ()>> {
        let pool = if cursor.place().0.is_local() { &self.disk } else { &self.archive };
        (cursor.run().data_bytes > LARGE_BYTES).then(|| pool.large.lock())
    }

    /// The pool, and the bound on its threads.
    fn pool(&self, reach: Reach) -> (&Pool, usize) {
        if reach == Reach::Disk {
            (&self.disk, DISK_THREADS_MAX)
        } else {
            (&self.archive, ARCHIVE_THREADS_MAX)
        }
    }
}

#[derive(Default)]
struct Pool {
    queue: Mutex<Queue>,
    added: Condvar,
    /// Held while a large entry is decoded.
    large: Mutex<()>,
}

/// A pool's waiting reads. The number of connections bounds them: each awaits one read at a time, and cancelled reads
/// are removed before `reads` reallocates.
#[derive(Default)]
struct Queue {
    reads: VecDeque<(ColdRead, oneshot::Sender<ColdEntries>)>,
    threads: usize,
}

pub(super) fn submit(store: &Arc<LayerStore>, read: ColdRead) -> oneshot::Receiver<ColdEntries> {
    let (sender, receiver) = oneshot::channel();
    enqueue(store, Reach::Disk, read, sender);
    receiver
}

fn enqueue(store: &Arc<LayerStore>, reach: Reach, read: ColdRead, sender: oneshot::Sender<ColdEntries>) {
    let (pool, threads_max) = store.readers.pool(reach);
    let mut queue = pool.queue.lock();
    if !pool.added.notify_one() && queue.threads < threads_max {
        let (store, builder) = (store.clone(), thread::Builder::new().name("history-read".into()));
        match builder.stack_size(STACK_BYTES).spawn(move || run(&store, reach)) {
            Ok(_) => queue.threads += 1,
            Err(_) if queue.threads > 0 => {}
            Err(error) => return drop(sender.send(Err(error))),
        }
    }
    if queue.reads.len() == queue.reads.capacity() {
        queue.reads.retain(|(_, sender)| !sender.is_closed());
    }
    queue.reads.push_back((read, sender));
}

fn run(store: &Arc<LayerStore>, reach: Reach) {
    let (pool, _) = store.readers.pool(reach);
    let mut queue = pool.queue.lock();
    loop {
        if let Some((read, sender)) = queue.reads.pop_front() {
            if !sender.is_closed() {
                MutexGuard::unlocked(&mut queue, || match execute(store, &read, reach) {
                    result if reach == Reach::Disk && is_unavailable(&result) => {
                        enqueue(store, Reach::Archive(0), read, sender)
                    }
                    result => drop(sender.send(result)),
                });
            }
        } else if pool.added.wait_for(&mut queue, IDLE_MAX).timed_out() && queue.reads.is_empty() {
            queue.threads -= 1;
            return;
        }
    }
}
