//! A statement's result, read a page at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use headwater_protocol::{Consistency, ShardName};

use crate::error::{SqlError, sqlstate};
use crate::node::{Node, number_of};
use crate::scalar::{Scalar, project};
use crate::table::{Record, Shape};
use crate::value::Value;

/// The limit on a result that must be held in memory at once.
pub(crate) const RESULT_BYTES: usize = 32 << 20;

const VALUES_MAX: usize = 2_000_000;

/// A row's values; `None` is NULL.
pub(crate) type Row = Vec<Option<Value>>;

/// What is left of a result.
#[derive(Default)]
pub(crate) struct Rows {
    ready: VecDeque<Row>,
    rest: Option<Box<Stream>>,
}

/// Rows that are not read yet: their source, the output expressions, and the statement's arguments.
type Stream = (Cursor, Arc<[Scalar]>, Row);

/// Consecutive rows with one key.
pub(crate) struct Run {
    pub(crate) key: Bytes,
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) source: Source,
}

pub(crate) enum Source {
    Stored(ShardName),
    /// One value per row.
    Buffered(VecDeque<Bytes>),
    /// The data is empty, or the statement does not use it.
    Blank,
}

/// Reads runs in order. Their bounds are of one snapshot, so the rows are too, or reading fails.
pub(crate) struct Cursor {
    pub(crate) shape: Shape,
    pub(crate) runs: VecDeque<Run>,
    /// Whether each run is read from its last row.
    pub(crate) descends: bool,
    /// What is left of the `LIMIT`.
    pub(crate) left: u64,
}

impl Rows {
    pub(crate) fn listed(rows: Vec<Row>) -> Rows {
        Rows { ready: rows.into(), rest: None }
    }

    pub(crate) fn one(row: Row) -> Rows {
        Rows::listed(vec![row])
    }

    /// Streams from a cursor. The first page is read now, while the statement can still be retried.
    pub(crate) async fn streamed(source: Stream, node: &mut Node, rows_max: u64) -> Result<Rows, SqlError> {
        let mut rows = Rows { ready: VecDeque::new(), rest: Some(Box::new(source)) };
        rows.fill(node, rows_max).await?;
        Ok(rows)
    }

    /// The memory that it holds.
    pub(crate) fn bytes(&self) -> usize {
        let run = |run: &Run| {
            let buffered = if let Source::Buffered(data) = &run.source { data.len() } else { 0 };
            size_of::<Run>() + 2 * run.key.len() + buffered * size_of::<Bytes>()
        };
        let runs = self.rest.iter().flat_map(|rest| &rest.0.runs).map(run).sum::<usize>();
        runs + self.ready.iter().map(|row| row_bytes(row)).sum::<usize>()
    }

    /// The next row. `wanted` is how many the caller will take, this one included.
    pub(crate) async fn next(&mut self, node: &mut Node, wanted: u64) -> Result<Option<Row>, SqlError> {
        if self.ready.is_empty() && self.rest.is_some() {
            Box::pin(self.fill(node, wanted)).await?;
        }
        Ok(self.ready.pop_front())
    }

    async fn fill(&mut self, node: &mut Node, wanted: u64) -> Result<(), SqlError> {
        let Some((cursor, outputs, arguments)) = self.rest.as_deref_mut() else { return Ok(()) };
        for record in cursor.page(node, wanted.min(page_rows(outputs.len()))).await? {
            self.ready.push_back(project(outputs, arguments, &record)?);
        }
        if cursor.is_done() {
            self.rest = None;
        }
        Ok(())
    }
}

/// How many rows with this number of columns a page may have.
pub(crate) fn page_rows(columns: usize) -> u64 {
    u64::from(SCAN_ENTRIES_MAX) / columns.div_ceil(3).max(1) as u64
}

/// Checks the size of a result that is computed at once.
pub(crate) fn check_values(rows: usize, columns: usize) -> Result<(), SqlError> {
    if rows * columns > VALUES_MAX {
        let why = format!("the rows to sort, group or return have more than {VALUES_MAX} values");
        return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why).hint("Select fewer rows or columns."));
    }
    Ok(())
}

fn row_bytes(row: &[Option<Value>]) -> usize {
    let value = |value: &Option<Value>| match value {
        Some(Value::Text(bytes) | Value::Data(bytes)) => size_of::<Option<Value>>() + bytes.len(),
        _ => size_of::<Option<Value>>(),
    };
    size_of::<Row>() + row.iter().map(value).sum::<usize>()
}

impl Cursor {
    fn is_done(&self) -> bool {
        self.left == 0 || self.runs.is_empty()
    }

    /// Reads all rows, within [`RESULT_BYTES`].
    pub(crate) async fn collect(mut self, node: &mut Node) -> Result<Vec<Record>, SqlError> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while !self.is_done() {
            let page = self.page(node, u64::MAX).await?;
            bytes += page.iter().map(|record| row_bytes(record)).sum::<usize>();
            if bytes > RESULT_BYTES {
                let why = format!("the rows to sort or return exceed {RESULT_BYTES} bytes");
                return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why)
                    .hint("Select fewer rows, or order by the primary key."));
            }
            records.extend(page);
        }
        Ok(records)
    }

    /// Reads about one scan's worth of rows, at most `wanted`, and at least one unless it is done.
    async fn page(&mut self, node: &mut Node, wanted: u64) -> Result<Vec<Record>, SqlError> {
        let wanted = wanted.min(self.left).min(SCAN_ENTRIES_MAX.into());
        let (mut records, mut bytes) = (Vec::new(), 0);
        while (records.len() as u64) < wanted
            && bytes < SCAN_BYTES_MAX as usize
            && let Some(run) = self.runs.front_mut()
        {
            let length = run.last.abs_diff(run.first) + 1;
            let data = run.take(node, length.min(wanted - records.len() as u64), self.descends).await?;
            let taken = data.len() as i64;
            for (offset, data) in (0..).zip(data) {
                bytes += data.len();
                let seqno = if self.descends { run.last - offset } else { run.first + offset };
                records.push(self.shape.record(&run.key, seqno, data)?);
            }
            match (taken as u64 == length, self.descends) {
                (true, _) => drop(self.runs.pop_front()),
                (false, true) => run.last -= taken,
                (false, false) => run.first += taken,
            }
        }
        self.left -= records.len() as u64;
        Ok(records)
    }
}

impl Run {
    /// The data of the next 1 to `count` rows, in reading order.
    async fn take(
        &mut self,
        node: &mut Node,
        mut count: u64,
        descends: bool,
    ) -> Result<Vec<Bytes>, SqlError> {
        let shard = match &mut self.source {
            Source::Blank => return Ok(vec![Bytes::new(); count as usize]),
            Source::Buffered(data) if descends => {
                return Ok(data.drain(data.len() - count as usize..).rev().collect());
            }
            Source::Buffered(data) => return Ok(data.drain(..count as usize).collect()),
            Source::Stored(shard) => shard,
        };
        loop {
            let from = if descends { self.last - (count as i64 - 1) } else { self.first };
            // The node already had these entries when their bounds were read.
            let (entries, _) = node.scan(shard, from, count, Consistency::Eventual).await?;
            if entries.first().is_none_or(|entry| number_of(entry.seqno) != from) {
                return Err(SqlError::moved("the shard was truncated while it was read"));
            }
            let data = entries.into_iter().map(|entry| entry.data);
            match descends {
                false => return Ok(data.collect()),
                true if data.len() as u64 == count => return Ok(data.rev().collect()),
                // The scan's size limit cut off the rows that come first.
                true => count = (data.len() as u64).min(count / 2).max(1),
            }
        }
    }
}
