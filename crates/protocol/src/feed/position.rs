//! A place in the feed, and the log to which it belongs (O2).

use std::fmt;
use std::str::FromStr;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{FeedBatch, FeedChange, FeedStart};
use crate::replication::layers::Lineage;
use crate::text::Name;
use crate::{EntryMeta, Error, Lsn, Seqno, ShardName};

// The flags of a position's optional fields.
const ACCEPTED: u8 = 1;
const SINCE: u8 = 2;
const UNORDERED: u8 = 4;
const SEEN: u8 = 8;
const PREFIX: u8 = 16;

/// What a feed has passed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cursor {
    /// The LSN of the last change; 0 among the entries without one.
    pub lsn: Lsn,
    /// That change's step, or `u16::MAX` for all.
    pub step: u16,
    /// While `lsn` is 0: the last entry.
    pub unordered: Option<(ShardName, Seqno)>,
    /// Removals up to this LSN are no gap: they preceded the feed, or were reported.
    pub accepted: Lsn,
    /// The latest removal that was ahead of the feed. It may hide an earlier one, so the log must keep it.
    pub seen: Lsn,
    /// Unless 0, the feed has yet to find its first change at or after this time.
    pub since_ms: u64,
}

impl Cursor {
    /// The cursor after all changes up to `lsn`.
    pub fn after_lsn(lsn: Lsn) -> Cursor {
        Cursor { lsn, step: u16::MAX, ..Cursor::default() }
    }

    /// The cursor after `change`.
    pub fn after_change(change: &FeedChange, accepted: Lsn) -> Cursor {
        let unordered = change.meta.is_none().then(|| (change.shard.clone(), change.seqno));
        Cursor {
            lsn: change.lsn(),
            step: change.meta.map_or(0, |meta| meta.step),
            unordered,
            accepted,
            ..Cursor::default()
        }
    }

    /// Whether a change at `lsn` may be still to come.
    #[inline]
    pub fn precedes_lsn(&self, lsn: Lsn) -> bool {
        (self.lsn, self.step) < (lsn, u16::MAX)
    }

    /// Whether this change is still to come.
    #[inline]
    pub fn precedes(&self, meta: EntryMeta) -> bool {
        (self.lsn, self.step) < (meta.lsn, meta.step) && meta.time_ms >= self.since_ms
    }

    /// The lowest seqno that is still to come among a shard's entries without an LSN.
    pub fn first_unordered(&self, shard: &ShardName) -> Option<u64> {
        match &self.unordered {
            Some((last, seqno)) if last >= shard => (last == shard).then(|| seqno.get() + 1),
            _ => (self.lsn == Lsn::ZERO).then_some(0),
        }
    }

    /// The latest LSN on which it depends.
    fn anchor(&self) -> Lsn {
        self.lsn.max(self.accepted).max(self.seen)
    }

    /// V2: whether the changes up to here give the state at `lsn`. A removal that is still ahead can hide some.
    pub fn is_clean(&self) -> bool {
        self.lsn > Lsn::ZERO && self.lsn == self.anchor()
    }

    /// Passes the rest of a delivered commit, if a later removal may have hidden that. Another read could find it in the
    /// WAL, and the commit would arrive in two batches (O1).
    pub(super) fn end_commit(&mut self) {
        if Lsn::ZERO < self.lsn && self.lsn < self.anchor() {
            self.step = u16::MAX;
        }
    }

    /// The cursor of `position`, if that is in `log`, which ends at `end`.
    pub fn of(position: &FeedPosition, log: &Lineage, end: Lsn) -> Result<Cursor, Error> {
        let lsn = position.cursor.anchor();
        let own = LogId::at(log, lsn);
        if own.cluster != position.log.cluster {
            Err(Error::HistoryLost("it belongs to another cluster, or precedes a restore".into()))
        } else if own != position.log || !log.history.has(lsn) || lsn > end {
            Err(Error::HistoryLost(format!("LSN {lsn} was lost in a failover or rollback")))
        } else {
            Ok(position.cursor.clone())
        }
    }

