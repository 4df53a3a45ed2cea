//! The record format.
//!
//! Records are little-endian and aligned to 8 bytes, and their length is a multiple of 8.
//!
//! | byte | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | bytes of the body, padding not counted |
//! | 4 | 1 | kind |
//! | 5 | 1 | zero |
//! | 6 | 2 | bytes of the shard's name; 0 where there is none |
//! | 8 | 8 | LSN: the position of the record's end |
//! | 16 | 8 | epoch |
//! | 24 | 8 | commit LSN when the record was appended: all before it was flushed and visible |
//! | 32 | 8 | when it was appended: Unix ms by the RW's clock |
//! | 40 | 8 | XXH3-64 of the body, padding not counted |
//! | 48 | 8 | chain: XXH3-64 of bytes 0 to 47, seeded with the chain of the record before (0 before the first) |
//! | 56 | … | body, then zeros up to a multiple of 8 |
//!
//! | kind | record | body |
//! | --- | --- | --- |
//! | 1 | append | u64 seqno, name, data |
//! | 2 | truncate | u64 cut, name |
//! | 3 | epoch start | u64 start, u64 previous end, u64 previous chain, 16 bytes cluster id, u64 ring bytes, u32 lease in ms, u32 epoch id or 0, 16 bytes node id |
//! | 4 | close: the log was closed gracefully, and all before it was flushed | empty |
//! | 5 | reserved for checkpoint marks | |
//! | 6 | atomic commit (format 2) | see `record/commit.rs` and `record/receipt.rs` |
//! | 7 | format: later entries keep their LSN and time (format 3) | u64 3 |
//!
//! The chain covers the body through its hash, so linking a record hashes only 48 bytes. The commit
//! LSN proves how far the log was durable, which distinguishes corruption from a torn tail. It also tells
//! recovery how far the log was visible.
//!
//! The time serves point-in-time restore, and is the entries' commit time. It falls only if the clock jumps back,
//! also across RWs. Consistency does not depend on it. Periodic time marks would be coarse, and times kept in memory
//! would be lost with the RW.

mod commit;
mod decoded;
mod notice;
mod receipt;

use std::cell::Cell;
use std::num::NonZeroU32;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use headwater_protocol::limits::{ENTRY_BYTES_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::{Epoch, EpochStart, Lsn, Seqno, ShardName, formats};
use headwater_shard_log::{Change, Step};
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::error::Flaw;
pub use decoded::Record;
pub(crate) use decoded::without_receipt;

/// All positions and lengths in the log are multiples of this.
pub(crate) const WORD_BYTES: usize = size_of::<u64>();

// The header's words, in order. The first holds the body's length, the kind, a zero and the name's length.
const LENGTHS: usize = 0;
const LSN: usize = LENGTHS + 1;
const EPOCH: usize = LSN + 1;
const COMMITTED: usize = EPOCH + 1;
const TIME: usize = COMMITTED + 1;
const BODY_HASH: usize = TIME + 1;
const CHAIN: usize = BODY_HASH + 1;
pub(crate) const HEADER_WORDS: usize = CHAIN + 1;

/// The word of a record's header that holds its LSN.
pub(crate) const LSN_WORD: usize = LSN;

/// The size of a record's header.
pub const HEADER_BYTES: usize = HEADER_WORDS * WORD_BYTES;
const _: () = assert!(HEADER_BYTES == 56);

const EPOCH_START_WORDS: usize = 9;
pub(crate) const EPOCH_START_BYTES: usize = EPOCH_START_WORDS * WORD_BYTES;

/// Bytes of the body of an append of the largest entry to the shard with the longest name.
const APPEND_BYTES_MAX: usize = WORD_BYTES + SHARD_NAME_BYTES_MAX + ENTRY_BYTES_MAX;
pub(crate) const BODY_BYTES_MAX: usize = commit::BYTES_MAX;
const _: () = assert!(APPEND_BYTES_MAX <= BODY_BYTES_MAX);
const _: () = assert!(BODY_BYTES_MAX < u32::MAX as usize && SHARD_NAME_BYTES_MAX <= u16::MAX as usize);

/// The wall clock, in Unix milliseconds.
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// The word that records and checkpoints store: the epoch's lease in the lower half, and its id or 0 in the upper half.
pub(crate) fn stored_lease(start: &EpochStart) -> u64 {
    u64::from(start.id.map_or(0, NonZeroU32::get)) << u32::BITS | u64::from(start.lease_ms)
}

/// Sets an epoch's lease and id from a result of [`stored_lease`].
pub(crate) fn with_stored_lease(start: EpochStart, word: u64) -> EpochStart {
    EpochStart { lease_ms: word as u32, id: NonZeroU32::new((word >> u32::BITS) as u32), ..start }
}

pub(crate) const fn body_words(body_bytes: usize) -> usize {
    body_bytes.div_ceil(WORD_BYTES)
}

/// A record's size in the log, with its header and padding.
pub(crate) const fn record_bytes(body_bytes: usize) -> u64 {
    ((HEADER_WORDS + body_words(body_bytes)) * WORD_BYTES) as u64
}

/// A record's kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// An entry was appended to a shard.
    Append = 1,
    /// A shard's entries below a cut were removed.
    Truncate = 2,
    /// An epoch begins.
    EpochStart = 3,
    /// The log was closed gracefully.
    Close = 4,
    /// An atomic commit, a write with a receipt, or a notice.
    Commit = 6,
    /// A log format begins.
    Format = 7,
}

