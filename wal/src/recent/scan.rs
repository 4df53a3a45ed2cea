//! Reads the records after a mark, from the ring buffer or else from the disk.

use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_shard_log::feed::Records;
use tracing::warn;

use super::{Mark, RecentLog, Sources};
use crate::cursor::Cursor;
use crate::error::{FileError, Flaw};
use crate::record::{HEADER_BYTES, Header, Record, WORD_BYTES, body_words};
use crate::ring::RingMemory;

/// The bytes that are read from the disk at a time.
const CHUNK_BYTES: u64 = 128 << 10;
/// A scan that may not block starts no further before its first record.
const SKIPPED_BYTES_MAX: u64 = 256 << 10;
/// A scan ends after this much log, so that other feeds get their turn.
const SCANNED_BYTES_MAX: u64 = 32 << 20;
/// How long a scan waits for an RO's disk to get a record that its ring buffer has lost.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(10);

/// Why a record cannot be read.
enum Failure {
    /// The source does not have it.
    Absent,
    Invalid(Flaw),
    File(FileError),
    /// The feed has to wait, or to end.
    Feed(io::Error),
}

struct Scan<'a> {
    recent: &'a RecentLog,
    sources: &'a Sources,
    ring: Option<RingMemory>,
    cursor: Cursor,
    may_block: bool,
    /// A copy from the ring buffer.
    copy: Vec<u64>,
    /// Flushed log from `chunk_start` on.
    chunk: Vec<u64>,
    chunk_start: Lsn,
}

pub(super) fn run(
    recent: &RecentLog,
    sources: &Sources,
    mut mark: Mark,
    records: &mut Records<'_, '_>,
    may_block: bool,
) -> io::Result<()> {
    let (start, end, cursor) =
        (records.passed(), records.end(), Cursor::new(sources.history.clone(), mark.lsn, mark.chain));
    if !may_block && start.since(mark.lsn) > SKIPPED_BYTES_MAX {
        return Ok(());
    }
    let (copy, chunk, chunk_start) = Default::default();
    let mut scan =
        Scan { recent, sources, ring: sources.ring(), cursor, may_block, copy, chunk, chunk_start };
    let ring_start = sources.ring_start.max(sources.history.back(end, sources.ring_bytes));
    while records.passed() < records.end() && records.passed().since(start) < SCANNED_BYTES_MAX {
        let at = scan.cursor.next_start();
        let mut result = if at >= ring_start { scan.step(records, false) } else { Err(Failure::Absent) };
        if may_block && matches!(result, Err(Failure::Absent | Failure::Invalid(_))) {
            result = scan.step(records, true);
        }
        match result {
            Ok(Some(Header { lsn, chain, time_ms, .. })) if lsn.since(mark.lsn) >= CHUNK_BYTES => {
                mark = Mark { lsn, chain, time_ms };
                recent.state.lock().marks.refine(mark);
                records.reserve(scan.memory())?;
            }
            Ok(Some(_)) => {}
            Err(Failure::Feed(error)) => return Err(error),
            // After other records, the next scan meets the failure again.
            Err(failure) if may_block && records.passed() == start => return scan.give_up(failure),
            Ok(None) | Err(_) => break,
        }
    }
    Ok(())
}

