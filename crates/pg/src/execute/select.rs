//! Executes `SELECT` on a table.

use std::cmp::Ordering;
use std::collections::VecDeque;

use headwater_security::Role;

use super::{Executor, Outcome};
use crate::error::{SqlError, sqlstate};
use crate::filter::Selection;
use crate::rows::{Cursor, Row, Rows, Run, Source, check_values};
use crate::scalar::{Arguments, aggregate, project};
use crate::statement::{Grouping, Order, Select, SortKey};
use crate::table::{DATA, KEY, MARKER, Shape, Table};
use crate::transaction::Group;
use crate::value::Value;

/// The aggregates of some rows.
#[derive(Default)]
struct Totals {
    rows: i64,
    keys: i64,
    /// The smallest and the largest.
    key_range: Option<(Value, Value)>,
    seqno_range: Option<(i64, i64)>,
}

impl Executor<'_> {
    /// `rows_max` is how many rows the client takes at first.
    pub(crate) async fn select(
        &mut self,
        table: &Table,
        select: &Select,
        rows_max: u64,
    ) -> Result<Outcome, SqlError> {
        let limit = limit(select, self.arguments)?;
        let uses = |test: fn(usize) -> bool| {
            let keys = if let Order::Sorted(keys) = &select.order { &**keys } else { &[] };
            select
                .outputs
                .scalars
                .iter()
                .chain(keys.iter().map(|key| &key.scalar))
                .any(|scalar| scalar.uses(test))
        };
        let keys_only =
            select.grouping == Grouping::ByKey && !select.filter.has_range() && !uses(|column| column != KEY);
        let selection = select.filter.evaluate(self.arguments)?;
        let mut groups = match &selection {
            Some(selection) => self.groups(table, selection, Role::Reader, keys_only).await?,
            None => Vec::new(),
        };
        let range = selection.map_or((0, 0), |Selection { from, to, .. }| (from, to));
        if matches!(select.order, Order::Key { keys_descend: true, .. }) {
            groups.reverse();
        }
        let rows = if select.grouping == Grouping::None {
            let mut cursor = self.cursor(table.shape, &groups, range, uses(|column| column == DATA));
            if let Order::Key { seqnos_descend, .. } = select.order {
                if seqnos_descend {
                    cursor.descend();
                }
                cursor.left = limit;
                let source = (cursor, select.outputs.scalars.clone(), self.arguments.to_vec());
                return Ok(Outcome::Rows(Rows::streamed(source, self.node, rows_max).await?, "SELECT"));
            }
            finish(cursor.collect(self.node).await?.into_iter(), select, limit, self.arguments)?
        } else {
            let totals = |groups: &[Group]| {
                let mut totals = Totals::default();
                groups.iter().for_each(|group| totals.add(group, table.shape, range));
                totals
            };
            match select.grouping {
                Grouping::ByKey => {
                    let each = groups.chunks(1).map(totals).filter(|totals| totals.rows > 0);
                    finish(each.map(Totals::row), select, limit, self.arguments)?
                }
                _ => finish([totals(&groups).row()].into_iter(), select, limit, self.arguments)?,
            }
        };
        Ok(Outcome::Rows(Rows::listed(rows), "SELECT"))
    }

    /// An ascending cursor over the groups' rows within an inclusive range of seqnos.
    pub(super) fn cursor(
        &self,
        shape: Shape,
        groups: &[Group],
        (from, to): (i64, i64),
        with_data: bool,
    ) -> Cursor {
        let mut runs = VecDeque::new();
        for group in groups {
            let mut run =
                |first, last, source| runs.push_back(Run { key: group.key.clone(), first, last, source });
            let (has_marker, span) = group.within(shape, from, to);
            if has_marker {
                run(MARKER, MARKER, Source::Blank);
            }
            let (Some((first, last)), shard) = (span, &group.entries.shard) else { continue };
            match group.entries.buffered_from.filter(|buffered| *buffered <= last) {
                _ if shape == Shape::Log && !with_data => run(first, last, Source::Blank),
                None => run(first, last, Source::Stored(shard.clone())),
                Some(buffered) => {
                    if first < buffered {
                        run(first, buffered - 1, Source::Stored(shard.clone()));
                    }
                    let first = first.max(buffered);
                    let data = &self.transaction.buffered(shard)
                        [(first - buffered) as usize..=(last - buffered) as usize];
                    run(first, last, Source::Buffered(data.iter().cloned().collect()));
                }
            }
        }
        Cursor { shape, runs, descends: false, left: u64::MAX }
    }
}

