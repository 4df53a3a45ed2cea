//! Group commit. One thread flushes appended records in batches; while it sleeps, a waiting writer can flush
//! inline.
//!
//! A batch never waits for more writers: batches grow while the previous flush is in progress. Waiting would
//! save flushes, but gains no throughput.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::limits::ENTRY_BYTES_MAX;
use headwater_sync::Parker;
use headwater_sync::atomic::Ordering;
use headwater_sync::thread::{self, JoinHandle};

use crate::error::FlushError;
use crate::flush_mark::FlushMarker;
use crate::segment::SegmentWriter;
use crate::wal::{FlusherState, Wal};

/// Bounds a batch, and thus the time between acknowledgements under load. A larger record forms its own batch.
const BATCH_BYTES_MAX: u64 = 8 << 20;

/// An upper bound on any batch, including one of a single large record.
const LONGEST_BATCH_BYTES: u64 = 2 * ENTRY_BYTES_MAX as u64;

/// The retry interval while disk space or file descriptors are exhausted.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// After a batch, the flusher yields and polls this many times before it sleeps: clients that were just acknowledged
/// often write again at once. [`Wal::set_urgent`] turns that off.
const YIELDS: usize = 3;

/// Writers flush inline only if the previous flush took less than this. Above it, the two saved thread wake-ups no
/// longer justify blocking the writer's thread.
const INLINE_FLUSH_NS_MAX: u64 = 1_000_000;

/// The flusher thread's handle. Dropping it, or [`Flusher::stop`], flushes all appended records and joins the
/// thread.
#[must_use = "dropping it stops the flusher"]
pub struct Flusher {
    wal: Arc<Wal>,
    thread: Option<JoinHandle<()>>,
}

impl Flusher {
    /// Flushes all that is appended (unless the disk fails), and joins the thread. Later appends are refused.
    pub fn stop(self) {
        drop(self);
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.wal.flusher.stopping.store(true, Ordering::Release);
        self.wal.doorbell.notify();
        if let Some(Err(_)) = self.thread.take().map(JoinHandle::join) {
            tracing::error!("WAL flusher panicked");
        }
    }
}

/// Starts the log's flusher thread. This succeeds at most once per log.
///
/// For each batch, it calls `on_batch` before writing, so that shipping starts in parallel (W2). Once the
/// batch is durable, it calls `on_flushed` with the new flushed LSN, a record's end. If a write or flush
/// fails, it calls `on_failed` and never touches the files again (W5). The callbacks run on the flusher
/// thread, or on the thread that calls [`InlineFlush::flush`].
///
/// Fails if the thread cannot be started, or has been started before.
pub fn spawn_flusher(
    wal: Arc<Wal>,
    on_batch: impl FnMut() + Send + 'static,
    on_flushed: impl FnMut(Lsn) + Send + 'static,
    on_failed: impl FnOnce(FlushError) + Send + 'static,
) -> io::Result<Flusher> {
    let parker = wal.flusher.parker.lock().take();
    let parker = parker
        .ok_or_else(|| io::Error::new(io::ErrorKind::AlreadyExists, "the WAL flusher was already started"))?;
    *wal.flusher.batch_writer.lock() = Some(BatchWriter {
        writer: SegmentWriter::after(wal.layout.clone(), wal.flushed()),
        marker: FlushMarker::new(&wal.layout.dir),
        on_batch: Box::new(on_batch),
        on_flushed: Box::new(on_flushed),
        on_failed: Box::new(on_failed),
    });
    let running = Running::new(wal.clone());
    // The closure owns `running`, so it is dropped when the thread ends, panics or fails to start.
    let thread =
        thread::Builder::new().name("wal-flush".into()).spawn(move || running.0.run_flusher(&parker))?;
    Ok(Flusher { wal, thread: Some(thread) })
}

/// Sets [`FlusherState::running`]. Dropping it ends the log and wakes the threads that wait for a flush.
struct Running(Arc<Wal>);