    /// Moves past `changes`, which end a commit and are of one epoch of `log`, and returns their batch.
    ///
    /// It does not move further, so that the loss of a later write under another prefix does not invalidate it.
    pub fn deliver(&mut self, changes: Vec<FeedChange>, log: &Lineage, caught_up: bool) -> FeedBatch {
        if let Some(last) = changes.last() {
            *self = Cursor { seen: self.seen, ..Cursor::after_change(last, self.accepted) };
        }
        self.end_commit();
        let position = FeedPosition::new(LogId::at(log, self.anchor()), self.clone());
        FeedBatch { changes, position, caught_up, accepted: self.accepted, seen: self.seen }
    }
}

/// Hashes of a cluster id and of one epoch's start. The latter includes its id, and the checksum of all earlier log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LogId {
    cluster: u32,
    epoch: u32,
}

impl LogId {
    fn at(log: &Lineage, lsn: Lsn) -> LogId {
        let epoch = log.history.0.iter().rfind(|epoch| epoch.start < lsn).map_or(0, |epoch| {
            let words = [epoch.epoch.get(), epoch.start.get(), epoch.previous_chain].map(u64::to_le_bytes);
            let hash = xxh3_64_with_seed(words.as_flattened(), xxh3_64(epoch.node.as_bytes())) as u32;
            hash ^ epoch.id.map_or(0, u32::from)
        });
        LogId { cluster: xxh3_64(log.cluster_id.as_bytes()) as u32, epoch }
    }
}

/// A place in a feed, valid on every node of its cluster. Store it as text, with `to_string` and `parse`, or with Serde.
#[derive(Clone, Eq, Debug)]
pub struct FeedPosition {
    pub(super) log: LogId,
    pub(super) cursor: Cursor,
    /// The [`prefix_mark`] of its feed; 0 if that is unknown. It is never on the wire, which release db3af3b2 would reject.
    pub(super) prefix: u64,
}

/// The same place is equal whether or not it records its prefix.
impl PartialEq for FeedPosition {
    fn eq(&self, other: &FeedPosition) -> bool {
        self.log == other.log && self.cursor == other.cursor
    }
}

/// A prefix's length in the low 16 bits, and its hash in the others. It is 0 for the empty prefix.
fn prefix_mark(prefix: &[u8]) -> u64 {
    if prefix.is_empty() { 0 } else { xxh3_64(prefix) << 16 | u64::from(prefix.len() as u16) }
}

impl FeedStart {
    /// Fails for a position from a feed that did not cover `prefix`. Resuming would skip changes without notice.
    pub fn check_prefix(&self, prefix: &str) -> Result<(), Error> {
        let FeedStart::After(position) = self else { return Ok(()) };
        if prefix.as_bytes().get(..usize::from(position.prefix as u16)).map(prefix_mark)
            == Some(position.prefix)
        {
            return Ok(());
        }
        Err(Error::InvalidArgument(format!(
            "the position belongs to a feed with another prefix than `{}`; use that prefix, start from the \
             beginning, or skip the earlier changes by starting after LSN {}",
            Name(prefix),
            position.lsn()
        )))
    }
}

/// Text that is not a [`FeedPosition`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid feed position: expected the complete `position` of an earlier feed")]
#[non_exhaustive]
pub struct InvalidPosition;

impl FeedPosition {
    pub(super) fn new(log: LogId, mut cursor: Cursor) -> FeedPosition {
        // A removal that the feed has passed cannot be a gap.
        if !cursor.precedes_lsn(cursor.accepted) {
            cursor.accepted = Lsn::ZERO;
        }
        if !cursor.precedes_lsn(cursor.seen) || cursor.seen <= cursor.accepted {
            cursor.seen = Lsn::ZERO;
        }
        FeedPosition { log, cursor, prefix: 0 }
    }

