//! A statement's result, read a batch at a time.
//!
//! Invariant: whatever a result holds while the connection waits for its client is charged to its account.

mod cursor;
mod held;
mod sort;
mod totals;

pub(crate) use cursor::{Cursor, Reading, Span};
pub(crate) use held::Held;
pub(crate) use sort::Sorter;
pub(crate) use totals::{HiddenTotals, Totals};

use std::sync::Arc;

use headwater_node::memory::Account;
use headwater_node::pace;
use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use headwater_shard_log::Pin;

use crate::error::SqlError;
use crate::node::{LogInstance, Node};
use crate::scalar::{Arguments, Scalar};
use crate::value::Value;
use held::{Item, Queue};

/// The limit on the rows of a session's suspended portals, and on a first batch.
pub(crate) const RESULT_BYTES: usize = 32 << 20;
/// The most entries in one scan.
pub(crate) const SCAN_ROWS: u64 = 1_000;
/// The memory of a batch, while the node has enough.
const BATCH_BYTES: usize = 128 << 10;
/// A portal starts with this many rows if they fit in a batch, so that a concurrent `DELETE` cannot fail a small result.
const OPENING_ROWS: u64 = 256;

/// A row's values; `None` is NULL.
pub(crate) type Row = Vec<Option<Value>>;

/// What is left of a result.
pub(crate) struct Rows {
    ready: Queue<Ready>,
    rest: Option<Box<Stream>>,
    is_streamed: bool,
}

/// Rows that are not read yet.
pub(crate) struct Stream {
    pub(crate) cursor: Cursor,
    /// The log that the cursor's bounds are from.
    pub(crate) instance: LogInstance,
    pub(crate) outputs: Arc<[Scalar]>,
    pub(crate) arguments: Row,
    /// What is left of the `LIMIT`.
    pub(crate) limit: u64,
}

/// A computed row.
struct Ready {
    row: Row,
    /// The size of the text and data that it may keep in memory.
    payload: usize,
}

impl Ready {
    /// Literals and arguments are shared by all rows, so only the input counts as payload.
    fn projected(
        outputs: &[Scalar],
        arguments: Arguments,
        input: &[Option<Value>],
    ) -> Result<Ready, SqlError> {
        let mut row = Vec::with_capacity(outputs.len());
        for output in outputs {
            row.push(output.evaluate(arguments, input)?);
        }
        Ok(Ready { row, payload: payload(input) })
    }
}

impl Item for Ready {
    fn bytes(&self) -> usize {
        // A key has two allocations: its text, and the count of its references.
        let key = allocation(0) + allocation(24);
        size_of::<Ready>() + allocation(self.row.capacity() * size_of::<Option<Value>>()) + key + self.payload
    }
}

impl Default for Rows {
    /// An empty result, to which no row may be added.
    fn default() -> Rows {
        Rows { ready: Queue::new(Held::default()), rest: None, is_streamed: false }
    }
}

impl Rows {
    pub(crate) fn new(account: &Account) -> Rows {
        Rows { ready: Queue::new(Held::new(account)), rest: None, is_streamed: false }
    }

    pub(crate) async fn listed(
        rows: impl IntoIterator<Item = Row>,
        account: &Account,
    ) -> Result<Rows, SqlError> {
        let mut listed = Rows::new(account);
        for row in rows {
            listed.ready.push(Ready { payload: payload(&row), row })?;
            pace().await;
        }
        Ok(listed)
    }

    /// Adds the row that `outputs` compute from `input`.
    pub(crate) fn push(
        &mut self,
        outputs: &[Scalar],
        arguments: Arguments,
        input: &[Option<Value>],
    ) -> Result<(), SqlError> {
        self.ready.push(Ready::projected(outputs, arguments, input)?)
    }

