//! Verifies a log record by record, each against its predecessors.
//!
//! Recovery from segment files and an RO's ring buffer receiver apply the same checks.

use headwater_protocol::{History, Lsn};

use crate::error::Flaw;
use crate::record::{HEADER_WORDS, Header, Record};

/// A position between two records of a log with a known history.
///
/// - `end` is the end of a verified record (or the log's beginning), `chain` the chained checksum there.
#[derive(Clone)]
pub(crate) struct Cursor {
    history: History,
    end: Lsn,
    chain: u64,
}

impl Cursor {
    pub(crate) fn new(history: History, end: Lsn, chain: u64) -> Cursor {
        Cursor { history, end, chain }
    }

    pub(crate) fn end(&self) -> Lsn {
        self.end
    }

    pub(crate) fn chain(&self) -> u64 {
        self.chain
    }

    /// Where the next record begins: here, or at the next epoch's start.
    pub(crate) fn next_start(&self) -> Lsn {
        self.history.next_start(self.end)
    }

    /// Verifies the next record's header. The chained checksum covers all of its fields.
    pub(crate) fn header(&self, words: &[u64; HEADER_WORDS]) -> Result<Header, Flaw> {
        let start = self.next_start();
        let epoch = self.history.epoch_at(start).ok_or(Flaw::History)?;
        let header = Header::decode(words, start, epoch.epoch)?;
        if !header.continues(self.chain) {
            return Err(Flaw::Chain);
        }
        if self.history.end_of_epoch_at(start).is_some_and(|end| header.lsn > end) {
            return Err(Flaw::PastEnd);
        }
        Ok(header)
    }

    /// Checks the body that belongs to a header from [`Cursor::header`] and steps past the record.
    pub(crate) fn step(&mut self, header: &Header, body: &[u64]) -> Result<Record, Flaw> {
        self.accept(header, header.record(body)?)
    }

    /// Whether a header that another cursor has checked is that of this cursor's next record.
    pub(crate) fn precedes(&self, header: &Header) -> bool {
        header.continues(self.chain)
    }

    /// Checks the next record against the history, and steps past it. Its checksums must be verified.
    #[inline]
    pub(crate) fn accept(&mut self, header: &Header, record: Record) -> Result<Record, Flaw> {
        let start = self.next_start();
        let expected = self.history.epoch_at(start).filter(|epoch| epoch.start == start);
        let recorded = match &record {
            Record::EpochStart(recorded, ..) => Some(recorded),
            _ => None,
        };
        if expected != recorded
            || recorded.is_some_and(|recorded| {
                recorded.previous_end != self.end || recorded.previous_chain != self.chain
            })
        {
            return Err(Flaw::History);
        }
        self.skip(header);
        Ok(record)
    }

    /// Steps past the record of a header from [`Cursor::header`], without checking its contents.
    pub(crate) fn skip(&mut self, header: &Header) {
        debug_assert!(header.lsn > self.end, "{} > {}", header.lsn, self.end);
        self.end = header.lsn;
        self.chain = header.chain;
    }
}
