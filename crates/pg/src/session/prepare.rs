//! Prepares a statement: finds its table and matches its tree.

use std::sync::Arc;

use headwater_protocol::Consistency;
use pgwire::api::Type;
use sqlparser::ast;

use super::Session;
use crate::cost::{ALLOCATION_BYTES, Charged, charge_statement, unblock_if};
use crate::error::SqlError;
use crate::hidden::HIDDEN;
use crate::parse::{Parsed, Tree};
use crate::scalar::Scalar;
use crate::statement::{self, Access, Control, NamedColumns, Statement, Target};
use crate::table::{Table, TableName};
use crate::value::Kind;

/// The memory of any prepared statement: the structure, its table's name and its short lists.
const PREPARED_BYTES: usize = size_of::<Prepared>() + 12 * ALLOCATION_BYTES;
/// The memory of a result column: its expression, and its name and type in the statement and in the description.
const COLUMN_BYTES: usize = size_of::<Scalar>() + 2 * (size_of::<(String, Type)>() + ALLOCATION_BYTES);
/// The memory of a parameter's kind and type.
const PARAMETER_BYTES: usize = size_of::<(Kind, u32)>();

/// A statement that was matched once and can run often.
pub(crate) struct Prepared {
    pub(crate) statement: Statement,
    pub(crate) parameters: Vec<Kind>,
    /// The types by which the client knows its parameters.
    pub(crate) types: Vec<u32>,
    /// Its table's name, and the definition that it was matched with. Each run resolves the name again.
    pub(super) target: Option<(TableName, Arc<Table>)>,
    /// For each column of that table, whether the statement or its result depends on the column's name.
    pub(super) named: [bool; HIDDEN.end],
    /// The columns of its result, if it has one.
    pub(crate) columns: Option<Vec<(String, Type)>>,
}

impl Prepared {
    /// Whether it has the same meaning and result columns for `table` as for the one that it was matched with.
    pub(super) fn fits(&self, table: &Table) -> bool {
        self.target.as_ref().is_some_and(|(_, matched)| {
            let is_kept =
                |index: usize| !self.named[index] || table.column(matched.describe(index).0) == Some(index);
            std::ptr::eq(&**matched, table)
                || matched.shape == table.shape && (0..self.named.len()).all(is_kept)
        })
    }

    /// What it counts toward the session's limit beyond the size of its text.
    pub(crate) fn bytes(&self) -> usize {
        let rows = if let Statement::Table(Access::Insert(insert)) = &self.statement {
            insert.rows.len()
        } else {
            0
        };
        rows * size_of::<[Scalar; 3]>()
    }

    /// For `COPY FROM`, the index and kind of each column in a line.
    pub(crate) fn copied_columns(&self) -> Option<Vec<(usize, Kind)>> {
        let (Statement::Table(Access::CopyIn(columns)), Some((_, table))) = (&self.statement, &self.target)
        else {
            return None;
        };
        Some(columns.iter().map(|column| (*column, table.shape.kinds()[*column])).collect())
    }
}

impl Session {
    /// `declared` has the types that the client gives the parameters.
    pub(crate) async fn prepare(
        &mut self,
        parsed: Parsed<'_>,
        declared: &[u32],
    ) -> Result<Charged<Prepared>, SqlError> {
        let mut charge = self.node.account.charge();
        let prepared = async {
            let prepared = match &parsed {
                Parsed::Tree(tree) => {
                    charge_statement(&mut charge, PREPARED_BYTES + tree.matched_bytes)?;
                    self.prepare_tree(tree, declared).await?
                }
                Parsed::Introspection(query) => {
                    charge_statement(&mut charge, PREPARED_BYTES + query.bytes)?;
                    self.prepare_introspection(query, declared)?
                }
            };
            let bytes = charge.bytes() as usize
                + prepared.types.len() * PARAMETER_BYTES
                + prepared.columns.as_ref().map_or(0, Vec::len) * COLUMN_BYTES;
            charge_statement(&mut charge, bytes)?;
            Ok(prepared)
        };
        let prepared = prepared.await;
        parsed.discard().await;
        prepared.map(|prepared| Charged::new(prepared, charge))
    }