impl Cursor {
    /// Reverses the order of the rows within each key.
    fn descend(&mut self) {
        self.descends = true;
        self.runs.make_contiguous().chunk_by_mut(|a, b| a.key == b.key).for_each(<[Run]>::reverse);
    }
}

pub(super) fn limit(select: &Select, arguments: Arguments) -> Result<u64, SqlError> {
    match select.limit.as_ref().map(|limit| limit.number(arguments)).transpose()?.flatten() {
        None => Ok(u64::MAX),
        Some(limit) => u64::try_from(limit)
            .map_err(|_| SqlError::new(sqlstate::NEGATIVE_LIMIT, "LIMIT must not be negative")),
    }
}

/// Sorts, limits and projects rows in memory.
fn finish(
    inputs: impl Iterator<Item = impl AsRef<[Option<Value>]>>,
    select: &Select,
    limit: u64,
    arguments: Arguments,
) -> Result<Vec<Row>, SqlError> {
    let keys = if let Order::Sorted(keys) = &select.order { &**keys } else { &[] };
    let mut rows = Vec::new();
    for input in inputs {
        check_values(rows.len() + 1, keys.len() + select.outputs.scalars.len())?;
        let values = keys.iter().map(|key| key.scalar.evaluate(arguments, input.as_ref()));
        let values = values.collect::<Result<Row, _>>()?;
        rows.push((values, project(&select.outputs.scalars, arguments, input.as_ref())?));
    }
    rows.sort_by(|(a, _), (b, _)| compare(keys, a, b));
    Ok(rows.into_iter().take(usize::try_from(limit).unwrap_or(usize::MAX)).map(|(_, row)| row).collect())
}

/// A sort key is NULL in all rows or in none, so the place of NULLs does not matter.
fn compare(keys: &[SortKey], a: &Row, b: &Row) -> Ordering {
    let orders =
        keys.iter().zip(a.iter().zip(b)).map(|(key, (a, b))| if key.descends { b.cmp(a) } else { a.cmp(b) });
    orders.fold(Ordering::Equal, Ordering::then)
}

impl Totals {
    fn add(&mut self, group: &Group, shape: Shape, (from, to): (i64, i64)) {
        let (has_marker, span) = group.within(shape, from, to);
        let spans = [has_marker.then_some((MARKER, MARKER)), span];
        for (first, last) in spans.into_iter().flatten() {
            self.rows += last - first + 1;
            let (min, max) = self.seqno_range.unwrap_or((first, last));
            self.seqno_range = Some((min.min(first), max.max(last)));
        }
        if has_marker || span.is_some() {
            self.keys += 1;
            let key = Value::Text(group.key.clone());
            let (min, max) = self.key_range.take().unwrap_or((key.clone(), key.clone()));
            self.key_range = Some((min.min(key.clone()), max.max(key)));
        }
    }

    fn row(self) -> [Option<Value>; aggregate::END] {
        let mut row: [Option<Value>; aggregate::END] = Default::default();
        row[aggregate::COUNT] = Some(Value::Number(self.rows));
        row[aggregate::COUNT_KEYS] = Some(Value::Number(self.keys));
        (row[aggregate::MIN_KEY], row[aggregate::MAX_KEY]) = self.key_range.unzip();
        (row[aggregate::MIN_SEQNO], row[aggregate::MAX_SEQNO]) =
            self.seqno_range.map(|(min, max)| (Value::Number(min), Value::Number(max))).unzip();
        row[KEY] = row[aggregate::MIN_KEY].clone();
        row
    }
}
