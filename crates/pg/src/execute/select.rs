//! Executes `SELECT` on a table, one group at a time.
//!
//! | Statement | Holds |
//! | --- | --- |
//! | Aggregates of all rows | One row |
//! | In key order | The bounds of each shard within the `LIMIT` |
//! | In another order | The rows within the `LIMIT` |

use std::num::NonZeroU64;

use headwater_node::pace;
use headwater_security::Role;

use super::{Executor, Groups, Outcome};
use crate::cost::offload_if;
use crate::error::{SqlError, sqlstate};
use crate::node::History;
use crate::rows::{Cursor, Reading, Rows, SCAN_ROWS, Sorter, Span, Stream, Totals};
use crate::scalar::Arguments;
use crate::statement::{Grouping, Order, Select, SortKey};
use crate::table::{DATA, Table};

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
        let history = History::of(self.node);
        let mut groups = self.groups(table, selection, Role::Reader).await?;
        let with_data =
            (select.outputs.scalars.iter().chain(sort_keys(select).iter().map(|key| &key.scalar)))
                .any(|scalar| scalar.uses(|column| column == DATA));
        let reading =
            Reading { with_data, is_grouped: select.grouping == Grouping::ByKey, ..Reading::default() };
        let rows = match select.order {
            Order::Key { keys_descend, seqnos_descend } if select.grouping != Grouping::All => {
                let reading =
                    Reading { keys_descend, seqnos_descend, limit: NonZeroU64::new(limit), ..reading };
                let cursor = self.bounds(table, &mut groups, reading, limit).await?;
                let (outputs, arguments) = (select.outputs.scalars.clone(), self.arguments.to_vec());
                let stream = Stream { cursor, history, outputs, arguments, limit };
                Rows::streamed(stream, self.node, rows_max, groups.pin()).await?
            }
            _ => {
                let rows = self.sorted(table, select, &mut groups, reading, limit).await?;
                history.check(self.node)?;
                rows
            }
        };
        Ok(Outcome::Rows(rows, "SELECT"))
    }

    /// A cursor over at least the first `limit` rows in key order.
    async fn bounds(
        &mut self,
        table: &Table,
        groups: &mut Groups,
        reading: Reading,
        limit: u64,
    ) -> Result<Cursor, SqlError> {
        let mut cursor = Cursor::new(table, reading, &self.node.account);
        // The node lists in ascending order only.
        while (reading.keys_descend || cursor.rows() < limit)
            && let Some(group) = self.next(groups).await?
        {
            cursor.push(&group, groups.range, self.transaction)?;
            while reading.keys_descend && cursor.trim_front(limit) {
                pace().await;
            }
        }
        self.finish(groups).await?;
        Ok(cursor)
    }

    /// Reads all groups, and computes the whole result.
    async fn sorted(
        &mut self,
        table: &Table,
        select: &Select,
        groups: &mut Groups,
        reading: Reading,
        limit: u64,
    ) -> Result<Rows, SqlError> {
        let account = self.node.account.clone();
        let mut sorter =
            Sorter::new(sort_keys(select), &select.outputs.scalars, self.arguments, limit, &account);
        let (mut cursor, mut totals) = (Cursor::new(table, reading, &account), Totals::default());
        while let Some(group) = self.next(groups).await? {
            if select.grouping == Grouping::None {
                cursor.push(&group, groups.range, self.transaction)?;
                while let Some(record) = cursor.next(self.node, u64::MAX, groups.pin()).await? {
                    offload_if(sorter.is_costly(&record), || sorter.push(&record)).await?;
                    if cursor.rows() % SCAN_ROWS == 1 {
                        self.node.check_interrupts()?;
                    }
                    pace().await;
                }
            } else if let Some(span) = Span::of(&group, table.shape, groups.range) {
                totals.add(&span, group.key);
                if select.grouping == Grouping::ByKey {
                    sorter.push(&std::mem::take(&mut totals).row())?;
                }
            }
        }
        self.finish(groups).await?;
        if select.grouping == Grouping::All {
            sorter.push(&totals.row())?;
        }
        sorter.finish(&account).await
    }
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