impl Kind {
    fn from_code(code: u8) -> Option<Kind> {
        [Kind::Append, Kind::Truncate, Kind::EpochStart, Kind::Close, Kind::Commit, Kind::Format]
            .into_iter()
            .find(|kind| *kind as u8 == code)
    }
}

/// Whether the body of a record of this kind can have these lengths.
fn allows(kind: Kind, body_bytes: usize, name_bytes: usize) -> bool {
    let named = (1..=SHARD_NAME_BYTES_MAX).contains(&name_bytes);
    match kind {
        Kind::Append => named && (WORD_BYTES + name_bytes..=APPEND_BYTES_MAX).contains(&body_bytes),
        Kind::Truncate => named && body_bytes == WORD_BYTES + name_bytes,
        Kind::EpochStart => name_bytes == 0 && body_bytes == EPOCH_START_BYTES,
        Kind::Close => name_bytes == 0 && body_bytes == 0,
        Kind::Format => name_bytes == 0 && body_bytes == WORD_BYTES,
        Kind::Commit => name_bytes == 0 && (1..=BODY_BYTES_MAX).contains(&body_bytes),
    }
}

/// A record whose body is encoded and hashed, but not yet linked into the chain.
#[derive(Debug)]
pub struct Prepared {
    kind: Kind,
    name_bytes: usize,
    body_bytes: usize,
    body_hash: u64,
    body: Vec<u64>,
    pub(crate) is_removal: bool,
}

thread_local! {
    /// The body of this thread's previous record, so that the next one needs no allocation.
    static SPARE_BODY: Cell<Vec<u64>> = const { Cell::new(Vec::new()) };
}

/// The largest body that is kept for reuse.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// A buffer for a body of this size. Only its padding is zeroed: the caller must overwrite the rest.
#[inline]
fn spare_body(body_bytes: usize) -> Vec<u64> {
    let mut body = SPARE_BODY.try_with(Cell::take).unwrap_or_default();
    body.resize(body_words(body_bytes), 0);
    body[body_words(body_bytes) - 1] = 0;
    body
}

impl Drop for Prepared {
    fn drop(&mut self) {
        if self.body.capacity() * WORD_BYTES <= SPARE_BYTES_MAX {
            // Fails only while the thread exits.
            let _ = SPARE_BODY.try_with(|spare| spare.set(std::mem::take(&mut self.body)));
        }
    }
}