impl Running {
    fn new(wal: Arc<Wal>) -> Running {
        *wal.flusher.running.lock() = true;
        Running(wal)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.flusher.ended.store(true, Ordering::Release);
        *self.0.flusher.running.lock() = false;
        self.0.flusher.progress.notify_all();
        // The callbacks may own an `Arc<Wal>`. This breaks that cycle, and drops them outside the flush lock.
        let batch_writer = self.0.flusher.batch_writer.lock().take();
        drop(batch_writer);
    }
}

/// The state behind the flush lock. The flusher thread and [`InlineFlush::flush`] use it, one at a time.
pub(crate) struct BatchWriter {
    writer: SegmentWriter,
    marker: FlushMarker,
    on_batch: Box<dyn FnMut() + Send>,
    on_flushed: Box<dyn FnMut(Lsn) + Send>,
    on_failed: Box<dyn FnOnce(FlushError) + Send>,
}

impl BatchWriter {
    /// Writes one batch, if there is any, and makes it durable.
    fn flush(&mut self, wal: &Wal) -> Result<(), FlushError> {
        let start = wal.flushed();
        if wal.appended() == start {
            return Ok(());
        }
        (self.on_batch)();
        let began = Instant::now();
        wal.dir().health().begin_write(began);
        let end = wal.ring.record_end_within(start, BATCH_BYTES_MAX);
        self.write(wal, start, end)?;
        self.writer.sync()?;
        self.marker.advance(end, began);
        wal.dir().health().end_write();
        // A loom model must not depend on real time.
        let took_ns = if cfg!(headwater_loom) { 0 } else { began.elapsed().as_nanos() as u64 };
        wal.flusher.last_flush_ns.store(took_ns, Ordering::Relaxed);
        wal.set_flushed(end);
        // A waiter that saw the old LSN holds this mutex until it waits, so it cannot miss the notification.
        drop(wal.flusher.running.lock());
        wal.flusher.progress.notify_all();
        (self.on_flushed)(end);
        Ok(())
    }

    /// Writes the log bytes `start..end`. Without a descriptor for the next file, it rejects appends and retries,
    /// because the disk has not failed.
    fn write(&mut self, wal: &Wal, start: Lsn, end: Lsn) -> Result<(), FlushError> {
        let fill = |at, words: &mut [u64]| {
            wal.ring.copy_out(at, words).expect("unflushed bytes are never overwritten (W6)");
        };
        let was_full = wal.disk_full();
        let mut waited = false;
        loop {
            match self.writer.write_with(start, end, fill) {
                Err(error) if error.is_out_of_descriptors() => wal.set_disk_full(Some(&error)),
                written => {
                    // Clears the flag only if this call set it. If the flusher has found the disk full meanwhile, its
                    // next failed reservation sets the flag again.
                    if waited && !was_full {
                        wal.set_disk_full(None);
                    }
                    return Ok(written?);
                }
            }
            waited = true;
            thread::sleep(RETRY_INTERVAL);
        }
    }
}

/// The obligation to flush inline. The flusher thread is not woken for appended records until this is
/// dropped.
#[must_use = "the flusher is not woken"]
pub struct InlineFlush<'a>(&'a Wal);

impl InlineFlush<'_> {
    /// Writes and flushes one batch, and runs the [flusher](spawn_flusher)'s callbacks for it. Blocks until
    /// the disk is done.
    pub fn flush(self) {
        self.0.flush_batch();
    }
}

impl Drop for InlineFlush<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The batch may be flushed but not committed, so the log ends, as after a panic of the flusher.
            self.0.flusher.ended.store(true, Ordering::Release);
        }
        // Appends have not woken the flusher since `claim`. As in `sleep`, this arms the doorbell first and checks for
        // work second, so each append is either seen here or notifies the flusher itself.
        self.0.doorbell.arm();
        if !self.0.flusher_may_sleep() || self.0.needs_space() {
            self.0.doorbell.notify();
        }
    }
}

