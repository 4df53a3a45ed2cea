//! Appends records to the log and assigns their LSNs.

use std::sync::Arc;

use headwater_protocol::Lsn;
use headwater_sync::atomic::Ordering;

use crate::error::AppendError;
use crate::record::{HEADER_BYTES, Kind, Prepared};
use crate::wal::Wal;

/// The log's single writer. The RW keeps it under its writer lock, which orders the log (W1).
///
/// - `chain` is the chained checksum at [`Wal::appended`].
pub struct Appender {
    wal: Arc<Wal>,
    chain: u64,
    closed: bool,
}

impl Appender {
    pub(crate) fn new(wal: Arc<Wal>, chain: u64) -> Appender {
        Appender { wal, chain, closed: false }
    }

    /// The log that it appends to.
    pub fn wal(&self) -> &Wal {
        &self.wal
    }

    /// Copies the record into the ring buffer and returns its LSN. Wakes the flusher if it sleeps.
    ///
    /// Errors are those of [`Appender::append_without_wake`].
    pub fn append(&mut self, record: &Prepared) -> Result<Lsn, AppendError> {
        let lsn = self.append_without_wake(record)?;
        self.wal.wake_flusher();
        Ok(lsn)
    }

    /// Appends without waking the flusher, which is too slow to do under a contended lock. Call
    /// [`Wal::wake_flusher`] after releasing the lock.
    ///
    /// After an [`AppendError`], nothing was appended. A record larger than the ring buffer always fails with
    /// [`AppendError::Overloaded`], so the caller must limit the entry size.
    pub fn append_without_wake(&mut self, record: &Prepared) -> Result<Lsn, AppendError> {
        self.append_below(self.end_for(record), record)
    }

    /// Fails as an append of the record would now.
    pub fn check(&self, record: &Prepared) -> Result<(), AppendError> {
        self.check_below(self.end_for(record), record).map(drop)
    }

    #[inline]
    fn end_for(&self, record: &Prepared) -> Lsn {
        // The format record may use the rest of the current segment even on a full disk, so that a cluster that is
        // bootstrapped there still gets its log format.
        let end = match record.kind() {
            Kind::Format => self.reserved_end(),
            _ if record.is_removal => self.wal.removals_end(),
            _ => self.wal.usable_end(),
        };
        // Leaves space for the close record: a switchover announces the log's final LSN before it is appended.
        Lsn::new(end.get().saturating_sub(HEADER_BYTES as u64))
    }

    /// The LSN limit for the format and close records: [`Wal::removals_end`], but at least the current segment's end.
    #[cold]
    fn reserved_end(&self) -> Lsn {
        self.wal.removals_end().max(self.wal.layout.boundary(self.wal.appended()))
    }

    /// Checks that the log is open and that the record fits in the ring buffer and by `usable_end`. Returns its start.
    #[inline(always)]
    fn check_below(&self, usable_end: Lsn, record: &Prepared) -> Result<Lsn, AppendError> {
        let wal = &*self.wal;
        if self.closed || wal.flusher.ended.load(Ordering::Acquire) {
            return Err(AppendError::Closed);
        }
        let start = wal.appended();
        let flushed = wal.flushed();
        let end = start.advance(record.log_bytes());
        if end > usable_end {
            return Err(if wal.disk_full() { AppendError::DiskFull } else { AppendError::Overloaded });
        }
        if end.since(flushed) > wal.ring.bytes() {
            return Err(AppendError::Overloaded);
        }
        Ok(start)
    }

    fn append_below(&mut self, usable_end: Lsn, record: &Prepared) -> Result<Lsn, AppendError> {
        let (wal, start) = (&*self.wal, self.check_below(usable_end, record)?);
        let header = record.header(start, wal.epoch(), wal.published(), wal.clock.next_ms(), self.chain);
        wal.ring.append(&header.encode(), record.body());
        self.chain = header.chain;
        debug_assert_eq!(wal.appended(), header.lsn);
        Ok(header.lsn)
    }

    /// The chained checksum at the log's end.
    pub fn chain(&self) -> u64 {
        self.chain
    }

    /// Appends the close record, which proves that the log before it is complete, and rejects later appends.
    /// The caller must have committed all earlier records.
    ///
    /// If a flusher runs, this first waits until they are flushed. Errors are those of [`Appender::append`];
    /// the log is closed even then.
    pub fn close(&mut self) -> Result<Lsn, AppendError> {
        {
            let mut running = self.wal.flusher.running.lock();
            while *running && self.wal.flushed() < self.wal.appended() {
                self.wal.flusher.progress.wait(&mut running);
            }
        }
        // Nothing follows the close record, so on a full disk it may use the rest of the current segment.
        let closed = self.append_below(self.reserved_end(), &Prepared::close());
        self.closed = true;
        self.wal.wake_flusher();
        closed
    }
}
