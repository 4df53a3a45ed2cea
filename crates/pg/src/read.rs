//! Executes reads, and returns their rows a page at a time.

use std::sync::Arc;
use std::vec;

use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, SHARDS_NAMES_MAX};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Entry, Seqno, ShardName};

use crate::error::{SqlError, sqlstate};
use crate::node::Node;
use crate::statement::{Column, Order, Output, Range, Read};
use crate::tables::Namespace;
use crate::value::Value;

/// How often the newest entries are looked for while others are written; each time takes a moment, so that it is rarely more than once.
const LOOKS_MAX: usize = 20;

/// A row's values; none is NULL.
pub(crate) type Row = Vec<Option<Value>>;

/// What is left of a result.
pub(crate) enum Rows {
    Listed(vec::IntoIter<Row>),
    Entries(Box<Entries>),
    Names(Names),
}

/// Entries with ascending seqnos.
///
/// They come from one state, though not all at once: entries never change, so those from the first to the last were all there when the last page
/// was read if the first still is after that, and none is missing in between.
pub(crate) struct Entries {
    shard: ShardName,
    /// As the table calls the shard.
    called: Value,
    outputs: Arc<[Output]>,
    consistency: Consistency,
    /// The next seqno, and the last one wanted.
    next: Seqno,
    to: Seqno,
    left: u64,
    first: Option<Seqno>,
    pages: u64,
    has_ended: bool,
}

/// Names of shards, in order.
pub(crate) struct Names {
    pub(crate) namespace: Namespace,
    pub(crate) consistency: Consistency,
    /// The last one given, or nothing.
    pub(crate) after: String,
    pub(crate) has_ended: bool,
}

impl Rows {
    pub(crate) fn listed(rows: Vec<Row>) -> Rows {
        Rows::Listed(rows.into_iter())
    }

    pub(crate) fn none() -> Rows {
        Rows::listed(Vec::new())
    }

    pub(crate) fn one(row: Row) -> Rows {
        Rows::listed(vec![row])
    }

    /// Bytes that it takes to keep what is left. Rows that are read as they are wanted take none.
    pub(crate) fn bytes(&self) -> usize {
        let Rows::Listed(rows) = self else { return 0 };
        let value = |value: &Option<Value>| match value {
            Some(Value::Text(bytes) | Value::Data(bytes)) => size_of::<Option<Value>>() + bytes.len(),
            _ => size_of::<Option<Value>>(),
        };
        rows.as_slice().iter().map(|row| size_of::<Row>() + row.iter().map(value).sum::<usize>()).sum()
    }

    /// Some more rows, `most` at most and at least one; none after the last.
    pub(crate) async fn page(&mut self, node: &mut Node, most: u64) -> Result<Vec<Row>, SqlError> {
        match self {
            Rows::Listed(rows) => Ok(rows.take(usize::try_from(most).unwrap_or(usize::MAX)).collect()),
            Rows::Entries(entries) => entries.page(node, most).await,
            Rows::Names(names) => names.page(node, most).await,
        }
    }
}

/// What a read of a shard gives.
pub(crate) async fn read(
    read: &Read,
    outputs: &Arc<[Output]>,
    namespace: &Namespace,
    consistency: Consistency,
    parameters: &[Option<Value>],
    node: &mut Node,
) -> Result<Rows, SqlError> {
    let limit = match read.limit.as_ref().and_then(|limit| limit.get(parameters)) {
        None => u64::MAX,
        Some(limit) => u64::try_from(limit)
            .map_err(|_| SqlError::new(sqlstate::NEGATIVE_LIMIT, "LIMIT must not be negative"))?,
    };
    let Some(called) = read.shard.get(parameters) else { return Ok(Rows::none()) };
    let Some((from, to)) = bounds(&read.range, parameters) else { return Ok(Rows::none()) };
    let Some(shard) = namespace.shard(called) else { return Ok(Rows::none()) };
    let called = Value::Text(called.clone());
    if limit == 0 {
        return Ok(Rows::none());
    }
    if read.order == Order::Descending {
        let newest = newest(&shard, from, to, limit, consistency, node).await?;
        let rows = newest.into_iter().rev().map(|entry| row(outputs, &called, entry));
        return Ok(Rows::listed(rows.collect()));
    }
    let (outputs, next) = (outputs.clone(), from);
    let entries = Entries {
        shard,
        called,
        outputs,
        consistency,
        next,
        to,
        left: limit,
        first: None,
        pages: 0,
        has_ended: false,
    };
    Ok(Rows::Entries(Box::new(entries)))
}

/// The first and the last seqno that a range has; none if it has none.
fn bounds(range: &Range, parameters: &[Option<Value>]) -> Option<(Seqno, Seqno)> {
    let (mut from, mut to) = (0, i64::MAX);
    for bound in &range.from {
        from = from.max(bound.get(parameters)?);
    }
    for bound in &range.to {
        to = to.min(bound.get(parameters)?);
    }
    (from <= to).then_some((seqno_of(from)?, seqno_of(to)?))
}

/// The entry with that number; none below 0.
pub(crate) fn seqno_of(number: i64) -> Option<Seqno> {
    Seqno::new(u64::try_from(number).ok()?).ok()
}

fn row(outputs: &[Output], called: &Value, entry: Entry) -> Row {
    let value = |output: &Output| match output.column {
        Column::Shard => called.clone(),
        Column::Seqno => seqno_value(entry.seqno),
        Column::Data => Value::Data(entry.data.clone()),
    };
    outputs.iter().map(|output| Some(value(output))).collect()
}