impl Wal {
    /// Arranges for the appended records to be flushed. If the flusher sleeps and the last flush was fast, returns an
    /// [`InlineFlush`], which saves waiting for another thread. Otherwise the flusher is already running, or is woken.
    pub fn try_inline_flush(&self) -> Option<InlineFlush<'_>> {
        if self.appended() == self.flushed() || !self.doorbell.claim() {
            return None;
        }
        if self.flusher.last_flush_ns.load(Ordering::Relaxed) >= INLINE_FLUSH_NS_MAX {
            self.doorbell.unparker.unpark();
            return None;
        }
        Some(InlineFlush(self))
    }

    /// Sets whether reads wait for unflushed records. The flusher then sleeps between batches instead of yielding: on a
    /// busy CPU, a woken thread runs sooner than one that has yielded. Its batches are smaller in return.
    pub fn set_urgent(&self, is_urgent: bool) {
        self.flusher.is_urgent.store(is_urgent, Ordering::Relaxed);
    }

    /// The value of the last [`Wal::set_urgent`].
    pub fn is_urgent(&self) -> bool {
        self.flusher.is_urgent.load(Ordering::Relaxed)
    }

    /// Flushes one batch under the flush lock. Returns false if the log has ended.
    fn flush_batch(&self) -> bool {
        let mut slot = self.flusher.batch_writer.lock();
        // W5: the writer is put back only on success. After an error or a panic, the lock's next holder finds `None`
        // and cannot flush again.
        let Some(mut batch_writer) = slot.take() else { return false };
        match batch_writer.flush(self) {
            Ok(()) => {
                *slot = Some(batch_writer);
                !self.flusher.ended.load(Ordering::Acquire)
            }
            Err(error) => {
                drop(slot);
                self.flushing_failed(error, Some(batch_writer));
                false
            }
        }
    }

    fn flushing_failed(&self, error: FlushError, batch_writer: Option<BatchWriter>) {
        tracing::error!(%error, flushed = %self.flushed(), "WAL flush failed; rejecting writes");
        self.flusher.ended.store(true, Ordering::Release);
        if let Some(batch_writer) = batch_writer {
            (batch_writer.on_failed)(error);
        }
    }

    fn run_flusher(&self, parker: &Parker) {
        let mut retry_at = None;
        loop {
            // Loaded before `appended`: if the stop request is visible, so is every append that preceded it.
            let stopping = self.flusher.stopping.load(Ordering::Acquire);
            let busy = self.appended() > self.flushed();
            if busy {
                if !self.flush_batch() {
                    return;
                }
            } else if stopping || self.flusher.ended.load(Ordering::Acquire) {
                return;
            }
            // Reserves at most one segment per iteration, so that a waiting batch is flushed in between.
            let needs_space = self.needs_space();
            let may_reserve = retry_at.is_none_or(|at| Instant::now() >= at);
            if needs_space && may_reserve {
                let reserved = match self.reserve_segment() {
                    Ok(reserved) => reserved,
                    Err(error) => {
                        let batch_writer = self.flusher.batch_writer.lock().take();
                        return self.flushing_failed(error.into(), batch_writer);
                    }
                };
                retry_at = (!reserved).then(|| Instant::now() + RETRY_INTERVAL);
                if reserved && !self.needs_space() {
                    self.set_disk_full(None);
                }
            } else if !(busy && self.more_after_yielding()) {
                self.sleep(parker, retry_at.filter(|_| needs_space));
            }
        }
    }

    /// Whether less is reserved past the flushed LSN than the longest batch, one ring buffer and one segment.
    ///
    /// One batch is flushed between two checks, and at most one ring buffer is in flight after it (W6). So
    /// every accepted append has space, and an append is rejected for space only after a reservation has
    /// failed. The last segment is then still empty, and is left to the next start.
    fn needs_space(&self) -> bool {
        let ring = self.ring.bytes();
        let ahead = ring.min(LONGEST_BATCH_BYTES) + ring + self.layout.segment_bytes;
        self.granted_end() < self.flushed().advance(ahead)
    }

    fn more_after_yielding(&self) -> bool {
        !self.is_urgent()
            && (0..YIELDS).any(|_| {
                thread::yield_now();
                self.appended() > self.flushed()
            })
    }

    /// Parks until notified or `until`. It arms the doorbell before the last check for work, so no wake-up is lost.
    fn sleep(&self, parker: &Parker, until: Option<Instant>) {
        self.doorbell.arm();
        if self.flusher_may_sleep() {
            match until {
                Some(until) => parker.park_deadline(until),
                None => parker.park(),
            }
        }
        self.doorbell.sleeping.store(false, Ordering::Relaxed);
    }

    fn flusher_may_sleep(&self) -> bool {
        let FlusherState { stopping, ended, .. } = &self.flusher;
        self.appended() == self.flushed()
            && !stopping.load(Ordering::Acquire)
            && !ended.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::mpsc;

    use headwater_sync::atomic::AtomicU64;

    use super::*;
    use crate::record::Prepared;

    #[test]
    fn an_urgent_flusher_does_not_poll_for_records() {
        let dir = tempfile::tempdir().unwrap();
        let words = Arc::new(Vec::from_iter((0..512).map(|_| AtomicU64::new(0))));
        let (wal, mut appender) = Wal::standalone(dir.path(), 64 << 10, words, 4096).unwrap();
        appender.append_without_wake(&Prepared::format()).unwrap();
        assert!(wal.more_after_yielding());
        wal.set_urgent(true);
        assert!(!wal.more_after_yielding());
        assert!(!wal.flusher_may_sleep());
    }

    #[test]
    fn a_writer_flushes_inline_only_after_a_fast_flush() {
        const TIMEOUT: Duration = Duration::from_secs(30);
        let dir = tempfile::tempdir().unwrap();
        let words = Arc::new(Vec::from_iter((0..512).map(|_| AtomicU64::new(0))));
        let (wal, mut appender) = Wal::standalone(dir.path(), 64 << 10, words, 4096).unwrap();
        let mut append = || appender.append_without_wake(&Prepared::format()).unwrap();
        let this_thread = || fs::canonicalize("/proc/thread-self").unwrap();
        let (sender, flushes) = mpsc::channel();
        let on_flushed = move |lsn| sender.send((lsn, this_thread())).unwrap();
        append();
        let _flusher = spawn_flusher(wal.clone(), || {}, on_flushed, |error| panic!("{error}")).unwrap();
        let (_, flusher_thread) = flushes.recv_timeout(TIMEOUT).unwrap();

        // The flusher checks for work once more after it arms the doorbell, so this also waits until it blocks.
        let is_blocked = || fs::read_to_string(flusher_thread.join("stat")).unwrap().contains(") S ");
        let began = Instant::now();
        while !(wal.doorbell.sleeping.load(Ordering::Acquire) && is_blocked()) {
            assert!(began.elapsed() < TIMEOUT, "the flusher does not park");
            thread::yield_now();
        }
        for (previous_ns, expected_thread) in [(0, this_thread()), (INLINE_FLUSH_NS_MAX, flusher_thread)] {
            wal.flusher.last_flush_ns.store(previous_ns, Ordering::Relaxed);
            let (began, end) = (Instant::now(), append());
            if let Some(inline) = wal.try_inline_flush() {
                inline.flush();
            }
            assert_eq!(flushes.recv_timeout(TIMEOUT).unwrap(), (end, expected_thread));
            assert_eq!(wal.flushed(), end);
            let recorded_ns = u128::from(wal.flusher.last_flush_ns.load(Ordering::Relaxed));
            assert!((1..=began.elapsed().as_nanos()).contains(&recorded_ns), "{recorded_ns}");
        }
    }
}
