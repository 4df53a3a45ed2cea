//! Reads records from log bytes that arrive in chunks.

use headwater_protocol::{Epoch, EpochStart, History, LastRecord, Lsn};
use uuid::Uuid;

use crate::cursor::Cursor;
use crate::error::Flaw;
use crate::record::{
    EPOCH_START_BYTES, HEADER_BYTES, HEADER_WORDS, Header, Record, RecordInfo, WORD_BYTES, body_words,
    without_receipt,
};

/// Reads and verifies a log record by record, from a given position.
///
/// - The pushed but unread bytes start with the next record.
pub struct LogReader {
    cursor: Cursor,
    words: Vec<u64>,
    /// Words that were read already.
    read: usize,
}

impl LogReader {
    /// The size of the record that starts an epoch.
    pub const EPOCH_START_BYTES: usize = HEADER_BYTES + EPOCH_START_BYTES;

    /// If `bytes`, the log at `start`, begin with the valid first record of `epoch`, returns its contents and the
    /// cluster id. Unlike other records, it can be verified without the log before it.
    pub fn epoch_start(bytes: &[u8], start: Lsn, epoch: Epoch) -> Option<(EpochStart, Uuid)> {
        let words: Vec<u64> = words(bytes.get(..Self::EPOCH_START_BYTES)?).collect();
        let (head, rest) = words.split_first_chunk::<HEADER_WORDS>()?;
        let header = Header::decode(head, start, epoch).ok()?;
        let Record::EpochStart(found, cluster_id, _) =
            header.record(rest.get(..body_words(header.body_bytes))?).ok()?
        else {
            return None;
        };
        (found.start == start && header.continues(found.previous_chain)).then_some((found, cluster_id))
    }

    /// Creates a reader that starts after `from`, in a log with this history.
    pub fn new(history: History, from: LastRecord) -> LogReader {
        LogReader { cursor: Cursor::new(history, from.lsn, from.chain), words: Vec::new(), read: 0 }
    }

    /// The LSN of the next bytes to push. A push must not extend past the end of their epoch.
    pub fn needs(&self) -> Lsn {
        self.cursor.next_start().advance(((self.words.len() - self.read) * WORD_BYTES) as u64)
    }

    /// Adds the bytes at [`LogReader::needs`]. A trailing partial word is ignored.
    pub fn push(&mut self, bytes: &[u8]) {
        self.words.drain(..self.read);
        self.read = 0;
        self.words.extend(words(bytes));
    }

    /// The next record, or `None` if it has not been pushed completely. An error says why the bytes are not
    /// the log's next record. It omits receipts.
    pub fn next_record(&mut self) -> Result<Option<(RecordInfo, Record)>, Flaw> {
        Ok(self.next_with_receipt()?.map(without_receipt))
    }

    /// Like [`LogReader::next_record`], for a reader that rebuilds a node's state.
    pub fn next_with_receipt(&mut self) -> Result<Option<(RecordInfo, Record)>, Flaw> {
        let Some(header) = self.next_header()? else { return Ok(None) };
        let rest = &self.words[self.read + HEADER_WORDS..];
        let Some(body) = rest.get(..body_words(header.body_bytes)) else { return Ok(None) };
        let record = self.cursor.step(&header, body)?;
        self.read += HEADER_WORDS + body.len();
        Ok(Some((header.info(), record)))
    }

    /// The next record's verified header, if it has been pushed. Consumes nothing.
    pub(crate) fn next_header(&self) -> Result<Option<Header>, Flaw> {
        self.words[self.read..].first_chunk().map(|words| self.cursor.header(words)).transpose()
    }
}

fn words(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes)
}