impl Scan<'_> {
    fn memory(&self) -> u64 {
        ((self.copy.capacity() + self.chunk.capacity()) * WORD_BYTES) as u64
    }

    /// Passes the next record, and returns its header. `None` if `records` has no room for it, or it would take too long.
    fn step(&mut self, records: &mut Records<'_, '_>, from_disk: bool) -> Result<Option<Header>, Failure> {
        let (start, end) = (self.cursor.next_start(), records.end());
        let words = self.words(start, HEADER_BYTES as u64, end, from_disk)?;
        let words = *words.first_chunk().expect("it has the requested length");
        let header = self.cursor.header(&words).map_err(Failure::Invalid)?;
        if header.lsn <= records.passed() {
            self.cursor.skip(&header);
            return Ok(Some(header));
        }
        let bytes = (body_words(header.body_bytes) * WORD_BYTES) as u64;
        if !records.has_room(bytes) || (bytes > CHUNK_BYTES && !self.may_block) {
            return Ok(None);
        }
        if bytes > CHUNK_BYTES {
            // Its bytes, and the decoded changes.
            (self.copy, self.chunk) = Default::default();
            records.reserve(2 * bytes).map_err(Failure::Feed)?;
        }
        let record = header.record(self.words(start.advance(HEADER_BYTES as u64), bytes, end, from_disk)?);
        match record
            .and_then(|record| self.cursor.accept(&header, record))
            .map_err(Failure::Invalid)?
            .into_plain()
        {
            Record::Change(change) => records.change(header.lsn, header.time_ms, change),
            Record::Commit(steps) => records.commit(header.lsn, header.time_ms, steps),
            Record::EpochStart(..)
            | Record::Close
            | Record::Format
            | Record::Format4
            | Record::Erasure
            | Record::WithReceipt(_) => {
                records.commit(header.lsn, header.time_ms, Vec::new());
            }
        }
        Ok(Some(header))
    }

    /// Unverified log. It reads ahead no further than `end`.
    fn words(&mut self, at: Lsn, bytes: u64, end: Lsn, from_disk: bool) -> Result<&[u64], Failure> {
        let (count, to) = (bytes as usize / WORD_BYTES, at.advance(bytes));
        if !from_disk {
            let ring = self.ring.as_ref().filter(|ring| bytes <= ring.bytes()).ok_or(Failure::Absent)?;
            self.copy.resize(count, 0);
            ring.load(at, &mut self.copy);
            return Ok(&self.copy);
        }
        if at < self.chunk_start || to > self.chunk_start.advance(size_of_val(&self.chunk[..]) as u64) {
            let layout = self.sources.layout.as_ref().ok_or(Failure::Absent)?;
            let end = self.sources.history.end_of_epoch_at(at).unwrap_or(end).min(self.flushed_to(to)?);
            let end = end.min(at.advance(CHUNK_BYTES)).min(layout.boundary(to)).max(to);
            self.chunk.resize(end.since(at) as usize / WORD_BYTES, 0);
            self.chunk_start = at;
            layout.read(at, &mut self.chunk).map_err(Failure::File)?;
        }
        Ok(&self.chunk[at.since(self.chunk_start) as usize / WORD_BYTES..][..count])
    }

    /// Waits until the log is flushed up to `lsn`, and returns how far it is. An RO applies a record before that.
    fn flushed_to(&self, lsn: Lsn) -> Result<Lsn, Failure> {
        let mut last = (Lsn::ZERO, Instant::now());
        loop {
            match Lsn::new(self.recent.flushed.load(Relaxed)) {
                flushed if flushed >= lsn => return Ok(flushed),
                flushed if flushed > last.0 => last = (flushed, Instant::now()),
                _ if last.1.elapsed() > FLUSH_WAIT_MAX => {
                    return Err(Failure::Feed(io::Error::new(
                        ErrorKind::TimedOut,
                        "its WAL is not being flushed",
                    )));
                }
                _ => thread::sleep(Duration::from_millis(2)),
            }
        }
    }

    /// Leaves the log up to the next record to the state, which reports what it lacks as a gap (O3).
    fn give_up(&self, failure: Failure) -> io::Result<()> {
        let (lsn, mut state) = (self.cursor.next_start(), self.recent.state.lock());
        let error = match failure {
            // A new link has brought a later history and ring buffer.
            _ if !std::ptr::eq(self.sources, &*state.sources) => return Ok(()),
            Failure::File(error) if error.is_out_of_resources() => return Err(io::Error::other(error)),
            Failure::File(error) if error.source.kind() != ErrorKind::NotFound => Some(error.to_string()),
            Failure::Invalid(flaw) => Some(flaw.to_string()),
            _ => None,
        };
        state.marks.drop_before(lsn.advance(1));
        self.recent.next_mark.store(0, Relaxed);
        drop(state);
        if let Some(error) = error {
            warn!(%lsn, error, "cannot read the WAL for a feed; earlier positions use the current state");
        }
        Ok(())
    }
}
