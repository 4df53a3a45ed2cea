//! Executes `UPDATE` on an oracle table.

use headwater_security::Role;

use super::delete::ALL;
use super::insert::successor;
use super::{Executor, Outcome, written};
use crate::error::SqlError;
use crate::statement::Update;
use crate::table::Table;
use crate::transaction::Edit;

impl Executor<'_> {
    /// Appends each row's new version and truncates the old one, so that a row never has more than one entry.
    pub(crate) async fn update(&mut self, table: &Table, update: &Update) -> Result<Outcome, SqlError> {
        let mut groups = match update.filter.evaluate(self.arguments)? {
            Some(selection) => self.groups(table, &selection, Role::Writer, false).await?,
            None => Vec::new(),
        };
        groups.retain(|group| group.entries.span.is_some());
        let mut records = self.cursor(table.shape, &groups, ALL, true).collect(self.node).await?;
        for (group, record) in groups.iter_mut().zip(&mut records) {
            let old = record.clone();
            for (column, value) in &update.assignments {
                record[*column] = value.evaluate(self.arguments, &old)?;
            }
            table.check(record)?;
            let seqno = group.head().map_or(Ok(0), successor)?;
            self.edit(&mut group.entries, Edit::Append(seqno, table.shape.data(record)))?;
            self.edit(&mut group.entries, Edit::Cut(seqno))?;
        }
        written("UPDATE", records.iter(), update.returning.as_ref(), self.arguments)
    }
}
