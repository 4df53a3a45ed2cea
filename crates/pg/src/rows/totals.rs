//! Computes aggregates from the bounds of shards, without reading entries.

use bytes::Bytes;

use super::Span;
use crate::scalar::aggregate;
use crate::table::{KEY, MARKER};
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
        let (min, max) = self.seqno_range.unwrap_or((first, last));
        self.seqno_range = Some((min.min(first), max.max(last)));
        self.rows += span.rows() as i64;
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