impl Prepared {
    /// Encodes a change. Its data is copied here, so that appending copies whole words.
    ///
    /// The caller must check that the entry does not exceed [`ENTRY_BYTES_MAX`].
    pub fn new(change: &Change) -> Prepared {
        match change {
            Change::Append { shard, seqno, data } => Prepared::named(Kind::Append, *seqno, shard, data),
            Change::Truncate { shard, cut } => Prepared::named(Kind::Truncate, *cut, shard, &[]),
        }
    }

    /// Encodes an atomic commit of at least one step, which makes the log one of format 2.
    ///
    /// The caller must check the [limits](headwater_protocol::commit::Commit::check).
    pub fn commit(steps: &[Step]) -> Prepared {
        let body_bytes = commit::bytes(steps);
        let mut body = vec![0; body_words(body_bytes)];
        commit::encode(steps, bytemuck::cast_slice_mut(&mut body));
        Prepared::of(Kind::Commit, 0, body_bytes, body)
    }

    pub(crate) fn epoch_start(start: &EpochStart, cluster_id: Uuid, ring_bytes: u64) -> Prepared {
        let [id_low, id_high] = bytemuck::cast::<[u8; 16], [u64; 2]>(cluster_id.into_bytes());
        let [node_low, node_high] = bytemuck::cast::<[u8; 16], [u64; 2]>(start.node.into_bytes());
        let body = vec![
            start.start.get(),
            start.previous_end.get(),
            start.previous_chain,
            id_low,
            id_high,
            ring_bytes,
            stored_lease(start),
            node_low,
            node_high,
        ];
        Prepared::of(Kind::EpochStart, 0, EPOCH_START_BYTES, body)
    }

    /// Encodes the record that starts log format 3.
    pub fn format() -> Prepared {
        Prepared::start_of_format(formats::ENTRY_META)
    }

    /// Encodes the record that starts `format`. Panics unless that is 3 or 4.
    pub fn start_of_format(format: u32) -> Prepared {
        assert!(
            (formats::ENTRY_META..=formats::NEWEST).contains(&format),
            "no record starts format {format}"
        );
        Prepared::of(Kind::Format, 0, WORD_BYTES, vec![format.into()])
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn close() -> Prepared {
        Prepared::of(Kind::Close, 0, 0, Vec::new())
    }

    fn named(kind: Kind, seqno: Seqno, shard: &ShardName, data: &[u8]) -> Prepared {
        let name = shard.as_str().as_bytes();
        let body_bytes = WORD_BYTES + name.len() + data.len();
        let mut body = spare_body(body_bytes);
        body[0] = seqno.get();
        let (name_part, data_part) =
            bytemuck::cast_slice_mut(&mut body[1..])[..name.len() + data.len()].split_at_mut(name.len());
        name_part.copy_from_slice(name);
        data_part.copy_from_slice(data);
        Prepared::of(kind, name.len(), body_bytes, body)
    }

    fn of(kind: Kind, name_bytes: usize, body_bytes: usize, body: Vec<u64>) -> Prepared {
        debug_assert!(
            allows(kind, body_bytes, name_bytes),
            "{kind:?} of {body_bytes} bytes, name {name_bytes}"
        );
        let body_hash = xxh3_64(&bytemuck::cast_slice(&body)[..body_bytes]);
        Prepared { kind, name_bytes, body_bytes, body_hash, body, is_removal: false }
    }

    /// Lets it use the disk space that is kept for removals (W12).
    pub fn mark_as_removal(&mut self) {
        self.is_removal = true;
    }

    /// Its size in the log.
    pub fn log_bytes(&self) -> u64 {
        record_bytes(self.body_bytes)
    }

    pub(crate) fn body(&self) -> &[u64] {
        &self.body
    }

    /// The record's header if it is appended at `start`.
    pub(crate) fn header(
        &self,
        start: Lsn,
        epoch: Epoch,
        committed: Lsn,
        time_ms: u64,
        previous_chain: u64,
    ) -> Header {
        let mut header = Header {
            kind: self.kind,
            body_bytes: self.body_bytes,
            name_bytes: self.name_bytes,
            lsn: start.advance(self.log_bytes()),
            epoch,
            committed,
            time_ms,
            body_hash: self.body_hash,
            chain: 0,
        };
        header.chain = chain_after(&header.encode(), previous_chain);
        header
    }
}

/// The chained checksum after a record with these header words (its own chain does not count).
fn chain_after(words: &[u64; HEADER_WORDS], previous_chain: u64) -> u64 {
    xxh3_64_with_seed(bytemuck::cast_slice(&words[..CHAIN]), previous_chain)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    pub(crate) kind: Kind,
    pub(crate) body_bytes: usize,
    pub(crate) name_bytes: usize,
    pub(crate) lsn: Lsn,
    pub(crate) epoch: Epoch,
    pub(crate) committed: Lsn,
    pub(crate) time_ms: u64,
    pub(crate) body_hash: u64,
    pub(crate) chain: u64,
}

impl Header {
    pub(crate) fn encode(&self) -> [u64; HEADER_WORDS] {
        let mut words = [0; HEADER_WORDS];
        let kind = self.kind as u8;
        words[LENGTHS] = self.body_bytes as u64 | u64::from(kind) << 32 | (self.name_bytes as u64) << 48;
        words[LSN] = self.lsn.get();
        words[EPOCH] = self.epoch.get();
        words[COMMITTED] = self.committed.get();
        words[TIME] = self.time_ms;
        words[BODY_HASH] = self.body_hash;
        words[CHAIN] = self.chain;
        words
    }

