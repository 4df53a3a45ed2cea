//! Matches a syntax tree to a supported statement. Spacing, letter case and order may vary as in PostgreSQL.
//!
//! A tree with any clause beyond the matched ones is rejected ([`plain`]); nothing is silently ignored.

mod plain;
mod parameters;
mod bind;
mod source;
mod types;
pub(crate) mod view_schema;
mod constants;
mod select;
mod guard;
mod insert;
mod write;
mod ddl;
mod session;

pub(crate) use types::*;

use std::cell::Cell;

use parameters::Parameters;
use sqlparser::ast::{self, CopySource, SetExpr};

use crate::error::SqlError;
use crate::hidden::HIDDEN;
use crate::parse::Literals;
use crate::table::{Table, TableName};
use crate::value::Kind;

/// The table that a statement names, and its definition.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) name: &'a TableName,
    pub(crate) table: &'a Table,
    pub(crate) named: &'a NamedColumns,
}

/// Records, while a statement is matched, the columns whose names it uses or returns.
pub(crate) type NamedColumns = [Cell<bool>; HIDDEN.end];

/// The table whose rows `tree` reads or writes, and whether it writes them.
pub(crate) fn target(tree: &ast::Statement) -> Result<Option<(TableName, bool)>, SqlError> {
    let (name, writes) = match tree {
        ast::Statement::Query(query) | ast::Statement::Copy { source: CopySource::Query(query), .. } => {
            if let SetExpr::Insert(insert) = &*query.body {
                return target(insert);
            }
            let Some(from) = plain::select(&query.body)?.from else { return Ok(None) };
            if query.with.is_some() {
                return Err(plain::unknown(query));
            }
            (plain::table(from)?.0, false)
        }
        ast::Statement::Copy { source: CopySource::Table { table_name, .. }, to, .. } => (table_name, !to),
        ast::Statement::Insert(ast::Insert { table: ast::TableObject::TableName(name), .. }) => (name, true),
        ast::Statement::Delete(delete) => (plain::table(plain::delete(delete)?)?.0, true),
        ast::Statement::Update(update) => (plain::table(plain::update(update)?)?.0, true),
        _ => return Ok(None),
    };
    Ok(Some((source::table_name(name)?, writes)).filter(|(name, _)| !view_schema::exists(name)))
}

impl Statement {
    /// Matches `tree`, given the table that [`target`] names. Also returns the kinds of its parameters.
    /// `declared` has the types that the client gives some of them.
    pub(crate) fn of(
        tree: &ast::Statement,
        literals: &Literals,
        target: Option<Target>,
        declared: &[u32],
    ) -> Result<(Statement, Vec<Kind>), SqlError> {
        let mut parameters = Parameters::new(declared, literals);
        let statement = match (tree, target) {
            (tree, Some(target)) => Statement::Table(on_table(tree, target, &mut parameters)?),
            (ast::Statement::Query(query), None) => constants::query(query, &mut parameters)?,
            (other, None) => match ddl::statement(other)? {
                Some(ddl) => Statement::Ddl(ddl),
                None => session::statement(other)?,
            },
        };
        Ok((statement, parameters.kinds()?))
    }
}

fn on_table(tree: &ast::Statement, target: Target, parameters: &mut Parameters) -> Result<Access, SqlError> {
    Ok(match tree {
        // The parser also represents `WITH ... INSERT` as a query.
        ast::Statement::Query(query) => match &*query.body {
            SetExpr::Insert(ast::Statement::Insert(tree)) => {
                Access::Insert(insert::insert(tree, Some(query), target, parameters)?)
            }
            _ => Access::Select(select::select(query, target, parameters)?),
        },
        ast::Statement::Insert(tree) => Access::Insert(insert::insert(tree, None, target, parameters)?),
        ast::Statement::Delete(tree) => Access::Delete(write::delete(tree, target, parameters)?),
        ast::Statement::Update(tree) => Access::Update(write::update(tree, target, parameters)?),
        other => write::copy(other, target, parameters)?,
    })
}

#[cfg(test)]
mod tests;
