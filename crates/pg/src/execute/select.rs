//! Executes `SELECT` on a table, one group at a time.
//!
//! | Statement | Holds |
//! | --- | --- |
//! | Aggregates of all rows | One row |
//! | In key order | The bounds of each shard within the `LIMIT` |
//! | In another order, or with a test of each row | The rows within the `LIMIT` |

use std::mem::take;
use std::num::NonZeroU64;

use headwater_node::pace;
use headwater_security::Role;

use super::{Executor, Groups, Outcome};
use crate::cost::unblock_if;
use crate::error::{SqlError, sqlstate};
use crate::hidden::{HiddenSelection, Input, LSN, STEP};
use crate::node::LogInstance;
use crate::rows::{Cursor, HiddenTotals, Reading, Rows, SCAN_ROWS, Sorter, Stream, Totals};
use crate::scalar::{Arguments, Scalar, aggregate};
use crate::statement::{Grouping, Order, Select, SortKey};
use crate::table::{DATA, KEY, SEQNO, Shape, Table};
use crate::transaction::Group;

/// A query that is being executed.
struct Query<'a> {
    table: &'a Table,
    select: &'a Select,
    limit: u64,
    groups: Groups,
    hidden: Option<HiddenSelection>,
    instance: LogInstance,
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
        let selection = select.filter.evaluate(self.arguments)?;
        let hidden = select.filter.hidden.evaluate(self.arguments)?;
        let instance = LogInstance::of(self.node);
        let groups = self.groups(table, selection, Role::Reader).await?;
        let mut query = Query { table, select, limit, groups, hidden, instance };
        let with_data = uses(select, |column| column == DATA);
        let reading = Reading { with_data, with_meta: select.with_meta, ..Reading::default() };
        let rows = match select.order {
            Order::Key { keys_descend, seqnos_descend } if select.grouping != Grouping::All => {
                let is_grouped = select.grouping == Grouping::ByKey;
                let reading = Reading {
                    is_grouped,
                    keys_descend,
                    seqnos_descend,
                    limit: NonZeroU64::new(limit),
                    ..reading
                };
                let cursor = self.bounds(&mut query, reading).await?;
                let (outputs, arguments) = (select.outputs.scalars.clone(), self.arguments.to_vec());
                let stream = Stream { cursor, instance: query.instance, outputs, arguments, limit };
                Rows::streamed(stream, self.node, rows_max, query.groups.pin()).await?
            }
            _ => self.sorted(&mut query, reading).await?,
        };
        Ok(Outcome::Rows(rows, "SELECT"))
    }

    /// A cursor over at least the rows within the limit, in key order.
    async fn bounds(&mut self, query: &mut Query<'_>, reading: Reading) -> Result<Cursor, SqlError> {
        let mut cursor = Cursor::new(query.table, reading, self.node);
        // The node lists in ascending order only.
        while (reading.keys_descend || cursor.rows() < query.limit)
            && let Some(group) = self.next(&mut query.groups).await?
        {
            let Some(range) = self.seqnos(query, &group).await? else { continue };
            cursor.push(&group, range, self.transaction)?;
            while reading.keys_descend && cursor.trim_front(query.limit) {
                pace().await;
            }
        }
        self.finish(&mut query.groups).await?;
        Ok(cursor)
    }

    /// Computes the whole result.
    async fn sorted(&mut self, query: &mut Query<'_>, reading: Reading) -> Result<Rows, SqlError> {
        let (&Query { table, select, limit, .. }, account) = (&*query, self.node.account.clone());
        let mut sorter =
            Sorter::new(sort_keys(select), &select.outputs.scalars, self.arguments, limit, &account);
        let descends = descends_in_shard(select).filter(|_| limit < u64::MAX);
        let reading = Reading { seqnos_descend: descends == Some(true), ..reading };
        let (mut cursor, mut totals) = (Cursor::new(table, reading, self.node), Default::default());
        let push_totals = |sorter: &mut Sorter, (totals, hidden): &mut (Totals, HiddenTotals)| {
            if select.with_meta {
                sorter.push(&take(hidden).row(take(totals)))
            } else {
                sorter.push(&take(totals).row())
            }
        };
        let keys_ascend =
            sort_keys(select).first().is_none_or(|key| key.scalar == Scalar::Column(KEY) && !key.descends);
        while !(keys_ascend && sorter.is_full())
            && let Some(group) = self.next(&mut query.groups).await?
        {
            let Some(range) = self.seqnos(query, &group).await? else { continue };
            if select.grouping == Grouping::None {
                cursor.push(&group, range, self.transaction)?;
                let mut wanted = if descends.is_some() { limit } else { u64::MAX };
                while wanted > 0
                    && let Some(row) = self.next_match(query, &mut cursor, wanted).await?
                {
                    wanted -= 1;
                    unblock_if(sorter.is_costly(&row), || sorter.push(&row)).await?;
                }
                if cursor.rows() > 0 {
                    cursor = Cursor::new(table, reading, self.node);
                }
                continue;
            }
            let has_rows = if select.with_meta {
                self.aggregate_rows(query, group, range, &mut cursor, &mut totals).await?
            } else {
                totals.0.add_group(group, table.shape, range)
            };
            if has_rows && select.grouping == Grouping::ByKey {
                push_totals(&mut sorter, &mut totals)?;
            }
        }
        self.finish(&mut query.groups).await?;
        query.instance.check(self.node)?;
        if select.grouping == Grouping::All {
            push_totals(&mut sorter, &mut totals)?;
        }
        sorter.finish(&account).await
    }

    /// Adds a group to aggregates that depend on hidden columns. Returns whether any row matched.
    async fn aggregate_rows(
        &mut self,
        query: &Query<'_>,
        group: Group,
        range: (i64, i64),
        cursor: &mut Cursor,
        (totals, hidden): &mut (Totals, HiddenTotals),
    ) -> Result<bool, SqlError> {
        let shape = query.table.shape;
        let reads_all = query.select.filter.hidden.tests_rows()
            || uses(query.select, |column| column >= aggregate::END && column != aggregate::MAX_LSN);
        // The last committed entry has the largest LSN.
        let read =
            if reads_all { Some(range) } else { group.committed(shape, range).map(|(_, last)| (last, last)) };
        if let Some(read) = read {
            cursor.push(&group, read, self.transaction)?;
        }
        let (mut first, mut last, mut rows) = (i64::MAX, 0, 0);
        while let Some(row) = self.next_match(query, cursor, u64::MAX).await? {
            hidden.add(&row);
            last =
                row[SEQNO].as_ref().filter(|_| shape == Shape::Log).map_or(0, |seqno| seqno.number() as i64);
            (first, rows) = (first.min(last), rows + 1);
        }
        if !reads_all {
            return Ok(totals.add_group(group, shape, range));
        } else if rows > 0 {
            totals.add_rows(group.key, (first, last), rows);
        }
        Ok(rows > 0)
    }

    /// The inclusive range of a group's seqnos that can match.
    async fn seqnos(&mut self, query: &Query<'_>, group: &Group) -> Result<Option<(i64, i64)>, SqlError> {
        let Query { table, groups, instance, .. } = query;
        let Some(hidden) = &query.hidden else { return Ok(Some(groups.range)) };
        // The search relies on bounds from the same log.
        instance.check(self.node)?;
        hidden.seqnos(self.node, group, table.shape, groups.range, instance, groups.pin()).await
    }

    /// The cursor's next row that meets the conditions on hidden columns.
    async fn next_match(
        &mut self,
        query: &Query<'_>,
        cursor: &mut Cursor,
        wanted: u64,
    ) -> Result<Option<Input>, SqlError> {
        let wanted = if query.select.filter.hidden.tests_rows() { u64::MAX } else { wanted };
        while let Some(row) = cursor.next(self.node, wanted, usize::MAX, query.groups.pin()).await? {
            if cursor.rows() % SCAN_ROWS == 1 {
                self.node.check_interrupts()?;
            }
            pace().await;
            if !query.select.with_meta || query.hidden.as_ref().is_none_or(|hidden| hidden.matches(&row)) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }
}