    /// Decodes the header of a record at `start`, and checks that its fields are plausible. It verifies no checksum:
    /// see [`Header::continues`] and [`Header::verify`].
    pub(crate) fn decode(words: &[u64; HEADER_WORDS], start: Lsn, epoch: Epoch) -> Result<Header, Flaw> {
        if words.iter().all(|word| *word == 0) {
            return Err(Flaw::Zeros);
        }
        let [b0, b1, b2, b3, kind, zero, n0, n1] = words[LENGTHS].to_le_bytes();
        let body_bytes = u32::from_le_bytes([b0, b1, b2, b3]) as usize;
        let name_bytes = usize::from(u16::from_le_bytes([n0, n1]));
        let kind = Kind::from_code(kind).ok_or(Flaw::Kind(kind))?;
        if zero != 0 {
            return Err(Flaw::NotZero);
        }
        if !allows(kind, body_bytes, name_bytes) {
            return Err(Flaw::Length(body_bytes as u64));
        }
        let header = Header {
            kind,
            body_bytes,
            name_bytes,
            lsn: Lsn::new(words[LSN]),
            epoch: Epoch::new(words[EPOCH]),
            committed: Lsn::new(words[COMMITTED]),
            time_ms: words[TIME],
            body_hash: words[BODY_HASH],
            chain: words[CHAIN],
        };
        if start.get().checked_add(record_bytes(body_bytes)) != Some(words[LSN]) {
            return Err(Flaw::Lsn(header.lsn));
        }
        if header.epoch != epoch {
            return Err(Flaw::Epoch { found: header.epoch, expected: epoch });
        }
        if header.committed > start || !header.committed.is_possible() {
            return Err(Flaw::Flushed(header.committed));
        }
        Ok(header)
    }

    /// Verifies the chained checksum, which covers the whole header and links it to the previous record.
    pub(crate) fn continues(&self, previous_chain: u64) -> bool {
        self.chain == chain_after(&self.encode(), previous_chain)
    }

