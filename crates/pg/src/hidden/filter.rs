//! A query's conditions on the hidden columns.
//!
//! LSNs never fall within a shard, so a range of them is a range of seqnos. Any other condition is tested on each row.

use std::ops::RangeInclusive;

use headwater_protocol::Lsn;
use headwater_shard_log::Pin;

use super::{COLUMNS, LSN};
use crate::error::SqlError;
use crate::node::{LogInstance, Node};
use crate::scalar::{Arguments, Scalar};
use crate::table::Shape;
use crate::transaction::Group;
use crate::value::Value;

/// Columns, and tests that they must all pass.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct HiddenFilter(pub(crate) Vec<(usize, Test)>);

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Test {
    /// An inclusive lower bound, with an offset to add.
    From(Scalar, i8),
    To(Scalar, i8),
    Null,
    NotNull,
}

/// A [`HiddenFilter`] with its values.
pub(crate) struct HiddenSelection {
    /// For each hidden column, the selected values other than NULL.
    ranges: [RangeInclusive<i128>; COLUMNS.len()],
    selects_null: bool,
}

impl HiddenFilter {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether [`HiddenSelection::seqnos`] can include rows that do not match.
    pub(crate) fn tests_rows(&self) -> bool {
        self.0.iter().any(|(column, test)| *column != LSN || *test == Test::Null)
    }

    /// Returns `None` if there is no condition.
    pub(crate) fn evaluate(&self, arguments: Arguments) -> Result<Option<HiddenSelection>, SqlError> {
        if self.is_empty() {
            return Ok(None);
        }
        let mut ranges = COLUMNS.map(|_| (i128::MIN, i128::MAX));
        let value = |bound: &Scalar, offset: i8| {
            bound.number(arguments).map(|bound| Some(i128::from(bound?) + i128::from(offset)))
        };
        for (column, test) in &self.0 {
            let (from, to) = &mut ranges[column - LSN];
            match test {
                Test::From(bound, offset) => *from = value(bound, *offset)?.unwrap_or(i128::MAX).max(*from),
                Test::To(bound, offset) => *to = value(bound, *offset)?.unwrap_or(i128::MIN).min(*to),
                Test::Null => *to = i128::MIN,
                Test::NotNull => {}
            }
        }
        let selects_null = self.0.iter().all(|(_, test)| *test == Test::Null);
        Ok(Some(HiddenSelection { ranges: ranges.map(|(from, to)| from..=to), selects_null }))
    }
}

impl HiddenSelection {
    pub(crate) fn matches(&self, row: &[Option<Value>]) -> bool {
        let mut values = row[LSN..].iter().zip(&self.ranges);
        values.all(|(value, range)| {
            value.as_ref().map_or(self.selects_null, |value| range.contains(&value.number()))
        })
    }

    /// Narrows an inclusive range of a group's seqnos to those with a selected LSN; `None` if there are none.
    pub(crate) async fn seqnos(
        &self,
        node: &mut Node,
        group: &Group,
        shape: Shape,
        range: (i64, i64),
        instance: &LogInstance,
        pin: Option<&Pin>,
    ) -> Result<Option<(i64, i64)>, SqlError> {
        if self.selects_null {
            return Ok(Some(range));
        }
        // An entry without metadata has the LSN 0.
        let (from, to) = (*self.ranges[0].start().max(&1), *self.ranges[0].end());
        let newest = i128::from(group.entries.stored.lsn().get());
        let Some((first, last)) = group.committed(shape, range).filter(|_| from <= to.min(newest)) else {
            return Ok(None);
        };
        let shard = &group.entries.shard;
        // Both bounds that are searched for lie between 0 and `newest`.
        let lsn = |bound: i128| Lsn::new(bound as u64);
        let below = instance.last_up_to(node, shard, (first, last), lsn(from - 1)).await?;
        let end = match below {
            Some(below) if below < last && to < newest => {
                instance.last_up_to(node, shard, (below + 1, last), lsn(to)).await?
            }
            _ => Some(last),
        };
        if let Some((below, end)) = below.zip(end)
            && !node.may_be_reused(shard, group.entries.stored.lsn()).await
        {
            return Ok((below < end).then(|| (below + 1, end)));
        }
        let (_, head) = node.pinned_head(pin, shard, first).await?;
        Ok((from..=to).contains(&head.lsn().get().into()).then_some((first, first)))
    }
}
