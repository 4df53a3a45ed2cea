//! The RW's open log: starting an epoch, the log's positions, and reading flushed bytes.

mod preallocate;

use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam::utils::CachePadded;
use headwater_protocol::limits::CLUSTER_NAME_BYTES_MAX;
use headwater_protocol::status::ClockJump;
use headwater_protocol::text::rounded;
use headwater_protocol::{Epoch, EpochStart, History, LastRecord, Lsn, formats};
use headwater_sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use headwater_sync::{Condvar, Mutex, Parker, Unparker};
use uuid::Uuid;

use crate::append::Appender;
use crate::clock::RecordClock;
use crate::data_dir::DataDir;
use crate::error::{FileError, OpenError, ReadError};
use crate::flush::BatchWriter;
use crate::identity::LogIdentity;
use crate::marker;
use crate::record::{HEADER_BYTES, HEADER_WORDS, Header, Prepared, RecordInfo, WORD_BYTES, body_words};
use crate::recovered::LogState;
use crate::ring::{Ring, Words};
use crate::segment::{Layout, SegmentHeader, valid_segment_bytes};

/// The options for starting an epoch.
#[derive(Clone, Debug)]
pub struct EpochOptions {
    /// The epoch lease: how long ROs may serve strong reads without contact with this RW. It is stored in the
    /// log for the next epoch's wait (E3).
    pub lease: Duration,
    /// Since when no lease of the previous epoch has been renewed, because its RW stopped or stepped down.
    pub quiet_since: Instant,
    /// If the previous RW was another node, it assigned no later LSN.
    pub handed_out: Lsn,
    /// The epoch to start. If the log has already reached it, the log's next epoch starts instead.
    pub epoch: Epoch,
    /// The initial commit LSN; `None` commits the whole recovered log. The rest becomes visible only once ROs
    /// have it.
    pub published: Option<Lsn>,
}

impl EpochOptions {
    /// The options for an RW that bootstraps a cluster or restarts.
    pub fn new(lease: Duration, quiet_since: Instant) -> EpochOptions {
        EpochOptions { lease, quiet_since, handed_out: Lsn::ZERO, epoch: Epoch::NONE, published: None }
    }
}

/// An open log: its positions, its ring buffer and its segment files.
///
/// - `published <= flushed <= appended`. All only grow, and each is a record's end (W7).
/// - `appended <= space_end`: every appended byte has reserved disk space (W5).
/// - `appended - flushed <= ring bytes`: no unflushed byte is overwritten (W6).
pub struct Wal {
    pub(crate) layout: Layout,
    cluster: String,
    cluster_id: Uuid,
    history: History,
    start: EpochStart,
    /// The epoch-start record.
    first: LastRecord,
    pub(crate) clock: RecordClock,
    pub(crate) ring: Ring,
    flushed: CachePadded<AtomicU64>,
    published: CachePadded<AtomicU64>,
    space_end: CachePadded<AtomicU64>,
    /// The part of `space_end` that the disk budget has granted. Only removals use the rest (W12).
    granted_end: AtomicU64,
    disk_full: AtomicBool,
    pub(crate) doorbell: Doorbell,
    pub(crate) flusher: FlusherState,
    /// The oldest byte on disk.
    oldest: AtomicU64,
    /// Locked as long as the log is open.
    dir: Arc<DataDir>,
}

/// What the flusher thread shares with writers and with its handle.
pub(crate) struct FlusherState {
    /// Requests the thread to flush all appended records and exit.
    pub(crate) stopping: AtomicBool,
    /// Flushing has stopped or failed, so appends are rejected.
    pub(crate) ended: AtomicBool,
    /// Whether the thread is alive. Waiters check the flushed LSN under this mutex. A flush locks it between storing
    /// that LSN and notifying `progress`, so no wake-up is lost.
    pub(crate) running: Mutex<bool>,
    /// Notified after each flush, and when the thread ends.
    pub(crate) progress: Condvar,
    /// Taken by `spawn_flusher`, so a second call fails.
    pub(crate) parker: Mutex<Option<Parker>>,
    /// The flush lock, held for a whole batch and its callbacks. `None` without a flusher or after a failure.
    pub(crate) batch_writer: Mutex<Option<BatchWriter>>,
    /// The duration of the previous flush, which decides whether a writer does the next one inline.
    pub(crate) last_flush_ns: AtomicU64,
    /// See [`Wal::set_urgent`].
    pub(crate) is_urgent: std::sync::atomic::AtomicBool,
}

