//! Reads the rows of shards whose bounds are known.

use std::num::NonZeroU64;

use bytes::Bytes;
use headwater_protocol::{Consistency, Entry, Lsn, PackedMeta, ShardName};
use headwater_shard_log::Pin;

use super::held::{Held, Item, Queue};
use super::{SCAN_ROWS, Totals, read_ahead_bytes};
use crate::error::SqlError;
use crate::hidden::Input;
use crate::node::{Node, number_of};
use crate::table::{MARKER, Shape, Table};
use crate::transaction::{Group, Transaction};

/// The overhead of a name's allocation.
const NAME_BYTES: usize = 32;

/// The selected rows of one shard. A large result has one per shard, so it is kept small.
pub(crate) struct Span {
    shard: ShardName,
    /// The LSN of the shard's state.
    lsn: Lsn,
    /// A listed name shares the node's allocation, unless its shard is idle.
    may_own_name: bool,
    pub(super) has_marker: bool,
    pub(super) first: i64,
    /// The number of entries from `first` on.
    pub(super) entries: u64,
    buffered: Option<Box<Buffered>>,
}

/// The last entries of a span, which the transaction has not committed yet.
struct Buffered {
    first: i64,
    data: Vec<Bytes>,
}

impl Span {
    /// The group's rows within an inclusive range of seqnos; `None` if it has none.
    pub(crate) fn of(group: &Group, shape: Shape, (from, to): (i64, i64)) -> Option<Span> {
        let (has_marker, range) = group.within(shape, from, to);
        let (first, entries) = range.map_or((0, 0), |(first, last)| (first, last.abs_diff(first) + 1));
        let shard = || group.entries.shard.clone();
        (has_marker || entries > 0).then(|| Span {
            shard: shard(),
            lsn: group.entries.stored.lsn(),
            may_own_name: false,
            has_marker,
            first,
            entries,
            buffered: None,
        })
    }

    /// The seqno of the last entry, if there is any.
    pub(super) fn last(&self) -> Option<i64> {
        Some(self.first + self.entries.checked_sub(1)? as i64)
    }

    pub(super) fn rows(&self) -> u64 {
        self.entries + u64::from(self.has_marker)
    }
}

impl Item for Span {
    fn bytes(&self) -> usize {
        let data = self.buffered.iter().flat_map(|buffered| &buffered.data);
        let name = if self.may_own_name { NAME_BYTES + self.shard.as_str().len() } else { 0 };
        size_of::<Span>() + name + data.map(|data| size_of::<Bytes>() + data.len()).sum::<usize>()
    }
}

/// What a cursor returns, and in which order.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reading {
    /// Without it, the data of a log table's rows is empty.
    pub(crate) with_data: bool,
    /// Whether rows have the hidden columns.
    pub(crate) with_meta: bool,
    /// Whether each shard is one row, of [`Totals`].
    pub(crate) is_grouped: bool,
    pub(crate) keys_descend: bool,
    pub(crate) seqnos_descend: bool,
    /// The most rows that the caller takes.
    pub(crate) limit: Option<NonZeroU64>,
}

impl Reading {
    /// Whether the rows need more than the shards' bounds.
    pub(super) fn scans(self) -> bool {
        self.with_data || self.with_meta
    }
}

/// Reads spans in order. Their bounds are of one snapshot, so the rows are too, or reading fails.
pub(crate) struct Cursor {
    shape: Shape,
    /// The length of the table's prefix, which a key omits.
    prefix_bytes: usize,
    pub(super) reading: Reading,
    /// In key order.
    spans: Queue<Span>,
    /// The rest of the span that is being read, and its key.
    current: Option<(Span, Bytes)>,
    /// The memory of `current`.
    held: Held,
    /// The next entries of `current`, in reverse reading order.
    scanned: Vec<Entry>,
    /// Their metadata, if it is read.
    metas: Vec<PackedMeta>,
    /// The rows in `spans` and `current`.
    rows: u128,
    has_idle_shards: bool,
}

impl Cursor {
    pub(crate) fn new(table: &Table, mut reading: Reading, node: &Node) -> Cursor {
        let account = &node.account;
        reading.with_data |= table.shape == Shape::Oracle && !reading.is_grouped;
        Cursor {
            shape: table.shape,
            prefix_bytes: table.prefix.len(),
            reading,
            spans: Queue::new(Held::new(account)),
            current: None,
            held: Held::new(account),
            scanned: Vec::new(),
            metas: Vec::new(),
            rows: 0,
            has_idle_shards: node.has_idle_shards(),
        }
    }

    /// The number of unread rows.
    pub(crate) fn rows(&self) -> u64 {
        self.rows.try_into().unwrap_or(u64::MAX)
    }

    pub(super) fn bytes(&self) -> usize {
        self.spans.bytes() + self.held.bytes()
    }

    /// Adds a group's rows within an inclusive range of seqnos. Groups must be added in key order.
    pub(crate) fn push(
        &mut self,
        group: &Group,
        range: (i64, i64),
        transaction: &Transaction,
    ) -> Result<(), SqlError> {
        let Some(mut span) = Span::of(group, self.shape, range) else { return Ok(()) };
        span.may_own_name = self.has_idle_shards;
        // Otherwise each read of a head would copy all of the shard's uncommitted entries.
        if let Some(limit) = self.reading.limit.filter(|_| !self.reading.is_grouped) {
            let excess = span.entries.saturating_sub(limit.get());
            span.entries -= excess;
            span.first += if self.reading.seqnos_descend { excess as i64 } else { 0 };
        }
        if let (true, Some(start), Some(last)) =
            (self.reading.scans(), group.entries.buffered_from, span.last())
            && start <= last
        {
            let first = span.first.max(start);
            let data = &transaction.buffered(&span.shard)[(first - start) as usize..=(last - start) as usize];
            span.buffered = Some(Box::new(Buffered { first, data: data.to_vec() }));
        }
        self.rows += self.rows_of(&span);
        self.spans.push(span)
    }

