//! Checks the open log around one position, to tell its own corruption from another log's divergence (E1).

use headwater_protocol::{Epoch, LastRecord, Lsn};

use crate::error::ReadError;
use crate::record::{BODY_BYTES_MAX, HEADER_BYTES, HEADER_WORDS, Header, WORD_BYTES, record_bytes};
use crate::segment::BLOCK_BYTES;
use crate::wal::Wal;

impl Wal {
    /// Whether the header of the record that covers the byte at `at` is provably valid. Only then does a different
    /// record of another log at `at` show a divergence. An error says nothing about the log.
    pub fn has_valid_header_for(&self, at: Lsn) -> Result<bool, ReadError> {
        let Some((start, header)) = unless_corrupt(self.last_header_until(at))?.flatten() else {
            return Ok(false);
        };
        let own = LastRecord { lsn: header.lsn, start, chain: header.chain, epoch: header.epoch, time_ms: 0 };
        // A header's length and LSN confirm each other. Only what follows it confirms its checksum.
        let has_valid_chain =
            || own.lsn == self.appended() || self.history().continues(&own) || self.continues(&own);
        Ok(at < own.lsn && (start < at || has_valid_chain()))
    }

    /// Whether the flushed record after `last`, a record of this log, is corrupt or missing. An error says nothing about
    /// the log.
    pub fn is_corrupt_after(&self, last: &LastRecord) -> Result<bool, ReadError> {
        let start = self.history().next_start(last.lsn);
        if start >= self.flushed() {
            return Ok(false);
        }
        let verify = || {
            self.record_info(start)?;
            let mut words = [0; HEADER_WORDS];
            self.read_appended(start, &mut words)?;
            Ok(Header::decode(&words, start, self.epoch_at(start))
                .is_ok_and(|next| next.continues(last.chain)))
        };
        Ok(unless_corrupt(verify())? != Some(true))
    }

    fn epoch_at(&self, at: Lsn) -> Epoch {
        self.history().epoch_at(at).map_or(Epoch::NONE, |epoch| epoch.epoch)
    }

    /// The last header that starts at or before `at`, within one record's length. A header contains its record's LSN, so
    /// it decodes only at its own position.
    fn last_header_until(&self, at: Lsn) -> Result<Option<(Lsn, Header)>, ReadError> {
        let Some(epoch) = self.history().epoch_at(at) else { return Ok(None) };
        let before = |lsn: Lsn, bytes: u64| Lsn::new(lsn.get().saturating_sub(bytes));
        let floor = before(at, record_bytes(BODY_BYTES_MAX)).max(epoch.start).max(self.oldest());
        let limit = self.history().end_of_epoch_at(at).unwrap_or_else(|| self.appended());
        let mut end = at.advance(HEADER_BYTES as u64).min(limit);
        let mut block = [0; BLOCK_BYTES / WORD_BYTES];
        while end.since(floor) >= HEADER_BYTES as u64 {
            let from = before(end, BLOCK_BYTES as u64).max(floor);
            let words = &mut block[..end.since(from) as usize / WORD_BYTES];
            self.read_appended(from, words)?;
            let found = words.windows(HEADER_WORDS).enumerate().rev().find_map(|(index, head)| {
                let start = from.advance((index * WORD_BYTES) as u64);
                Some((start, Header::decode(head.first_chunk()?, start, epoch.epoch).ok()?))
            });
            if found.is_some() {
                return Ok(found);
            }
            end = from.advance((HEADER_BYTES - WORD_BYTES) as u64);
        }
        Ok(None)
    }
}

/// `None` if the read shows that the bytes are corrupt or gone.
fn unless_corrupt<T>(read: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
    match read {
        Err(ReadError::NotARecord { .. }) => Ok(None),
        Err(ReadError::Io(error)) if error.is_data_loss() => Ok(None),
        read => read.map(Some),
    }
}