pub(crate) fn seqno_value(seqno: Seqno) -> Value {
    Value::Number(i64::try_from(seqno.get()).expect("a seqno is at most i64::MAX"))
}

impl Entries {
    async fn page(&mut self, node: &mut Node, most: u64) -> Result<Vec<Row>, SqlError> {
        if self.has_ended {
            return Ok(Vec::new());
        }
        let span = self.to.get() - self.next.get() + 1;
        let limit = u32::try_from(most.min(self.left).min(span)).unwrap_or(u32::MAX).min(SCAN_ENTRIES_MAX);
        let (mut entries, more) = scan(&self.shard, self.next, limit, self.consistency, node).await?;
        // What was asked for may be truncated: then the scan begins, and ends, further on.
        entries.retain(|entry| entry.seqno <= self.to);
        self.pages += 1;
        if let (Some(first), Some(_)) = (entries.first(), self.first)
            && first.seqno != self.next
        {
            return Err(truncated());
        }
        self.first = self.first.or(entries.first().map(|entry| entry.seqno));
        self.left -= entries.len() as u64;
        let next = entries.last().and_then(|entry| entry.seqno.next()).filter(|next| *next <= self.to);
        self.has_ended = !more || self.left == 0 || next.is_none();
        self.next = next.unwrap_or(self.next);
        if let Some(first) = self.first.filter(|_| self.has_ended && self.pages > 1) {
            let (still, _) = scan(&self.shard, first, 1, self.consistency, node).await?;
            if still.first().is_none_or(|entry| entry.seqno != first) {
                return Err(truncated());
            }
        }
        Ok(entries.into_iter().map(|entry| row(&self.outputs, &self.called, entry)).collect())
    }
}

/// Entries were removed while a result of several pages was read: what was given of it never was all of the shard.
fn truncated() -> SqlError {
    SqlError::new(sqlstate::RETRY, "the shard was truncated while it was read")
}

impl Names {
    async fn page(&mut self, node: &mut Node, most: u64) -> Result<Vec<Row>, SqlError> {
        let mut rows = Vec::new();
        while rows.is_empty() && !self.has_ended {
            let request = Request::Shards {
                prefix: self.namespace.prefix().into(),
                after: self.after.clone(),
                limit: u32::try_from(most).unwrap_or(u32::MAX).min(SHARDS_NAMES_MAX),
                consistency: self.consistency,
            };
            let (names, more) = match node.ask(request).await? {
                Response::Shards { names, more, .. } => (names, more),
                other => unreachable!("unexpected response to a listing: {other:?}"),
            };
            self.has_ended = !more;
            if let Some(last) = names.last() {
                self.after = last.as_str().into();
            }
            let called = names.iter().filter_map(|name| self.namespace.called(name));
            rows = called.map(|name| vec![Some(Value::Text(name.to_owned().into()))]).collect();
        }
        Ok(rows)
    }
}

/// The `count` newest entries of a range, ascending, as of one moment.
async fn newest(
    shard: &ShardName,
    from: Seqno,
    to: Seqno,
    count: u64,
    consistency: Consistency,
    node: &mut Node,
) -> Result<Vec<Entry>, SqlError> {
    for _ in 0..LOOKS_MAX {
        let Some(head) = head(shard, consistency, node).await? else { return Ok(Vec::new()) };
        if head.seqno < from {
            return Ok(Vec::new());
        }
        let last = head.seqno.min(to);
        if last == head.seqno && count == 1 {
            return Ok(vec![head]);
        }
        let first = from.max(Seqno::new((last.get() + 1).saturating_sub(count)).unwrap_or(Seqno::MAX));
        // One more than wanted: it shows whether the head is another by now.
        let wanted = last.get() - first.get() + 1;
        let limit = u32::try_from(wanted + 1).unwrap_or(u32::MAX).min(SCAN_ENTRIES_MAX);
        let (mut entries, _) = scan(shard, first, limit, consistency, node).await?;
        let has_moved = last == head.seqno && entries.last().is_some_and(|entry| entry.seqno > last);
        entries.retain(|entry| entry.seqno <= last);
        if entries.last().is_some_and(|entry| entry.seqno < last) {
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, "result is too large for descending order")
                .hint(format!("The limit is {SCAN_ENTRIES_MAX} entries and {SCAN_BYTES_MAX} bytes. Add a LIMIT, or use ascending order.")));
        }
        if !has_moved {
            return Ok(entries);
        }
    }
    Err(SqlError::new(sqlstate::RETRY, "could not read the newest entries due to concurrent writes"))
}

/// The newest entry; none if the shard was never written.
pub(crate) async fn head(
    shard: &ShardName,
    consistency: Consistency,
    node: &mut Node,
) -> Result<Option<Entry>, SqlError> {
    match node.ask(Request::Head { shard: shard.clone(), consistency }).await? {
        Response::Head { entry, .. } => Ok(entry),
        other => unreachable!("unexpected response to a head read: {other:?}"),
    }
}

/// Entries from one on, and whether there are more.
pub(crate) async fn scan(
    shard: &ShardName,
    from: Seqno,
    limit: u32,
    consistency: Consistency,
    node: &mut Node,
) -> Result<(Vec<Entry>, bool), SqlError> {
    let request = Request::Scan { shard: shard.clone(), from, limit, bytes_max: SCAN_BYTES_MAX, consistency };
    match node.ask(request).await? {
        Response::Scan { entries, more, .. } => Ok((entries, more)),
        other => unreachable!("unexpected response to a scan: {other:?}"),
    }
}
