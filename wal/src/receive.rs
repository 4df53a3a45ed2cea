//! The RO's side of the ring buffer: verifies records in memory that the RW writes remotely.

use headwater_protocol::{Epoch, History, LastRecord, Lsn};

use crate::cursor::Cursor;
use crate::error::{Flaw, Unverified};
use crate::record::{HEADER_BYTES, HEADER_WORDS, Header, Record, RecordInfo, body_words, record_bytes};
use crate::ring::{RingMemory, Words};

/// A record that was received and verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Received {
    /// Its contents.
    pub record: Record,
    /// Its start.
    pub start: Lsn,
    /// Its end, which is its LSN.
    pub end: Lsn,
    /// The epoch that wrote it.
    pub epoch: Epoch,
    /// The chained checksum after it.
    pub chain: u64,
    /// When it was appended, in Unix milliseconds.
    pub time_ms: u64,
}

impl Received {
    pub(crate) fn new(record: Record, info: &RecordInfo) -> Received {
        let RecordInfo { start, end, epoch, chain, time_ms, .. } = *info;
        Received { record, start, end, epoch, chain, time_ms }
    }

    /// Its position in the log's history.
    pub fn last_record(&self) -> LastRecord {
        let Received { start, end: lsn, epoch, chain, time_ms, .. } = *self;
        LastRecord { lsn, start, chain, epoch, time_ms }
    }
}

/// Reads records in order from an RO's ring buffer, and trusts only what it has verified (S2).
///
/// - Each record continues the previous one in position, epoch and chained checksum.
/// - Bytes are copied before they are verified, so a returned record cannot change (S5).
pub struct Receiver {
    memory: RingMemory,
    cursor: Cursor,
    /// A private copy of the current record. `body` grows to the largest one, which the ring buffer's size bounds.
    header: [u64; HEADER_WORDS],
    body: Vec<u64>,
}

impl Receiver {
    /// Starts after `position` with the chained checksum `chain` ([`Lsn::ZERO`] and 0 for an empty RO), in a
    /// log with this history. The ring buffer starts at `first_word`, and holds each record at LSN mod
    /// `ring_bytes`.
    ///
    /// Panics if the memory is too small, or `ring_bytes` is not a power of two of at least 4,096.
    pub fn new(
        words: Words,
        first_word: usize,
        ring_bytes: u64,
        history: History,
        position: Lsn,
        chain: u64,
    ) -> Receiver {
        Receiver {
            memory: RingMemory::new(words, first_word, ring_bytes),
            cursor: Cursor::new(history, position, chain),
            header: [0; HEADER_WORDS],
            body: Vec::new(),
        }
    }

    /// The next verified record, or `None` if it is not yet completely below `tail`.
    ///
    /// [`Unverified`] means that the bytes below `tail` are torn, stale, overwritten or from another epoch.
    /// Nothing was consumed: retry later, or have the log shipped again from [`Receiver::received`].
    pub fn receive(&mut self, tail: Lsn) -> Result<Option<Received>, Unverified> {
        let Some(header) = self.read_header(tail)? else { return Ok(None) };
        self.read_body(&header, tail)
    }

    /// Copies and verifies the next record's header, if it is below `tail`. Consumes nothing.
    #[inline(always)]
    pub(crate) fn read_header(&mut self, tail: Lsn) -> Result<Option<Header>, Unverified> {
        let start = self.cursor.next_start();
        if tail.since(start) < HEADER_BYTES as u64 {
            return Ok(None);
        }
        self.memory.load(start, &mut self.header);
        self.cursor.header(&self.header).map(Some).map_err(|what| Unverified { at: start, what })
    }

    /// Copies and verifies the body for a result of [`Receiver::read_header`], and consumes the record.
    #[inline(always)]
    pub(crate) fn read_body(&mut self, header: &Header, tail: Lsn) -> Result<Option<Received>, Unverified> {
        let start = self.cursor.next_start();
        let unverified = |what| Unverified { at: start, what };
        if record_bytes(header.body_bytes) > self.memory.bytes() {
            return Err(unverified(Flaw::Length(header.body_bytes as u64)));
        }
        if header.lsn > tail {
            return Ok(None);
        }
        self.body.resize(body_words(header.body_bytes), 0);
        self.memory.load(start.advance(HEADER_BYTES as u64), &mut self.body);
        let record = self.cursor.step(header, &self.body).map_err(unverified)?;
        Ok(Some(Received::new(record, &header.info())))
    }

    /// The header and body words of the record that [`Receiver::receive`] last returned.
    pub fn words(&self) -> (&[u64], &[u64]) {
        (&self.header, &self.body)
    }

    /// The start of the next record: the last record's end, or the next epoch's start if the log jumps there.
    pub fn received(&self) -> Lsn {
        self.cursor.next_start()
    }

    /// The chained checksum after the last record.
    pub fn chain(&self) -> u64 {
        self.cursor.chain()
    }
}
