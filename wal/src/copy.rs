//! An RO's on-disk copy of the log: verified records, written in batches by one thread.
//!
//! It has the same files as the RW's log. Each record carries the commit LSN at the time of its append, and
//! recovery applies no further than the last record's (S3). That LSN describes the RW's disk; a separate
//! marker file records how much is durable on this one.
//!
//! Records that no commit waits for are batched before they are written and flushed, because nodes that share
//! a disk wait for each other's flushes. Writing them at once and flushing later would wake a thread per
//! batch. Awaited records are written at once. That shortens the time in which a killed RO loses records reported
//! as received.

mod queue;
mod throttle;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::{Epoch, LastRecord, Lsn};
use headwater_sync::atomic::{AtomicU64, Ordering};
use headwater_sync::thread::{self, JoinHandle};
use headwater_sync::{Condvar, Mutex};

use self::queue::{Chunk, Queue};
use self::throttle::Throttle;
use crate::data_dir::DataDir;
use crate::error::{FileError, FlushError};
use crate::flush_mark::FlushMarker;
use crate::health::DiskHealth;
use crate::identity::LogIdentity;
use crate::marker::Marker;
use crate::receive::Received;
use crate::record::WORD_BYTES;
use crate::segment::{Layout, SegmentHeader, SegmentWriter};

/// Records that no commit waits for are batched for this long.
const BATCH_WINDOW: Duration = Duration::from_millis(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    persisted: AtomicU64,
}

/// The log copy and its writer thread. Dropping it writes the pending records, waiting for disk space unless
/// `should_abort` returns true, and ends the thread.
///
/// - Records arrive in order and without gaps, and the disk holds a prefix of them.
/// - `persisted` is a record's end, and everything before it is durable on this node.
pub struct LogCopy {
    shared: Arc<Shared>,
    dir: Arc<DataDir>,
    thread: Option<JoinHandle<()>>,
}