    /// Drops the first span if the others have `limit` rows. Returns whether it did.
    pub(crate) fn trim_front(&mut self, limit: u64) -> bool {
        let rest = self.spans.front().map(|span| self.rows - self.rows_of(span));
        let Some(rest) = rest.filter(|rest| *rest >= u128::from(limit)) else { return false };
        self.rows = rest;
        self.spans.pop_front().is_some()
    }

    fn rows_of(&self, span: &Span) -> u128 {
        if self.reading.is_grouped { 1 } else { span.rows().into() }
    }

    fn pop(&mut self) -> Option<(Span, Bytes)> {
        let span = if self.reading.keys_descend { self.spans.pop_back() } else { self.spans.pop_front() }?;
        let key = Bytes::copy_from_slice(&span.shard.as_str().as_bytes()[self.prefix_bytes..]);
        Some((span, key))
    }

    /// The next row of a grouped cursor.
    pub(crate) fn next_totals(&mut self) -> Option<Totals> {
        let (span, key) = self.pop()?;
        self.rows -= 1;
        let mut totals = Totals::default();
        totals.add(&span, key);
        Some(totals)
    }

    /// The next row. `wanted` is how many the caller expects to take, this one included, and `room` is the most data
    /// that it takes. `pin` may have a head that was deleted after the bounds were read.
    pub(crate) async fn next(
        &mut self,
        node: &mut Node,
        wanted: u64,
        room: usize,
        pin: Option<&Pin>,
    ) -> Result<Option<Input>, SqlError> {
        if self.current.as_ref().is_none_or(|(span, _)| span.rows() == 0) {
            self.current = self.pop();
            self.held.resize(self.current.as_ref().map_or(0, |(span, _)| span.bytes()))?;
        }
        let Some((span, key)) = &mut self.current else { return Ok(None) };
        let descends = self.reading.seqnos_descend;
        self.rows -= 1;
        let mut meta = self.reading.with_meta.then_some(PackedMeta::NONE);
        let Some(last) = span.last().filter(|_| descends || !span.has_marker) else {
            span.has_marker = false;
            return Ok(Some(Input::new(self.shape.record(key, MARKER, Bytes::new())?, meta)));
        };
        let seqno = if descends { last } else { span.first };
        let data = match &span.buffered {
            _ if !self.reading.scans() => Bytes::new(),
            Some(buffered) if seqno >= buffered.first => {
                buffered.data[(seqno - buffered.first) as usize].clone()
            }
            buffered => {
                if self.scanned.is_empty() {
                    let last = buffered.as_ref().map_or(last, |buffered| last.min(buffered.first - 1));
                    (self.scanned, self.metas) = scan(
                        node,
                        (&span.shard, span.lsn),
                        (span.first, last),
                        wanted,
                        room,
                        self.reading,
                        pin,
                    )
                    .await?;
                }
                meta = meta.and_then(|_| self.metas.pop());
                let entry = self.scanned.pop().expect("a scan returns at least one entry");
                if self.reading.with_data { entry.data } else { Bytes::new() }
            }
        };
        span.entries -= 1;
        span.first += i64::from(!descends && span.entries > 0);
        Ok(Some(Input::new(self.shape.record(key, seqno, data)?, meta)))
    }

    /// Frees the entries that were read ahead, which are not charged. Call it before waiting for the client.
    pub(super) fn pause(&mut self) {
        (self.scanned, self.metas) = Default::default();
    }
}

/// The next 1 to `wanted` entries of an inclusive range and their metadata, in reverse reading order.
async fn scan(
    node: &mut Node,
    (shard, lsn): (&ShardName, Lsn),
    (first, last): (i64, i64),
    wanted: u64,
    room: usize,
    Reading { seqnos_descend: descends, with_data, with_meta, .. }: Reading,
    pin: Option<&Pin>,
) -> Result<(Vec<Entry>, Vec<PackedMeta>), SqlError> {
    let mut count = (last.abs_diff(first) + 1).min(wanted).min(SCAN_ROWS);
    // Evicted entries take the session's memory, and those that the caller leaves must be read from disk again.
    let bytes_max = read_ahead_bytes(&node.account).min(if with_data { room } else { usize::MAX });
    loop {
        let from = if descends { last - (count as i64 - 1) } else { first };
        // The node already had these entries when their bounds were read.
        let (mut entries, mut metas, _) =
            node.scan(shard, from, count, bytes_max, with_meta, Consistency::Eventual).await?;
        if entries.first().is_none_or(|entry| number_of(entry.seqno) != from)
            || node.may_be_reused(shard, lsn).await
        {
            return node.pinned_head(pin, shard, from).await.map(|(head, meta)| (vec![head], vec![meta]));
        }
        if !descends {
            entries.reverse();
            metas.reverse();
        } else if (entries.len() as u64) < count {
            // The scan's size limit cut off the rows that come first.
            count = (entries.len() as u64).min(count / 2).max(1);
            continue;
        }
        return Ok((entries, metas));
    }
}