/// Wakes the flusher, without a system call while it is busy.
///
/// A writer stores its work and then loads `sleeping`. The flusher stores `sleeping` and then checks for work. Each has
/// a `SeqCst` fence in between, so at least one of them sees the other's store.
pub(crate) struct Doorbell {
    pub(crate) sleeping: CachePadded<AtomicBool>,
    pub(crate) unparker: Unparker,
}

impl Doorbell {
    /// Announces that the flusher sleeps. The caller must check for work afterwards.
    pub(crate) fn arm(&self) {
        // A store would do, but loom does not order it after another thread's `swap` in `claim`.
        self.sleeping.swap(true, Ordering::Relaxed);
        // Pairs with the fence in `claim`.
        fence(Ordering::SeqCst);
    }

    /// Wakes the flusher if it sleeps. Call it after storing the work.
    pub(crate) fn notify(&self) {
        if self.claim() {
            self.unparker.unpark();
        }
    }

    /// Clears `sleeping`, and returns whether it was set. Other writers then take the flusher to be busy, so the caller
    /// must either unpark it, or flush inline and arm the doorbell again.
    pub(crate) fn claim(&self) -> bool {
        // Pairs with the fence in `arm`.
        fence(Ordering::SeqCst);
        self.sleeping.load(Ordering::Relaxed) && self.sleeping.swap(false, Ordering::Relaxed)
    }
}

impl LogState {
    /// Starts the epoch that continues this state, as [`Wal::start_epoch`] describes. From log format 4 on, the epoch
    /// gets a random id (E6).
    pub fn start_epoch(
        &self,
        options: &EpochOptions,
        ring_words: Words,
        first_word: usize,
        ring_bytes: u64,
    ) -> Result<(Arc<Wal>, Appender), OpenError> {
        let id = (self.log.format() >= formats::EPOCH_IDS)
            .then(|| NonZeroU32::new(Uuid::new_v4().as_fields().0).unwrap_or(NonZeroU32::MIN));
        let ring = (ring_words, first_word, ring_bytes);
        Wal::open(self.dir.clone(), self.identity.clone(), self.end, options, id, ring)
    }
}

impl Wal {
    /// Creates a standalone log, which grants no leases, in a directory that has none.
    pub fn standalone(
        dir: &Path,
        segment_bytes: u64,
        ring_words: Words,
        ring_bytes: u64,
    ) -> Result<(Arc<Wal>, Appender), OpenError> {
        let dir = Arc::new(DataDir::open(dir)?);
        let identity = LogIdentity::bootstrap("alone", segment_bytes);
        let options = EpochOptions::new(Duration::ZERO, Instant::now());
        Wal::start_epoch(dir, identity, LastRecord::default(), &options, ring_words, 0, ring_bytes)
    }

    /// Starts a new epoch in the log in `dir` that ends at `end`, or creates the log if `end` is zero.
    ///
    /// The state must be at `end`, and the log durable up to it. The new epoch starts past every LSN that the
    /// previous one can have assigned (E2). On return, its epoch-start record is durable and in the ring
    /// buffer.
    ///
    /// That record is written only after the previous epoch's leases have expired. Until then no recovered
    /// data may be exposed, because an RO that still serves strong reads may lack it (E3). The call therefore
    /// blocks until 1.25 of those leases after [`EpochOptions::quiet_since`]; the extra quarter covers clock
    /// drift.
    ///
    /// The ring buffer occupies `ring_bytes` (a power of two, at least 4,096) of `ring_words`, starting at
    /// `first_word`. Panics if the memory is too small.
    ///
    /// The epoch gets no id. [`LogState::start_epoch`] gives it one if the log's format allows that.
    pub fn start_epoch(
        dir: Arc<DataDir>,
        identity: LogIdentity,
        end: LastRecord,
        options: &EpochOptions,
        ring_words: Words,
        first_word: usize,
        ring_bytes: u64,
    ) -> Result<(Arc<Wal>, Appender), OpenError> {
        Wal::open(dir, identity, end, options, None, (ring_words, first_word, ring_bytes))
    }