impl LogCopy {
    /// Continues the log in `dir` after `end`, which is a record's end or zero. First erases anything past
    /// `end`, which may lie anywhere in any epoch, but not before the last applied record. A crash meanwhile
    /// leaves a valid log that reaches at least `end`.
    ///
    /// `on_persisted` is called with each new [`LogCopy::persisted`]. `on_failed` is called if the disk
    /// fails, after which nothing more is written or reported as persisted (W5). `should_abort` is polled while
    /// the disk is full. If it returns true, the pending records are dropped, and the log must be recovered
    /// from its files before further use. All callbacks run on the writer thread.
    pub fn spawn(
        dir: Arc<DataDir>,
        identity: LogIdentity,
        end: LastRecord,
        on_persisted: impl FnMut(Lsn) + Send + 'static,
        on_failed: impl FnOnce(FlushError) + Send + 'static,
        should_abort: impl Fn() -> bool + Send + 'static,
    ) -> Result<LogCopy, FileError> {
        let layout = Layout { dir: dir.path().to_owned(), segment_bytes: identity.segment_bytes };
        layout.erase_from(end.lsn)?;
        match layout.reserve_after(end.lsn) {
            // A full disk is harmless if the epoch ends at `end`: nothing more is written to this segment.
            Err(error) if error.is_disk_full() && identity.history.next_start(end.lsn) > end.lsn => {}
            reserved => reserved?,
        }
        let marker = match Marker::open(dir.path()) {
            // Some file systems need space even for an empty file. A missing marker claims nothing, which is safe.
            Err(error) if error.is_disk_full() => {
                tracing::warn!(%error, "disk full; continuing without the marker of the flushed log");
                None
            }
            opened => Some(opened?),
        };
        dir.size_reserve(layout.segment_bytes);
        dir.replenish_reserve();
        dir.health().set_full(false);
        dir.space.set_ring_bytes(identity.ring_bytes);
        // The queue needs a budget before the first segment, and a directory without a log has none yet.
        dir.update_budget();
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue::new(layout.segment_bytes)),
            changed: Condvar::new(),
            persisted: AtomicU64::new(end.lsn.get()),
        });
        let path = dir.path().to_owned();
        let mut writer = Writer {
            space_end: layout.files_end()?,
            files: SegmentWriter::after(layout.clone(), end.lsn),
            layout,
            identity,
            end: end.lsn,
            should_abort: Box::new(should_abort),
            dir: dir.clone(),
        };
        let thread_shared = shared.clone();
        let mut on_persisted = on_persisted;
        let mut flush_marker = FlushMarker::new(&path);
        let run = move || {
            while let Some(mut chunks) = thread_shared.take(BATCH_WINDOW) {
                let began = Instant::now();
                // Invariant: every file operation of this loop is timed, because a disk can hang in any of them.
                writer.dir.health().begin_write(began);
                if let Some(marker) = &marker {
                    marker.set(writer.end);
                }
                let space_end = writer.space_end;
                let written = chunks.iter().try_for_each(|chunk| writer.write(chunk));
                let flushed = written
                    .and_then(|()| writer.files.sync())
                    .map(|()| flush_marker.advance(writer.end, began));
                // The first segment of an epoch is exempt, so that a failover does not wait.
                if writer.space_end > space_end {
                    let is_exempt = chunks.iter().any(|chunk| chunk.ring_bytes > 0);
                    thread_shared.set_throttle(Throttle::if_exhausted(&writer.dir).filter(|_| !is_exempt));
                }
                writer.dir.health().end_write();
                match flushed {
                    Ok(()) => {}
                    Err(error) if error.is_out_of_resources() && (writer.should_abort)() => {
                        return tracing::warn!(%error, end = %writer.end, "stopped with a full disk; the WAL lacks received records");
                    }
                    Err(error) => {
                        tracing::error!(%error, "cannot write the WAL");
                        return on_failed(FlushError(error));
                    }
                }
                thread_shared.persisted.store(writer.end.get(), Ordering::Release);
                on_persisted(writer.end);
                thread_shared.queue.lock().reuse_buffer(&mut chunks);
            }
        };
        let thread = thread::Builder::new().name("wal-copy".into()).spawn(run);
        let thread = thread.map_err(FileError::of("start a thread for", &path))?;
        Ok(LogCopy { shared, dir, thread: Some(thread) })
    }

    /// Whether it accepts more records; false while too much is waiting for the disk, or while that is being emptied.
    pub fn has_room(&self) -> bool {
        let health = self.dir.health();
        // Once the disk is full there is no space left to protect, and a longer queue keeps strong reads served.
        let available = || health.budget().filter(|_| !health.is_full()).map(|budget| budget.available_bytes);
        self.shared.queue.lock().has_room(available)
    }

    /// Accepts the remaining records at full speed, because they may have no other copy.
    pub fn stop_throttling(&self) {
        self.shared.queue.lock().ignores_throttle = true;
    }

    /// Queues the next record, with its words as they appear in the log.
    pub fn enqueue(&self, received: &Received, header: &[u64], body: &[u64]) {
        let wakes = self.shared.queue.lock().push(received, header, body);
        if wakes {
            self.shared.changed.notify_one();
        }
    }

    /// Has the queued records written and flushed at once, because a response depends on them.
    pub fn request_flush(&self) {
        let mut queue = self.shared.queue.lock();
        if !queue.is_empty() && !queue.flush_requested {
            queue.flush_requested = true;
            drop(queue);
            self.shared.changed.notify_one();
        }
    }

    /// The end of the log that is durable on this node's disk.
    pub fn persisted(&self) -> Lsn {
        Lsn::new(self.shared.persisted.load(Ordering::Acquire))
    }

    /// Keeps the unflushed log of it small beside a memory quota of `quota` bytes (H6).
    pub fn fit_to_quota(&self, quota: u64) {
        self.shared.queue.lock().fit(quota);
    }
}

impl Drop for LogCopy {
    fn drop(&mut self) {
        self.shared.queue.lock().stopping = true;
        self.shared.changed.notify_one();
        if let Some(Err(_)) = self.thread.take().map(JoinHandle::join) {
            tracing::error!("WAL writer panicked");
        }
    }
}

impl Shared {
    fn set_throttle(&self, throttle: Option<Throttle>) {
        let is_set = throttle.is_some();
        let was_set = std::mem::replace(&mut self.queue.lock().throttle, throttle).is_some();
        if is_set && !was_set {
            tracing::warn!("disk nearly full; replication slows down");
        }
    }

    /// Waits for a record, and then for more until the window ends, the batch is full or a flush is requested. Returns
    /// `None` once the copy is stopping and the queue is empty.
    fn take(&self, batch_window: Duration) -> Option<VecDeque<Chunk>> {
        let mut queue = self.queue.lock();
        while queue.is_empty() && !queue.stopping {
            self.changed.wait(&mut queue);
        }
        let until = Instant::now() + batch_window;
        while !queue.flush_requested && !queue.stopping && !queue.has_full_batch() && Instant::now() < until {
            self.changed.wait_until(&mut queue, until);
        }
        let chunks = queue.take_batch();
        (!chunks.is_empty()).then_some(chunks)
    }
}

