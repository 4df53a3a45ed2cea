//! Executes `DELETE`.

use headwater_node::pace;
use headwater_protocol::text::Name;
use headwater_security::Role;

use super::{Executor, Groups, Outcome};
use crate::error::SqlError;
use crate::filter::{KeyRange, Keys, Selection};
use crate::rows::{Cursor, Reading, Rows};
use crate::statement::Delete;
use crate::table::{DATA, MARKER, Shape, Table};
use crate::transaction::{Edit, Group, Listing};

impl Executor<'_> {
    pub(crate) async fn delete(&mut self, table: &Table, delete: &Delete) -> Result<Outcome, SqlError> {
        let (mut groups, required) = self.deleted_from(table, delete).await?;
        let outputs = delete.returning.as_ref().map(|outputs| &*outputs.scalars);
        let with_data = outputs.unwrap_or_default().iter().any(|scalar| scalar.uses(|column| column == DATA));
        let mut cursor = Cursor::new(table, Reading { with_data, ..Reading::default() }, self.node);
        let (mut rows, mut removed) = (Rows::new(&self.node.account), 0);
        while let Some(group) = self.next(&mut groups).await? {
            if required.is_some_and(|(from, to)| group.within(table.shape, from, to) == (false, None)) {
                continue;
            }
            if let Some(outputs) = outputs {
                cursor.push(&group, groups.range, self.transaction)?;
                while let Some(record) = cursor.next(self.node, u64::MAX, usize::MAX, None).await? {
                    rows.push(outputs, self.arguments, &record)?;
                    pace().await;
                }
            }
            removed += self.remove(table.shape, group, groups.range)?;
        }
        self.finish(&mut groups).await?;
        Ok(match outputs {
            Some(_) => Outcome::Rows(rows, "DELETE"),
            None => Outcome::Done(format!("DELETE {removed}")),
        })
    }

    /// The groups to delete from, and the range of seqnos in which `EXISTS` requires a row.
    async fn deleted_from(
        &mut self,
        table: &Table,
        delete: &Delete,
    ) -> Result<(Groups, Option<(i64, i64)>), SqlError> {
        let (mut selection, exists) = match (delete.filter.evaluate(self.arguments)?, &delete.exists) {
            (Some(selection), Some(exists)) => (selection, exists),
            (selection, _) => return Ok((self.groups(table, selection, Role::Writer).await?, None)),
        };
        let Some(Selection { keys, from, to }) = exists.evaluate(self.arguments)? else {
            return Ok((self.groups(table, None, Role::Writer).await?, None));
        };
        if !matches!((&keys, &selection.keys), (Keys::One(a), Keys::One(b)) if a == b) {
            return Err(SqlError::unsupported("a DELETE with EXISTS must refer to only one shard"));
        }
        // One read serves both ranges.
        let range = (selection.from, selection.to);
        selection.from = selection.from.min(from);
        let mut groups = self.groups(table, Some(selection), Role::Writer).await?;
        groups.range = range;
        Ok((groups, Some((from, to))))
    }

    /// Removes all rows of a table that is dropped. The commit fails if another transaction writes to it.
    pub(super) async fn remove_all(&mut self, table: &Table) -> Result<(), SqlError> {
        let mut listing = Listing::start(
            self.transaction,
            self.node,
            table,
            std::slice::from_ref(&table.prefix),
            &KeyRange::default(),
            self.consistency,
        )
        .await?;
        while let Some(group) = listing.next(self.transaction, self.node).await? {
            self.remove(table.shape, group, ALL)?;
        }
        listing.guard_drop(self.transaction);
        listing.finish(self.transaction, self.node).await
    }

    /// Removes a group's rows within an inclusive range, and returns their number.
    fn remove(&mut self, shape: Shape, mut group: Group, (from, to): (i64, i64)) -> Result<i64, SqlError> {
        let (has_marker, span) = group.within(shape, from, to);
        if let Some(marker) = group.marker.as_mut().filter(|_| has_marker) {
            self.edit_and_charge(marker, Edit::Clear)?;
        }
        let Some(((first, last), (lo, head))) = span.zip(group.entries.span) else {
            return Ok(has_marker.into());
        };
        if shape == Shape::Log && first > lo {
            let shard = String::from_utf8_lossy(&group.key);
            return Err(SqlError::unsupported("a DELETE must remove a shard's oldest entries")
                .detail(format!("It would keep entry {lo} of {} and remove entry {first}.", Name(&shard))));
        }
        self.edit_and_charge(
            &mut group.entries,
            if last == head { Edit::Clear } else { Edit::Cut(last + 1) },
        )?;
        Ok(i64::from(has_marker) + (last - first + 1))
    }
}

/// The range of all rows.
pub(super) const ALL: (i64, i64) = (MARKER, i64::MAX);