/// Whether an output or a sort key uses a column or aggregate that satisfies `test`.
fn uses(select: &Select, test: impl Fn(usize) -> bool) -> bool {
    let keys = sort_keys(select).iter().map(|key| &key.scalar);
    select.outputs.scalars.iter().chain(keys).any(|scalar| scalar.uses(&test))
}

/// If the query sorts each shard's rows in the order of their seqnos, whether that order descends.
fn descends_in_shard(select: &Select) -> Option<bool> {
    let keys = Vec::from_iter(sort_keys(select).iter().filter(|key| key.scalar.uses(|column| column != KEY)));
    let descends = keys.first().is_some_and(|key| key.descends);
    let follows = |columns: &[usize]| {
        keys.iter()
            .zip(columns)
            .all(|(key, column)| key.scalar == Scalar::Column(*column) && key.descends == descends)
    };
    // A condition on a hidden column selects either only NULLs or none.
    let by_lsn = !select.filter.hidden.is_empty() && (follows(&[LSN, STEP, SEQNO]) || follows(&[LSN, SEQNO]));
    (follows(&[SEQNO]) || by_lsn).then_some(descends)
}

fn sort_keys(select: &Select) -> &[SortKey] {
    if let Order::Sorted(keys) = &select.order { keys } else { &[] }
}

pub(super) fn limit(select: &Select, arguments: Arguments) -> Result<u64, SqlError> {
    match select.limit.as_ref().map(|limit| limit.number(arguments)).transpose()?.flatten() {
        None => Ok(u64::MAX),
        Some(limit) => u64::try_from(limit)
            .map_err(|_| SqlError::new(sqlstate::NEGATIVE_LIMIT, "LIMIT must not be negative")),
    }
}