    pub(crate) fn open(
        dir: Arc<DataDir>,
        identity: LogIdentity,
        end: LastRecord,
        options: &EpochOptions,
        id: Option<NonZeroU32>,
        (ring_words, first_word, ring_bytes): (Words, usize, u64),
    ) -> Result<(Arc<Wal>, Appender), OpenError> {
        let LogIdentity { cluster, cluster_id, segment_bytes, ring_bytes: ring_bytes_before, mut history } =
            identity;
        if !(1..=CLUSTER_NAME_BYTES_MAX).contains(&cluster.len()) {
            return Err(OpenError::InvalidOptions("the cluster name must be 1 to 64 bytes long"));
        }
        if !valid_segment_bytes(segment_bytes) {
            return Err(OpenError::InvalidOptions(
                "the segment size must be a power of two from 64 KiB to 1 GiB",
            ));
        }
        let layout = Layout { dir: dir.path().to_owned(), segment_bytes };
        let next = history.epoch().next();
        if next.begins_term() && options.epoch < next {
            return Err(OpenError::InvalidOptions(
                "this RW has used all epochs of its term; run `headwater promote`",
            ));
        }
        let start = EpochStart {
            epoch: next.max(options.epoch),
            start: match history.current() {
                None => Lsn::ZERO,
                // The previous RW had at most one ring buffer in flight past its flushed LSN (W6), and
                // nothing past its reserved space. The epoch starts at the first segment boundary that is
                // past both.
                Some(_) => {
                    let in_flight = end.lsn.advance(ring_bytes_before).max(options.handed_out);
                    layout.boundary(in_flight).max(layout.files_end()?)
                }
            },
            previous_end: end.lsn,
            previous_chain: end.chain,
            lease_ms: u32::try_from(options.lease.as_millis()).unwrap_or(u32::MAX),
            node: dir.node(),
            id,
        };
        // E3: the wait precedes the epoch-start record. After a crash during the wait, the log still ends in the
        // previous epoch, so the next process waits for the same lease again.
        if let Some(before) = history.current() {
            let left = before.outlives_rw().saturating_sub(options.quiet_since.elapsed());
            if !left.is_zero() {
                tracing::info!(left = ?rounded(left), "waiting for the previous epoch's leases to expire");
            }
            std::thread::sleep(left);
        }
        // An RO can learn of an epoch without receiving any of its records. Such an epoch is not part of this log.
        history.0.retain(|before| before.epoch <= end.epoch);
        history.0.push(start);

        let ring = Ring::new(ring_words, first_word, ring_bytes, start.start);
        let record = Prepared::epoch_start(&start, cluster_id, ring_bytes);
        let visible = options.published.unwrap_or(start.previous_end);
        let clock = RecordClock::after(end.time_ms);
        let time_ms = clock.next_ms();
        let head = record.header(start.start, start.epoch, visible, time_ms, start.previous_chain);
        let segment = SegmentHeader {
            cluster: cluster.clone(),
            cluster_id,
            first: start.start,
            segment_bytes,
            ring_bytes,
            epoch: start.epoch,
        };
        layout.start_epoch(end.lsn, &segment, &[&head.encode(), record.body()].concat())?;
        marker::remove(dir.path())?;
        if dir.doubt()? >= Some(start.epoch) {
            dir.clear_doubt()?;
        }
        dir.size_reserve(segment_bytes);
        dir.space.set_ring_bytes(ring_bytes);
        ring.append(&head.encode(), record.body());
        tracing::info!(dir = %layout.dir.display(), epoch = %start.epoch, start = %start.start, "log opened");

        let parker = Parker::new();
        let unparker = parker.unparker().clone();
        let oldest = layout.oldest()?.max(dir.origin()?);
        let published = options.published.unwrap_or(head.lsn);
        let wal = Arc::new(Wal {
            layout,
            cluster,
            cluster_id,
            history,
            start,
            first: LastRecord {
                lsn: head.lsn,
                start: start.start,
                chain: head.chain,
                epoch: start.epoch,
                time_ms,
            },
            clock,
            oldest: AtomicU64::new(oldest.get()),
            ring,
            flushed: CachePadded::new(AtomicU64::new(head.lsn.get())),
            published: CachePadded::new(AtomicU64::new(published.get())),
            space_end: CachePadded::new(AtomicU64::new(start.start.advance(segment_bytes).get())),
            granted_end: AtomicU64::new(start.start.advance(segment_bytes).get()),
            disk_full: AtomicBool::new(false),
            doorbell: Doorbell { sleeping: CachePadded::new(AtomicBool::new(false)), unparker },
            flusher: FlusherState {
                stopping: AtomicBool::new(false),
                ended: AtomicBool::new(false),
                running: Mutex::new(false),
                progress: Condvar::new(),
                parker: Mutex::new(Some(parker)),
                batch_writer: Mutex::new(None),
                last_flush_ns: AtomicU64::new(0),
                is_urgent: false.into(),
            },
            dir,
        });
        let appender = Appender::new(wal.clone(), head.chain);
        Ok((wal, appender))
    }

