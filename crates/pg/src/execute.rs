//! Executes statements on tables, within a transaction.
//!
//! What a shard log cannot do is rejected, never emulated: leaving a gap, reusing a seqno, or deleting entries
//! other than the oldest.

mod ddl;
mod delete;
pub(crate) mod direct;
mod insert;
mod select;
mod update;

use std::sync::Arc;

use headwater_protocol::Consistency;
use headwater_security::Role;

use crate::catalog::Catalog;
use crate::error::SqlError;
use crate::filter::{Keys, Selection};
use crate::node::Node;
use crate::rows::Rows;
use crate::scalar::{Arguments, project};
use crate::statement::Outputs;
use crate::table::{MARKER, RESERVED, Record, Shape, Table};
use crate::transaction::{Edit, Group, Transaction, View};

/// A statement's result.
pub(crate) enum Outcome {
    /// The command tag.
    Done(String),
    /// Rows, and the command tag without their count.
    Rows(Rows, &'static str),
}

/// One attempt to execute a statement.
pub(crate) struct Executor<'a> {
    pub(crate) node: &'a mut Node,
    pub(crate) transaction: &'a mut Transaction,
    pub(crate) arguments: Arguments<'a>,
    pub(crate) consistency: Consistency,
    /// Messages for the client, sent only if the attempt succeeds.
    pub(crate) notices: Vec<SqlError>,
}

impl Executor<'_> {
    /// The newest catalog, with the transaction's changes.
    pub(crate) async fn catalog(&mut self) -> Result<Arc<Catalog>, SqlError> {
        self.transaction.catalog(self.node.load_catalog(self.consistency).await?)
    }

    /// Reads the groups that a selection names, in key order. A pattern matches only what the user may access.
    async fn groups(
        &mut self,
        table: &Table,
        selection: &Selection,
        role: Role,
        keys_only: bool,
    ) -> Result<Vec<Group>, SqlError> {
        let pattern = match &selection.keys {
            Keys::Like(pattern) => pattern,
            Keys::One(key) => {
                let Some(shard) = table.shard(key) else { return Ok(Vec::new()) };
                self.node.permit(role, shard.as_str())?;
                let with_markers = table.shape == Shape::Log && selection.from == MARKER;
                let keys = vec![(key.clone(), shard)];
                return self.transaction.groups(self.node, keys, with_markers, self.consistency).await;
            }
        };
        let mut prefix = table.prefix.clone() + &pattern.prefix();
        if self.node.principal.shards.starts_with(&prefix) {
            prefix.clone_from(&self.node.principal.shards);
        }
        self.node.permit(role, &prefix)?;
        if table.prefix.is_empty() && prefix.starts_with(RESERVED) {
            return Ok(Vec::new());
        }
        let mut groups =
            self.transaction.list(self.node, (table, &prefix), keys_only, false, self.consistency).await?;
        groups.retain(|group| pattern.matches(&String::from_utf8_lossy(&group.key)));
        Ok(groups)
    }

    fn edit(&mut self, view: &mut View, edit: Edit) -> Result<(), SqlError> {
        self.transaction.edit(view, edit, self.node.shared.entry_bytes_max)
    }
}

/// The result of a write that affected `records`.
fn written<'a>(
    tag: &'static str,
    records: impl Iterator<Item = &'a Record>,
    returning: Option<&Outputs>,
    arguments: Arguments,
) -> Result<Outcome, SqlError> {
    let Some(outputs) = returning else { return Ok(Outcome::Done(format!("{tag} {}", records.count()))) };
    let rows = records.map(|record| project(&outputs.scalars, arguments, record));
    Ok(Outcome::Rows(Rows::listed(rows.collect::<Result<_, _>>()?), tag))
}
