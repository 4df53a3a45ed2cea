//! Whether flushed records may have followed the end of a recovered log (F17).

use headwater_protocol::Lsn;

use super::{LogFiles, Report};
use crate::durable::flushing_is_off;
use crate::error::FileError;
use crate::record::{HEADER_BYTES, HEADER_WORDS, Header};
use crate::segment::BLOCK_BYTES;
use crate::sentinel;

/// A sign that flushed records may have followed a log's end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Doubt {
    pub(crate) why: &'static str,
    /// None of those records ended after this LSN; `None` if the files show no limit.
    pub(crate) limit: Option<Lsn>,
}

impl Doubt {
    pub(crate) fn unlimited(why: &'static str) -> Doubt {
        Doubt { why, limit: None }
    }
}

impl LogFiles {
    /// `None` if the end is intact. `adopted` is the start of the checkpoint that this node last took from another.
    pub(crate) fn doubt(&self, report: &Report, adopted: Lsn) -> Result<Option<Doubt>, FileError> {
        if self.epochs.is_empty() {
            let is_new = adopted == self.origin.lsn && self.copied.unwrap_or_default() <= adopted;
            return Ok((!is_new).then_some(Doubt::unlimited("its segments are missing")));
        }
        let why = match report.torn {
            _ if report.closed => return Ok(None),
            // Without flushes, a write that never completed may have been acknowledged.
            Some(_) if flushing_is_off() => return Ok(Some(Doubt::unlimited("its last record is torn"))),
            Some(_) => "its last record is torn or corrupt",
            // A zeroed block or a missing segment leaves no torn record if a record ends exactly before it.
            None if report.end.get().is_multiple_of(BLOCK_BYTES as u64) => "it ends at a block boundary",
            None => return Ok(None),
        };
        let limit = self.flushed_limit(report)?;
        match limit {
            Some(limit) if limit < self.next_record_end_min(report.end)? => Ok(None),
            _ => Ok(Some(Doubt { why, limit })),
        }
    }

    /// The LSN beyond which the newest epoch has never been flushed on this disk, if a sentinel shows one.
    pub(crate) fn flushed_limit(&self, report: &Report) -> Result<Option<Lsn>, FileError> {
        let torn_bytes = report.torn.as_ref().map_or(0, |torn| torn.bytes);
        sentinel::find(&self.layout, report.end, torn_bytes, self.files_end())
    }

    /// The earliest LSN at which a record that starts at `start` can end. Its header is trusted only if the length and the
    /// LSN in it agree.
    fn next_record_end_min(&self, start: Lsn) -> Result<Lsn, FileError> {
        let header_end = start.advance(HEADER_BYTES as u64);
        if header_end > self.files_end() {
            return Ok(header_end);
        }
        let mut words = [0; HEADER_WORDS];
        self.layout.read(start, &mut words)?;
        Ok(Header::decode(&words, start, self.history.epoch()).map_or(header_end, |header| header.lsn))
    }
}
