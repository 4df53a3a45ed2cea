//! Executes `UPDATE` on an oracle table.

use headwater_security::Role;

use super::delete::ALL;
use super::insert::successor;
use super::{Executor, Outcome};
use crate::error::SqlError;
use crate::rows::{Cursor, Reading, Rows};
use crate::statement::Update;
use crate::table::Table;
use crate::transaction::Edit;

impl Executor<'_> {
    /// Appends each row's new version and truncates the old one, so that a row never has more than one entry.
    pub(crate) async fn update(&mut self, table: &Table, update: &Update) -> Result<Outcome, SqlError> {
        let selection = update.filter.evaluate(self.arguments)?;
        let mut groups = self.groups(table, selection, Role::Writer).await?;
        let mut cursor = Cursor::new(table, Reading::default(), self.node);
        let (mut rows, mut updated) = (Rows::new(&self.node.account), 0);
        while let Some(mut group) = self.next(&mut groups).await? {
            cursor.push(&group, ALL, self.transaction)?;
            let Some(old) = cursor.next(self.node, 1, usize::MAX, None).await? else { continue };
            let mut record = std::array::from_fn(|column| old[column].clone());
            for (column, value) in &update.assignments {
                record[*column] = value.evaluate(self.arguments, &old)?;
            }
            table.check(&record)?;
            let seqno = group.head().map_or(Ok(0), successor)?;
            self.edit_and_charge(&mut group.entries, Edit::Append(seqno, table.shape.data(&record)))?;
            self.edit_and_charge(&mut group.entries, Edit::Cut(seqno))?;
            updated += 1;
            if let Some(outputs) = &update.returning {
                rows.push(&outputs.scalars, self.arguments, &record)?;
            }
        }
        self.finish(&mut groups).await?;
        Ok(match update.returning {
            Some(_) => Outcome::Rows(rows, "UPDATE"),
            None => Outcome::Done(format!("UPDATE {updated}")),
        })
    }
}