    async fn prepare_tree(&mut self, tree: &Tree<'_>, declared: &[u32]) -> Result<Prepared, SqlError> {
        if !matches!(*tree.statement, ast::Statement::Commit { .. } | ast::Statement::Rollback { .. }) {
            self.check_not_failed()?;
        }
        self.node.start_statement(&self.settings);
        let matched = |target| unblock_if(tree.is_large(), move || matched(tree, target, declared));
        // Finding the table of any other statement copies parts of its tree.
        let is_slow = tree.is_large() && !matches!(*tree.statement, ast::Statement::Insert(_));
        let Some((name, writes)) = unblock_if(is_slow, || statement::target(&tree.statement)).await? else {
            return matched(None).await;
        };
        // Running the statement finds out if the native table was dropped.
        if self.block.transaction.is_blank()
            && let Some(table) = self.cached_table(&name).filter(|table| table.prefix.is_empty())
            && let Ok(prepared) = matched(Some((name.clone(), table))).await
        {
            return Ok(prepared);
        }
        // An RO must be able to reject a write without its RW. The RW's own state is always current.
        if writes
            && !self.node.is_rw
            && !self.node.forwards()
            && let Ok(table) = self.table(&name, Consistency::Eventual).await
            && let Ok(prepared) = matched(Some((name.clone(), table))).await
        {
            return Ok(prepared);
        }
        if self.node.is_rw {
            let table = self.table(&name, Consistency::Eventual).await;
            // That read may have shown that the node has stepped down.
            if self.node.is_rw {
                return matched(Some((name, table?))).await;
            }
        }
        tree.release_permit();
        let level = if writes { Consistency::Strong } else { self.settings.consistency };
        let table = self.table(&name, level).await?;
        matched(Some((name, table))).await
    }

    async fn table(&mut self, name: &TableName, level: Consistency) -> Result<Arc<Table>, SqlError> {
        let catalog = self.block.transaction.catalog(self.node.load_catalog(level).await?).await?;
        Ok(catalog.locate(self.node.catalog.database(), name, &self.settings.search_path)?.table)
    }

    /// The table in the cached catalog, if a name can mean no other for as long as that table exists.
    pub(super) fn cached_table(&self, name: &TableName) -> Option<Arc<Table>> {
        let (cache, path) = (&self.node.catalog, &self.settings.search_path);
        let applied = self.node.applied_catalog()?;
        let (schema, table) = applied.catalog.find(cache.database(), name, path)?;
        (cache.knows_database() && name.schemas(path).first() == Some(schema)).then(|| table.clone())
    }
}

fn matched(
    tree: &Tree,
    target: Option<(TableName, Arc<Table>)>,
    declared: &[u32],
) -> Result<Prepared, SqlError> {
    let named = NamedColumns::default();
    let (mut statement, parameters) = Statement::of(
        &tree.statement,
        &tree.literals,
        target.as_ref().map(|(name, table)| Target { name, table, named: &named }),
        declared,
    )?;
    if let Statement::Control(
        Control::Begin { modes, .. } | Control::SetTransaction(modes) | Control::SetDefaults(modes),
    ) = &mut statement
    {
        modes.is_deferrable = tree.is_deferrable;
    }
    let named = named.map(|is_named| is_named.get());
    let types = parameters.iter().enumerate().map(|(index, kind)| match declared.get(index) {
        Some(&oid) if oid != 0 => oid,
        _ => kind.to_type().oid(),
    });
    Ok(Prepared {
        types: types.collect(),
        columns: statement.columns(),
        statement,
        parameters,
        target,
        named,
    })
}
