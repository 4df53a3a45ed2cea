//! Verifies ranges of an open log that may start and end inside records, with memory independent of record sizes.

use headwater_protocol::Lsn;
use headwater_protocol::limits::FRAME_BYTES_MAX;
use xxhash_rust::xxh3::Xxh3Default;

use crate::error::{Flaw, ReadError, Unverified};
use crate::record::{HEADER_BYTES, HEADER_WORDS, Header, WORD_BYTES, body_words};
use crate::wal::Wal;

const WINDOW_WORDS: usize = 32 << 10;
/// How far before the range the search for a header starts, if no record boundary is known. It is twice the bound on a
/// record's size, so entry data that imitates a header there cannot describe a record that reaches the range.
const SEARCH_BYTES: u64 = 2 * FRAME_BYTES_MAX as u64;

/// A position at which a record may start, and the chained checksum there if it is known.
type Boundary = (Lsn, Option<u64>);

/// Remembers record boundaries, so that repeating or continuing the previous range needs no search.
#[derive(Clone, Copy, Default)]
pub struct RangeVerifier {
    /// The last record boundary at or before the previous range's start, and the same for its end.
    known: [Boundary; 2],
}

impl RangeVerifier {
    /// Returns the first corrupt record among those that overlap `words`, a result of [`Wal::read`] at `from`.
    ///
    /// The rest of a record whose header was deleted, or is corrupt or unreadable and precedes `from`, is not checked.
    pub fn verify(&mut self, wal: &Wal, from: Lsn, words: &[u64]) -> Result<Option<Unverified>, ReadError> {
        let to = from.advance(size_of_val(words) as u64);
        let epoch = wal.history().epoch_at(from).ok_or(ReadError::OutOfRange { from, to })?;
        let end = wal.history().end_of_epoch_at(from).unwrap_or_else(|| wal.flushed());
        let mut source = Source { wal, end, range: (from, words), window: (from, Vec::new()) };
        let search = (Lsn::new(from.get().saturating_sub(SEARCH_BYTES)).max(wal.oldest()), None);
        let known = self.known.into_iter().filter(|(at, _)| *at <= from);
        let (mut at, mut chain) = known.fold(search.max((epoch.start, Some(epoch.previous_chain))), Ord::max);
        while at < to && end.since(at) >= HEADER_BYTES as u64 {
            if at <= from {
                self.known[0] = (at, chain);
            }
            let head = match source.words(at, HEADER_WORDS) {
                Err(error) if at < from => {
                    tracing::warn!(%error, %from, "cannot read earlier log; verifying from the next record on");
                    (at, chain, source.window.1) = (from, None, Vec::new());
                    continue;
                }
                words => words?.try_into().expect("it has that length"),
            };
            let header = Header::decode(head, at, epoch.epoch).and_then(|header| match chain {
                Some(chain) if !header.continues(chain) => Err(Flaw::Chain),
                _ if header.lsn > end => Err(Flaw::PastEnd),
                _ => Ok(header),
            });
            (at, chain) = match header {
                Ok(header) if header.lsn <= from || source.has_body(at, &header)? => {
                    (header.lsn, Some(header.chain))
                }
                Ok(_) => return Ok(Some(Unverified { at, what: Flaw::Body })),
                Err(what) if from.since(at) < HEADER_BYTES as u64 && chain.is_some() => {
                    return Ok(Some(Unverified { at, what }));
                }
                // Try the next word. A header contains its record's LSN, so it decodes only at its own position.
                Err(_) => (at.advance(WORD_BYTES as u64), None),
            };
            if at <= to {
                self.known[1] = (at, chain);
            }
        }
        Ok(None)
    }
}

/// One epoch's log up to `end`. The caller's copy of the range takes precedence over the files.
struct Source<'a> {
    wal: &'a Wal,
    end: Lsn,
    range: (Lsn, &'a [u64]),
    window: (Lsn, Vec<u64>),
}

impl Source<'_> {
    /// Up to [`WINDOW_WORDS`] words, which must end by `end`.
    fn words(&mut self, at: Lsn, count: usize) -> Result<&[u64], ReadError> {
        let index = |lsn: Lsn, start: Lsn| lsn.since(start) as usize / WORD_BYTES;
        let holds = |start: Lsn, words: &[u64]| start <= at && index(at, start) + count <= words.len();
        let ((from, range), (start, window)) = (self.range, &mut self.window);
        if holds(from, range) {
            return Ok(&range[index(at, from)..][..count]);
        }
        if !holds(*start, window) {
            *start = at;
            window.resize(index(self.end, at).min(WINDOW_WORDS), 0);
            self.wal.read(at, window)?;
            let overlap = window.iter_mut().skip(index(from, at)).zip(range.iter().skip(index(at, from)));
            overlap.for_each(|(word, copy)| *word = *copy);
        }
        Ok(&window[index(at, *start)..][..count])
    }

    /// Whether the record at `start` has the body that its header describes, and zero padding.
    fn has_body(&mut self, start: Lsn, header: &Header) -> Result<bool, ReadError> {
        let (mut hash, mut at, mut left) =
            (Xxh3Default::new(), start.advance(HEADER_BYTES as u64), header.body_bytes);
        while left > 0 {
            let bytes: &[u8] = bytemuck::cast_slice(self.words(at, body_words(left).min(WINDOW_WORDS))?);
            let (body, padding) = bytes.split_at(left.min(bytes.len()));
            if padding.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            hash.update(body);
            (at, left) = (at.advance(bytes.len() as u64), left - body.len());
        }
        Ok(hash.digest() == header.body_hash)
    }
}
