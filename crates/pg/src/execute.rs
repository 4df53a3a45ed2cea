//! Executes statements on tables, within a transaction.
//!
//! What a shard log cannot do is rejected, never emulated: leaving a gap, reusing a seqno, or deleting entries
//! other than the oldest.

mod ddl;
mod delete;
pub(crate) mod direct;
mod groups;
mod insert;
mod select;
mod update;

use std::sync::Arc;

use headwater_node::memory::Account;
use headwater_node::pace;
use headwater_protocol::Consistency;

use crate::catalog::Catalog;
use crate::error::SqlError;
use crate::node::Node;
use crate::rows::Rows;
use crate::scalar::Arguments;
use crate::statement::Outputs;
use crate::table::Record;
use crate::transaction::{Edit, Transaction, VisibleShard};
use groups::Groups;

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
        self.transaction.catalog(self.node.load_catalog(self.consistency).await?).await
    }

    fn edit(&mut self, view: &mut VisibleShard, edit: Edit) -> Result<(), SqlError> {
        self.transaction.edit(view, edit, self.node.shared.entry_bytes_max)
    }

    /// Like [`Executor::edit`], for a statement that cannot reserve its memory because it finds its rows as it runs.
    fn edit_and_charge(&mut self, view: &mut VisibleShard, edit: Edit) -> Result<(), SqlError> {
        self.edit(view, edit)?;
        self.transaction.charge(&self.node.account)
    }
}

/// The result of a write that affected `records`.
async fn written(
    tag: &'static str,
    records: &[Record],
    returning: Option<&Outputs>,
    arguments: Arguments<'_>,
    account: &Account,
) -> Result<Outcome, SqlError> {
    let Some(outputs) = returning else { return Ok(Outcome::Done(format!("{tag} {}", records.len()))) };
    let mut rows = Rows::new(account);
    for record in records {
        rows.push(&outputs.scalars, arguments, record)?;
        pace().await;
    }
    Ok(Outcome::Rows(rows, tag))
}