    /// Records the prefix of its feed, for [`FeedStart::check_prefix`].
    pub fn set_prefix(&mut self, prefix: &str) {
        self.prefix = prefix_mark(prefix.as_bytes());
    }

    /// Whether it records exactly this prefix.
    pub fn has_prefix(&self, prefix: &str) -> bool {
        self.prefix == prefix_mark(prefix.as_bytes())
    }

    /// The LSN of the last delivered change, or else of the start; 0 among the entries from before log format 3.
    pub fn lsn(&self) -> Lsn {
        self.cursor.lsn
    }

    /// The encoding in requests and responses.
    pub(super) fn to_wire(&self) -> Vec<u8> {
        self.encode(0)
    }

    /// Consumers store this encoding, so it must stay readable. `docs/internals/formats.md` describes it.
    fn to_bytes(&self) -> Vec<u8> {
        self.encode(self.prefix)
    }

    fn encode(&self, prefix: u64) -> Vec<u8> {
        let Cursor { lsn, step, unordered, accepted, seen, since_ms } = &self.cursor;
        let (mut out, mut flags) = (Vec::with_capacity(48), 0);
        out.put_u64(lsn.get());
        out.put_u16(*step);
        out.put_u32(self.log.cluster);
        out.put_u32(self.log.epoch);
        for (flag, number) in
            [(ACCEPTED, accepted.get()), (SINCE, *since_ms), (SEEN, seen.get()), (PREFIX, prefix)]
        {
            if number > 0 {
                flags |= flag;
                out.put_u64(number);
            }
        }
        if let Some((shard, seqno)) = unordered {
            flags |= UNORDERED;
            out.put_u64(seqno.get());
            out.put_slice(shard.as_str().as_bytes());
        }
        out.push(flags);
        out.put_uint(xxh3_64(&out), 3);
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<FeedPosition> {
        let (mut rest, &[flags, ..]) = bytes.split_last_chunk::<4>()?;
        let (lsn, step) = (Lsn::new(rest.try_get_u64().ok()?), rest.try_get_u16().ok()?);
        let log = LogId { cluster: rest.try_get_u32().ok()?, epoch: rest.try_get_u32().ok()? };
        let mut optional = |flag| if flags & flag == 0 { Some(0) } else { rest.try_get_u64().ok() };
        let (accepted, since_ms) = (Lsn::new(optional(ACCEPTED)?), optional(SINCE)?);
        let (seen, prefix, seqno) = (Lsn::new(optional(SEEN)?), optional(PREFIX)?, optional(UNORDERED)?);
        let unordered = ShardName::from_bytes(rest).ok().zip(Seqno::new(seqno).ok());
        let is_valid = if lsn == Lsn::ZERO { step == 0 && since_ms == 0 } else { unordered.is_none() };
        let cursor = Cursor { lsn, step, unordered, accepted, seen, since_ms };
        let position = FeedPosition { prefix, ..FeedPosition::new(log, cursor) };
        // This also verifies the flags and the checksum.
        (is_valid && position.to_bytes() == bytes).then_some(position)
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.to_bytes().into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
        f.pad(&String::from_iter(digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]))))
    }
}

impl FromStr for FeedPosition {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<FeedPosition, InvalidPosition> {
        let digit = |digit: Option<&u8>| char::from(*digit?).to_digit(16);
        let byte = |pair: &[u8]| Some((digit(pair.first())? << 4 | digit(pair.get(1))?) as u8);
        let bytes: Option<Vec<u8>> = text.trim().as_bytes().chunks(2).map(byte).collect();
        bytes.as_deref().and_then(FeedPosition::from_bytes).ok_or(InvalidPosition)
    }
}

impl Serialize for FeedPosition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for FeedPosition {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<FeedPosition, D::Error> {
        String::deserialize(input)?.parse().map_err(de::Error::custom)
    }
}