    /// Streams from a cursor. The first batch is read now, while the statement can still be retried.
    ///
    /// If the client takes no more than a native scan returns, and memory allows, that batch has all those rows. A
    /// later truncation then cannot make the statement fail.
    pub(crate) async fn streamed(
        stream: Stream,
        node: &mut Node,
        rows_max: u64,
        pin: Option<&Pin>,
    ) -> Result<Rows, SqlError> {
        let taken = stream.cursor.rows().min(stream.limit).min(rows_max);
        let is_complete = stream.cursor.reading.scans() && taken <= u64::from(SCAN_ENTRIES_MAX);
        let mut rows = Rows::new(&node.account);
        (rows.rest, rows.is_streamed) = (Some(Box::new(stream)), true);
        rows.fill(node, rows_max, is_complete, pin).await?;
        if rows_max < OPENING_ROWS {
            rows.fill(node, OPENING_ROWS - rows_max, false, pin).await?;
        }
        Ok(rows)
    }

    /// The memory that it holds, without a stream's batch. All of it is already charged.
    pub(crate) fn bytes(&self) -> usize {
        let ready = if self.is_streamed { 0 } else { self.ready.bytes() };
        ready + self.rest.as_ref().map_or(0, |rest| rest.cursor.bytes())
    }

    /// The next row. `wanted` is how many the caller will take, this one included.
    pub(crate) async fn next(&mut self, node: &mut Node, wanted: u64) -> Result<Option<Row>, SqlError> {
        if self.ready.front().is_none() && self.rest.is_some() {
            Box::pin(self.fill(node, wanted, false, None)).await?;
        }
        Ok(self.ready.pop_front().map(|ready| ready.row))
    }

    /// Reads at least one row, unless there is none, and at most `wanted`. With `is_complete` it reads all of
    /// those, within half of the available memory.
    async fn fill(
        &mut self,
        node: &mut Node,
        wanted: u64,
        is_complete: bool,
        pin: Option<&Pin>,
    ) -> Result<(), SqlError> {
        let Some(Stream { cursor, instance, outputs, arguments, limit }) = self.rest.as_deref_mut() else {
            return Ok(());
        };
        let (mut wanted, mut payload) = (wanted.min(*limit).min(cursor.rows()), 0);
        while wanted > 0 && payload < SCAN_BYTES_MAX as usize {
            let bytes_max = match node.account.room() {
                // It falls as the batch grows. The last MiB is left to small requests.
                room if is_complete && room > 1 << 20 => room.min(RESULT_BYTES as u64) as usize,
                _ => read_ahead_bytes(&node.account).min(BATCH_BYTES),
            };
            let room = bytes_max.saturating_sub(self.ready.bytes());
            if room == 0 {
                break;
            }
            let ready = if cursor.reading.is_grouped {
                cursor.next_totals().map(|totals| Ready::projected(outputs, arguments, &totals.row()))
            } else {
                // Few rows are smaller than this.
                let fitting = room.div_ceil(256) as u64;
                let record = cursor.next(node, wanted.min(fitting), room, pin).await?;
                record.map(|record| Ready::projected(outputs, arguments, &record))
            };
            let ready = ready.expect("the cursor counts its rows")?;
            (wanted, *limit, payload) = (wanted - 1, *limit - 1, payload + ready.payload);
            self.ready.push(ready)?;
            pace().await;
        }
        cursor.pause();
        if cursor.reading.scans() {
            instance.check(node)?;
        }
        if *limit == 0 || cursor.rows() == 0 {
            self.rest = None;
        }
        Ok(())
    }
}

/// How much a result may read ahead of its client. It shrinks as memory runs short, so more readers fit.
pub(crate) fn read_ahead_bytes(account: &Account) -> usize {
    usize::try_from(account.room() / 8).unwrap_or(usize::MAX).max(4 << 10)
}

/// The size of a row's text and data.
pub(crate) fn payload(row: &[Option<Value>]) -> usize {
    let size =
        |value: &Value| if let Value::Text(bytes) | Value::Data(bytes) = value { bytes.len() } else { 0 };
    row.iter().flatten().map(size).sum()
}

/// The memory of an allocation, with the allocator's overhead.
fn allocation(bytes: usize) -> usize {
    bytes + 16
}