    /// Verifies the body's hash and padding, and returns its bytes without the padding.
    pub(crate) fn verify<'a>(&self, body: &'a [u64]) -> Result<&'a [u8], Flaw> {
        let (bytes, padding) = bytemuck::cast_slice::<u64, u8>(body).split_at(self.body_bytes);
        if xxh3_64(bytes) != self.body_hash {
            return Err(Flaw::Body);
        }
        if padding.iter().any(|byte| *byte != 0) {
            return Err(Flaw::NotZero);
        }
        Ok(bytes)
    }

    /// Verifies and decodes the body. Entry data is copied into an allocation of its exact size.
    #[inline]
    pub(crate) fn record(&self, body: &[u64]) -> Result<Record, Flaw> {
        self.verify(body)?;
        self.decode_body(body)
    }

    /// Like [`Header::record`], for a body that has passed [`Header::verify`].
    #[inline]
    pub(crate) fn decode_body(&self, body: &[u64]) -> Result<Record, Flaw> {
        let bytes = &bytemuck::cast_slice(body)[..self.body_bytes];
        match self.kind {
            Kind::Commit => receipt::decode(bytes, self.info().start).ok_or(Flaw::Content),
            Kind::Format if body == [u64::from(formats::ENTRY_META)] => Ok(Record::Format),
            Kind::Format if body == [u64::from(formats::EPOCH_IDS)] => Ok(Record::Format4),
            Kind::Format => Err(Flaw::Content),
            Kind::Close => Ok(Record::Close),
            Kind::EpochStart => {
                let body: &[u64; EPOCH_START_WORDS] = body.try_into().map_err(|_| Flaw::Content)?;
                let [
                    start,
                    previous_end,
                    previous_chain,
                    id_low,
                    id_high,
                    ring_bytes,
                    lease,
                    node_low,
                    node_high,
                ] = *body;
                let start = EpochStart {
                    epoch: self.epoch,
                    start: Lsn::new(start),
                    previous_end: Lsn::new(previous_end),
                    previous_chain,
                    lease_ms: 0,
                    node: Uuid::from_bytes(bytemuck::cast([node_low, node_high])),
                    id: None,
                };
                let cluster_id = Uuid::from_bytes(bytemuck::cast([id_low, id_high]));
                Ok(Record::EpochStart(with_stored_lease(start, lease), cluster_id, ring_bytes))
            }
            Kind::Append | Kind::Truncate => {
                let (name, data) = bytes[WORD_BYTES..].split_at(self.name_bytes);
                let seqno = Seqno::new(body[0]).map_err(|_| Flaw::Content)?;
                let shard = ShardName::from_bytes(name).map_err(|_| Flaw::Content)?;
                Ok(Record::Change(if self.kind == Kind::Append {
                    Change::Append { shard, seqno, data: Bytes::copy_from_slice(data) }
                } else {
                    Change::Truncate { shard, cut: seqno }
                }))
            }
        }
    }

    pub(crate) fn info(&self) -> RecordInfo {
        RecordInfo {
            kind: self.kind,
            start: Lsn::new(self.lsn.get() - record_bytes(self.body_bytes)),
            end: self.lsn,
            epoch: self.epoch,
            flushed: self.committed,
            time_ms: self.time_ms,
            chain: self.chain,
        }
    }
}

/// A record's position and header fields.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordInfo {
    /// Its kind.
    pub kind: Kind,
    /// Its start.
    pub start: Lsn,
    /// Its end, which is its LSN.
    pub end: Lsn,
    /// The epoch that wrote it.
    pub epoch: Epoch,
    /// The commit LSN when it was appended: everything before that was flushed and visible.
    pub flushed: Lsn,
    /// When it was appended, in Unix milliseconds by the RW's clock. It falls only if that clock jumps back.
    pub time_ms: u64,
    /// The chained checksum after it.
    pub chain: u64,
}

#[cfg(test)]
mod tests;
