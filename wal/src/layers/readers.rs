//! The threads that read layers for sessions, so that no session thread waits for the disk (H4).

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use headwater_shard_log::{ColdEntries, ColdRead, ColdStore};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::LayerStore;
use super::maintenance::STACK_BYTES;

const THREADS_MAX: usize = 4;
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Added to the threads' nice value, so that sessions get the CPU first.
const NICE: i32 = 10;

#[derive(Default)]
pub(super) struct Readers {
    queue: Mutex<Queue>,
    added: Condvar,
    /// Held while a large entry is decoded.
    pub(super) large: Mutex<()>,
}

/// Each connection awaits one read at a time, and cancelled ones are removed before `reads` grows. That bounds it.
#[derive(Default)]
struct Queue {
    reads: VecDeque<(ColdRead, oneshot::Sender<ColdEntries>)>,
    threads: usize,
}

pub(super) fn submit(store: &Arc<LayerStore>, read: ColdRead) -> oneshot::Receiver<ColdEntries> {
    let ((sender, receiver), mut queue) = (oneshot::channel(), store.readers.queue.lock());
    if !store.readers.added.notify_one() && queue.threads < THREADS_MAX {
        let (store, builder) = (store.clone(), thread::Builder::new().name("history-read".into()));
        match builder.stack_size(STACK_BYTES).spawn(move || run(&store)) {
            Ok(_) => queue.threads += 1,
            Err(_) if queue.threads > 0 => {}
            Err(error) => {
                let _ = sender.send(Err(error));
                return receiver;
            }
        }
    }
    if queue.reads.len() == queue.reads.capacity() {
        queue.reads.retain(|(_, sender)| !sender.is_closed());
    }
    queue.reads.push_back((read, sender));
    receiver
}

fn run(store: &LayerStore) {
    // On Linux this affects only the calling thread.
    let _ = rustix::process::nice(NICE);
    let mut queue = store.readers.queue.lock();
    loop {
        if let Some((read, sender)) = queue.reads.pop_front() {
            if !sender.is_closed() {
                MutexGuard::unlocked(&mut queue, || drop(sender.send(store.read(&read))));
            }
        } else if store.readers.added.wait_for(&mut queue, IDLE_MAX).timed_out() && queue.reads.is_empty() {
            queue.threads -= 1;
            return;
        }
    }
}
