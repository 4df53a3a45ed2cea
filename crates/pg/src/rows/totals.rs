//! Computes aggregates: those of the primary key from the bounds of shards, and those of the hidden columns from rows.

use bytes::Bytes;

use super::{Row, Span};
use crate::hidden::{COLUMNS, LSN};
use crate::scalar::aggregate;
use crate::table::{KEY, MARKER, Shape};
use crate::transaction::Group;
use crate::value::Value;

/// The aggregates of some rows.
#[derive(Default)]
pub(crate) struct Totals {
    rows: i64,
    keys: i64,
    min_key: Option<Bytes>,
    max_key: Option<Bytes>,
    /// The smallest and the largest.
    seqno_range: Option<(i64, i64)>,
}

impl Totals {
    /// Adds the rows of one shard. Shards must be added in key order.
    pub(crate) fn add(&mut self, span: &Span, key: Bytes) {
        let (first, last) =
            (if span.has_marker { MARKER } else { span.first }, span.last().unwrap_or(MARKER));
        self.add_rows(key, (first, last), span.rows());
    }

    /// Like [`Totals::add`], for a group's rows within an inclusive range. Returns whether it has any.
    pub(crate) fn add_group(&mut self, group: Group, shape: Shape, range: (i64, i64)) -> bool {
        Span::of(&group, shape, range).map(|span| self.add(&span, group.key)).is_some()
    }

    /// Like [`Totals::add`], for some of the rows between two seqnos.
    pub(crate) fn add_rows(&mut self, key: Bytes, (first, last): (i64, i64), rows: u64) {
        let (min, max) = self.seqno_range.unwrap_or((first, last));
        self.seqno_range = Some((min.min(first), max.max(last)));
        self.rows += rows as i64;
        self.keys += 1;
        self.min_key.get_or_insert_with(|| key.clone());
        self.max_key = Some(key);
    }

    pub(crate) fn row(self) -> [Option<Value>; aggregate::END] {
        let mut row: [Option<Value>; aggregate::END] = Default::default();
        row[aggregate::COUNT] = Some(Value::Number(self.rows));
        row[aggregate::COUNT_KEYS] = Some(Value::Number(self.keys));
        row[aggregate::MIN_KEY] = self.min_key.map(Value::Text);
        row[aggregate::MAX_KEY] = self.max_key.map(Value::Text);
        (row[aggregate::MIN_SEQNO], row[aggregate::MAX_SEQNO]) =
            self.seqno_range.map(|(min, max)| (Value::Number(min), Value::Number(max))).unzip();
        row[KEY] = row[aggregate::MIN_KEY].clone();
        row
    }
}

/// The aggregates of the hidden columns.
#[derive(Default)]
pub(crate) struct HiddenTotals {
    count: i64,
    min: [Option<Value>; COLUMNS.len()],
    max: [Option<Value>; COLUMNS.len()],
}

impl HiddenTotals {
    pub(crate) fn add(&mut self, row: &[Option<Value>]) {
        self.count += i64::from(row[LSN].is_some());
        for ((value, min), max) in row[LSN..].iter().zip(&mut self.min).zip(&mut self.max) {
            *min = min.take().into_iter().chain(value.clone()).min();
            *max = max.take().max(value.clone());
        }
    }

    /// A group's row with all aggregates.
    pub(crate) fn row(self, totals: Totals) -> Row {
        totals
            .row()
            .into_iter()
            .chain([Some(Value::Number(self.count))])
            .chain(self.min)
            .chain(self.max)
            .collect()
    }
}