    /// The cluster id, generated at bootstrap.
    pub fn cluster_id(&self) -> Uuid {
        self.cluster_id
    }

    /// The cluster's name.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// All epochs, ending with this log's current one.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The current epoch.
    pub fn epoch(&self) -> Epoch {
        self.start.epoch
    }

    /// The ring buffer.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The end of what was appended.
    pub fn appended(&self) -> Lsn {
        self.ring.appended()
    }

    /// Wakes the flusher after [`Appender::append_without_wake`].
    pub fn wake_flusher(&self) {
        if self.appended() > self.flushed() {
            self.doorbell.notify();
        }
    }

    /// The end of what is durable on this disk.
    pub fn flushed(&self) -> Lsn {
        Lsn::new(self.flushed.load(Ordering::Acquire))
    }

    /// Called under the flush lock, once the log before `to` is durable.
    pub(crate) fn set_flushed(&self, to: Lsn) {
        let (flushed, appended) = (self.flushed(), self.appended());
        assert!(flushed <= to && to <= appended, "flushed LSN {to} is outside {flushed}..={appended}");
        self.flushed.store(to.get(), Ordering::Release);
    }

    /// The commit LSN, up to which ROs may apply: the log before it is flushed and its commit conditions are
    /// met (W3). Records carry it, so that recovery can find it.
    pub fn published(&self) -> Lsn {
        Lsn::new(self.published.load(Ordering::Acquire))
    }

    /// Sets the commit LSN. It must be a record's end, at most the flushed LSN, and never decrease. Panics if
    /// it is out of that range.
    pub fn set_published(&self, to: Lsn) {
        let (published, flushed) = (self.published(), self.flushed());
        assert!(published <= to && to <= flushed, "commit LSN {to} is outside {published}..={flushed}");
        self.published.store(to.get(), Ordering::Release);
    }

    /// The end of this epoch's start record. The whole recovered log lies before it.
    pub fn recovered(&self) -> Lsn {
        self.first.lsn
    }

    /// This epoch's start record.
    pub fn first_record(&self) -> LastRecord {
        self.first
    }

    /// When the newest record was appended, in Unix milliseconds by the RW's clock. It falls only if that clock jumps
    /// back.
    pub fn time_ms(&self) -> u64 {
        self.clock.last_ms()
    }

