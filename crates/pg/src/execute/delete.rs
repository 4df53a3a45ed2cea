//! Executes `DELETE`.

use headwater_protocol::text::Name;
use headwater_security::Role;

use super::{Executor, Outcome, written};
use crate::error::SqlError;
use crate::filter::{Keys, Selection};
use crate::rows::check_values;
use crate::statement::Delete;
use crate::table::{DATA, MARKER, Shape, Table};
use crate::transaction::{Edit, Group};

impl Executor<'_> {
    pub(crate) async fn delete(&mut self, table: &Table, delete: &Delete) -> Result<Outcome, SqlError> {
        let (groups, range) = self.deleted_from(table, delete).await?;
        let mut records = Vec::new();
        if let Some(outputs) = &delete.returning {
            let with_data = outputs.scalars.iter().any(|scalar| scalar.uses(|column| column == DATA));
            records = self.cursor(table.shape, &groups, range, with_data).collect(self.node).await?;
            check_values(records.len(), outputs.scalars.len())?;
        }
        let mut removed = 0;
        for group in groups {
            removed += self.remove(table.shape, group, range)?;
        }
        match &delete.returning {
            None => Ok(Outcome::Done(format!("DELETE {removed}"))),
            returning => written("DELETE", records.iter(), returning.as_ref(), self.arguments),
        }
    }

    /// The groups to delete from, and the range of seqnos.
    async fn deleted_from(
        &mut self,
        table: &Table,
        delete: &Delete,
    ) -> Result<(Vec<Group>, (i64, i64)), SqlError> {
        let nothing = Ok((Vec::new(), (0, 0)));
        let Some(mut selection) = delete.filter.evaluate(self.arguments)? else { return nothing };
        let range = (selection.from, selection.to);
        let Some(exists) = &delete.exists else {
            return Ok((self.groups(table, &selection, Role::Writer, false).await?, range));
        };
        let Some(Selection { keys, from, to }) = exists.evaluate(self.arguments)? else { return nothing };
        if !matches!((&keys, &selection.keys), (Keys::One(a), Keys::One(b)) if a == b) {
            return Err(SqlError::unsupported("a DELETE with EXISTS must refer to only one shard"));
        }
        // One read serves both ranges.
        selection.from = selection.from.min(from);
        let mut groups = self.groups(table, &selection, Role::Writer, false).await?;
        groups.retain(|group| group.within(table.shape, from, to) != (false, None));
        Ok((groups, range))
    }

    /// Removes a group's rows within an inclusive range, and returns their number.
    pub(super) fn remove(
        &mut self,
        shape: Shape,
        mut group: Group,
        (from, to): (i64, i64),
    ) -> Result<i64, SqlError> {
        let (has_marker, span) = group.within(shape, from, to);
        if let Some(marker) = group.marker.as_mut().filter(|_| has_marker) {
            self.edit(marker, Edit::Clear)?;
        }
        let Some(((first, last), (lo, head))) = span.zip(group.entries.span) else {
            return Ok(has_marker.into());
        };
        if shape == Shape::Log && first > lo {
            let shard = String::from_utf8_lossy(&group.key);
            return Err(SqlError::unsupported("a DELETE must remove a shard's oldest entries")
                .detail(format!("It would keep entry {lo} of {} and remove entry {first}.", Name(&shard))));
        }
        self.edit(&mut group.entries, if last == head { Edit::Clear } else { Edit::Cut(last + 1) })?;
        Ok(i64::from(has_marker) + (last - first + 1))
    }
}

/// The range of all rows.
pub(super) const ALL: (i64, i64) = (MARKER, i64::MAX);
