//! The hidden columns, which show an entry's metadata. They follow the table's three columns in a row.
//!
//! Invariant: in one row, either all of them are NULL or none is.

mod filter;

pub(crate) use filter::{HiddenFilter, HiddenSelection, Test};

use std::ops::{Deref, Range};

use headwater_protocol::PackedMeta;

use crate::table::Record;
use crate::time;
use crate::value::{Kind, Value};

/// Their indexes in a row.
pub(crate) const HIDDEN: Range<usize> = LSN..LSN + COLUMNS.len();
pub(crate) const LSN: usize = 3;
pub(crate) const STEP: usize = 4;
pub(crate) const COLUMNS: [(&str, Kind); 3] =
    [("lsn", Kind::Number), ("commit_step", Kind::Integer), ("commit_time", Kind::Time)];

pub(crate) fn is_hidden(column: usize) -> bool {
    HIDDEN.contains(&column)
}

/// A row that was read. It has the hidden columns only if the statement uses them.
pub(crate) enum Input {
    Plain(Record),
    WithHidden(Box<[Option<Value>; HIDDEN.end]>),
}

impl Input {
    #[inline]
    pub(crate) fn new(record: Record, meta: Option<PackedMeta>) -> Input {
        let Some(meta) = meta.map(PackedMeta::get) else { return Input::Plain(record) };
        let [key, second, third] = record;
        let lsn = meta.map(|meta| Value::Number(meta.lsn.get().cast_signed()));
        let step = meta.map(|meta| Value::Integer(meta.step.into()));
        let time = meta.map(|meta| Value::Time(time::of_unix_ms(meta.time_ms)));
        Input::WithHidden(Box::new([key, second, third, lsn, step, time]))
    }
}

impl Deref for Input {
    type Target = [Option<Value>];

    fn deref(&self) -> &[Option<Value>] {
        match self {
            Input::Plain(record) => record,
            Input::WithHidden(row) => &**row,
        }
    }
}