struct Writer {
    layout: Layout,
    identity: LogIdentity,
    files: SegmentWriter,
    /// The LSN up to which the newest epoch has segment files.
    space_end: Lsn,
    end: Lsn,
    should_abort: Box<dyn Fn() -> bool + Send>,
    dir: Arc<DataDir>,
}

impl Writer {
    fn write(&mut self, chunk: &Chunk) -> Result<(), FileError> {
        let Chunk { at, words, last, .. } = chunk;
        let until = at.advance(size_of_val(&words[..]) as u64);
        debug_assert!(self.end <= *at && until == last.lsn, "{} {at} {until}", self.end);
        let mut at = *at;
        let mut words = &words[..];
        if chunk.ring_bytes > 0 {
            // The chunk starts an epoch. Recovery takes its segment as proof that the previous epoch is durable, so
            // that is flushed first. The segment must contain the epoch-start record before it gets its name.
            self.files.sync()?;
            self.files = SegmentWriter::new(self.layout.clone());
            self.identity.ring_bytes = chunk.ring_bytes;
            let room = (self.layout.segment_bytes as usize / WORD_BYTES).min(words.len());
            let header = self.header(at, chunk.epoch);
            retry(self.dir.health(), &self.should_abort, FileError::is_out_of_resources, || {
                self.layout.start_epoch(self.end, &header, &words[..room])
            })?;
            self.space_end = at.advance(self.layout.segment_bytes);
            at = at.advance((room * WORD_BYTES) as u64);
            words = &words[room..];
            self.files = SegmentWriter::after(self.layout.clone(), at);
        } else if self.space_end <= self.end {
            // No file has this LSN, as after an adopted checkpoint. The log can then start inside a segment.
            self.create(self.layout.first(at), chunk.epoch)?;
        }
        while self.space_end < until {
            self.create(self.space_end, chunk.epoch)?;
        }
        // W5: only a failed `open` is retried, because it wrote nothing.
        retry(self.dir.health(), &self.should_abort, FileError::is_out_of_descriptors, || {
            self.files.write(at, words)
        })?;
        self.end = until;
        Ok(())
    }

    fn header(&self, first: Lsn, epoch: Epoch) -> SegmentHeader {
        SegmentHeader {
            cluster: self.identity.cluster.clone(),
            cluster_id: self.identity.cluster_id,
            first,
            segment_bytes: self.layout.segment_bytes,
            ring_bytes: self.identity.ring_bytes,
            epoch,
        }
    }

    /// Creates an empty segment. Waits for disk space until the caller gives up.
    fn create(&mut self, first: Lsn, epoch: Epoch) -> Result<(), FileError> {
        let header = self.header(first, epoch);
        retry(self.dir.health(), &self.should_abort, FileError::is_out_of_resources, || {
            self.layout.create(&header, &[])
        })?;
        self.space_end = first.advance(self.layout.segment_bytes);
        Ok(())
    }
}

/// Repeats `write` while its error is transient, until the caller gives up.
fn retry(
    health: &DiskHealth,
    should_abort: &dyn Fn() -> bool,
    is_transient: fn(&FileError) -> bool,
    mut write: impl FnMut() -> Result<(), FileError>,
) -> Result<(), FileError> {
    let mut was_full = false;
    while let Err(error) = write() {
        if !is_transient(&error) || should_abort() {
            return Err(error);
        }
        health.set_full(true);
        if !was_full {
            tracing::warn!(%error, "disk full; replication waits for space");
            was_full = true;
        }
        thread::sleep(RETRY_INTERVAL);
    }
    if was_full {
        // The wait for space was not a slow write.
        health.restart_write();
        health.set_full(false);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// E4: a record that a commit depends on goes to disk without waiting for a batch.
    #[test]
    fn an_awaited_record_skips_the_batch_window() {
        let queue = Mutex::new(queue::tests::queue_of(1 << 20, 1, 1));
        let shared = Arc::new(Shared { queue, changed: Condvar::new(), persisted: AtomicU64::new(0) });
        let temp = tempfile::tempdir().unwrap();
        let dir = Arc::new(DataDir::open(temp.path()).unwrap());
        let copy = LogCopy { shared: shared.clone(), dir, thread: None };
        let (sender, batches) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(shared.take(Duration::from_secs(3600))));
        copy.request_flush();
        let batch = batches.recv_timeout(Duration::from_secs(30)).expect("the batch is released");
        assert_eq!(batch.unwrap()[0].words, [7]);
    }
}
