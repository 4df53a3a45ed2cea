//! Sentinels: words that show where the flushed log ends at the latest (F17).
//!
//! Zeros after the last valid record prove nothing, because damage can zero flushed records. So each write puts a sentinel
//! after its last record, and one at the start of each block of its padding. Later records overwrite them.
//!
//! Invariant: the flushed log ends at or before every sentinel. Damage can destroy a sentinel, but it creates none.

use headwater_protocol::Lsn;

use crate::error::FileError;
use crate::record::WORD_BYTES;
use crate::segment::{BLOCK_BYTES, Layout};

/// How far past the last torn byte recovery looks for a sentinel. No write's padding is longer.
const SEARCH_BYTES: u64 = 1 << 20;

/// The sentinel for the word at `lsn`. It depends on the position, so that a misdirected write moves none.
pub(crate) fn at(lsn: Lsn) -> u64 {
    // Words are aligned, so the first factor is odd. The product of two odd numbers is never zero.
    (lsn.get() | 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Whether `word`, which was read at `lsn`, is a zero or a sentinel.
pub(crate) fn is_padding(word: u64, lsn: Lsn) -> bool {
    word == 0 || word == at(lsn)
}

/// The same for all `words`, which were read at `from`.
pub(crate) fn is_all_padding(words: &[u64], from: Lsn) -> bool {
    let position = |index: usize| from.advance((index * WORD_BYTES) as u64);
    words.iter().enumerate().all(|(index, word)| *word == 0 || *word == at(position(index)))
}

/// Fills `padding`, the words that follow a log which ends at `end`.
pub(crate) fn pad(end: Lsn, padding: &mut [u64]) {
    padding.fill(0);
    let mut position = end;
    while let Some(word) = padding.get_mut(position.since(end) as usize / WORD_BYTES) {
        *word = at(position);
        position = Lsn::new((position.get() + 1).next_multiple_of(BLOCK_BYTES as u64));
    }
}

/// The first sentinel that follows the valid log, which ends at `end`. `torn_bytes` of other data follow that too.
pub(crate) fn find(
    layout: &Layout,
    end: Lsn,
    torn_bytes: u64,
    files_end: Lsn,
) -> Result<Option<Lsn>, FileError> {
    let last_byte = end.advance(torn_bytes.saturating_sub(1));
    // A segment is flushed before the next one is written. A sentinel in an earlier one is therefore from an older file.
    let mut position = end.max(layout.first(last_byte));
    let until = files_end.min(last_byte.advance(SEARCH_BYTES));
    let mut words = Vec::new();
    while until.since(position) >= WORD_BYTES as u64 {
        words.resize(until.since(position).min(SEARCH_BYTES) as usize / WORD_BYTES, 0);
        layout.read(position, &mut words)?;
        for word in &words {
            if *word == at(position) {
                return Ok(Some(position));
            }
            position = position.advance(WORD_BYTES as u64);
        }
    }
    Ok(None)
}