    /// The latest jump of the wall clock in this epoch.
    pub fn clock_jump(&self) -> Option<ClockJump> {
        self.clock.last_jump()
    }

    /// The data directory.
    pub fn dir(&self) -> &Arc<DataDir> {
        &self.dir
    }

    /// The log's identity.
    pub fn identity(&self) -> LogIdentity {
        LogIdentity {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id,
            segment_bytes: self.layout.segment_bytes,
            ring_bytes: self.ring.bytes(),
            history: self.history.clone(),
        }
    }

    /// The oldest LSN on disk. An RO that is behind it is rebuilt from a checkpoint (S4).
    pub fn oldest(&self) -> Lsn {
        Lsn::new(self.oldest.load(Ordering::Acquire))
    }

    /// Deletes the segments that end at or before `lsn`. A checkpoint must cover them.
    pub fn delete_segments(&self, lsn: Lsn) -> Result<(), FileError> {
        let lsn = self.layout.first(lsn.min(self.flushed()));
        self.oldest.fetch_max(lsn.get(), Ordering::AcqRel);
        self.dir.delete_segments(self.layout.segment_bytes, lsn)
    }

    /// Reads the log's words starting at `from` from segment files, for an RO that is a ring buffer behind
    /// (S4).
    ///
    /// Fails with [`ReadError::OutOfRange`] unless all are flushed and in one epoch, and with
    /// [`ReadError::Io`] if the disk fails.
    pub fn read(&self, from: Lsn, out: &mut [u64]) -> Result<(), ReadError> {
        let to = Lsn::new(from.get().saturating_add(size_of_val(out) as u64));
        let limit = self.history.end_of_epoch_at(from).unwrap_or_else(|| self.flushed());
        if to > limit || !from.get().is_multiple_of(WORD_BYTES as u64) {
            return Err(ReadError::OutOfRange { from, to });
        }
        Ok(self.layout.read(from, out)?)
    }

    /// Like [`Wal::read`], but tries the ring buffer first, so it can also read unflushed bytes.
    pub(crate) fn read_appended(&self, from: Lsn, out: &mut [u64]) -> Result<(), ReadError> {
        let to = Lsn::new(from.get().saturating_add(size_of_val(out) as u64));
        let is_aligned = from.get().is_multiple_of(WORD_BYTES as u64);
        if is_aligned
            && from >= self.start.start
            && to <= self.appended()
            && self.ring.copy_out(from, out).is_ok()
        {
            return Ok(());
        }
        self.read(from, out)
    }

    /// Reads the record that begins at `start` from the ring buffer or disk, and verifies it in isolation.
    /// The handshake compares it with the RO's record (E1).
    ///
    /// Fails with [`ReadError::NotARecord`] if no record begins there, and otherwise as [`Wal::read`].
    pub fn record_info(&self, start: Lsn) -> Result<RecordInfo, ReadError> {
        let not_a_record = |what| ReadError::NotARecord { at: start, what };
        let mut words = [0; HEADER_WORDS];
        self.read_appended(start, &mut words)?;
        let epoch = self.history.epoch_at(start).map_or(Epoch::NONE, |epoch| epoch.epoch);
        let header = Header::decode(&words, start, epoch).map_err(not_a_record)?;
        let mut body = vec![0; body_words(header.body_bytes)];
        self.read_appended(start.advance(HEADER_BYTES as u64), &mut body)?;
        header.verify(&body).map_err(not_a_record)?;
        Ok(header.info())
    }

    /// Whether this log has a record that follows `last`. The log up to `last` is then a prefix of this one,
    /// even if the bytes of `last` have been deleted.
    pub fn continues(&self, last: &LastRecord) -> bool {
        let mut words = [0; HEADER_WORDS];
        self.read_appended(last.lsn, &mut words).is_ok()
            && Header::decode(&words, last.lsn, last.epoch).is_ok_and(|next| next.continues(last.chain))
    }
}
