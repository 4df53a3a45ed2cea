//! Matches a syntax tree to a supported operation. Spacing, letter case and order may vary as in PostgreSQL.
//!
//! A tree with any clause beyond the matched ones is rejected ([`plain`]); nothing is silently ignored.

mod term;
mod plain;
mod column;
mod source;
mod types;
pub(crate) mod view_schema;
mod select;
mod write;
mod session;

pub(crate) use column::Column;
pub(crate) use source::{Range, TableName};
pub(crate) use types::{Append, Constant, Guard, Order, Output, Read, Row, Statement, Truncate};

use sqlparser::ast;
use term::Parameters;

use crate::error::SqlError;
use crate::value::Kind;

impl Statement {
    /// What `tree` asks for, and of which kinds its parameters are. `declared`: types that the client gives some of them.
    pub(crate) fn of(tree: &ast::Statement, declared: &[u32]) -> Result<(Statement, Vec<Kind>), SqlError> {
        let mut parameters = Parameters::default();
        let statement = match tree {
            ast::Statement::Query(query) => select_or_insert(query, &mut parameters)?,
            ast::Statement::Insert(insert) => write::insert(insert, None, &mut parameters)?,
            ast::Statement::Delete(delete) => write::delete(delete, &mut parameters)?,
            other => session::statement(other)?,
        };
        Ok((statement, parameters.kinds(declared)?))
    }
}

/// Dispatches a query node. The parser also represents `WITH ... INSERT` as a query.
fn select_or_insert(query: &ast::Query, parameters: &mut Parameters) -> Result<Statement, SqlError> {
    let outer = plain::query(query)?;
    match outer.body {
        ast::SetExpr::Insert(ast::Statement::Insert(insert)) => {
            write::insert(insert, Some(query), parameters)
        }
        _ => select::query(query, outer, parameters),
    }
}

#[cfg(test)]
mod tests;
