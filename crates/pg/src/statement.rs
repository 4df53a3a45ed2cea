//! What a statement asks for, found in its syntax tree: what is written in it may have any spacing, letter case and order that PostgreSQL takes.
//!
//! Whatever a tree has beside what is matched makes it another statement, which is refused ([`plain`]): nothing is passed over.

mod term;
mod plain;
mod source;
mod select;
mod write;
mod session;

pub(crate) use select::{Column, Order, Output, Read};
pub(crate) use source::{Range, TableName};
pub(crate) use term::Text;

use term::Parameters;
pub(crate) use write::{Append, Guard, Row, Truncate};

use pgwire::api::Type;
use sqlparser::ast;

use crate::error::SqlError;
use crate::value::{Kind, Value};

/// One statement. Its tables are named as it names them.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Statement {
    /// Entries of one shard.
    Read(Read),
    /// The largest seqno of a shard: one row, that may have no value.
    Max {
        table: TableName,
        shard: Text,
        name: String,
    },
    /// The names of all shards.
    Shards {
        table: TableName,
        name: String,
    },
    /// A row of what is known without looking at a table.
    Constants(Vec<(String, Constant)>),
    /// What a node says of itself and the others.
    View {
        view: String,
        columns: Vec<usize>,
    },
    /// One more entry.
    Append(Append),
    /// Fewer of the oldest entries.
    Truncate(Truncate),
    CreateSchema {
        name: String,
        if_not_exists: bool,
    },
    CreateTable {
        table: TableName,
        if_not_exists: bool,
    },
    DropTable {
        tables: Vec<TableName>,
        if_exists: bool,
    },
    Begin {
        tag: &'static str,
        /// Whether it writes nothing, if that is said.
        reads_only: Option<bool>,
    },
    /// Whether this transaction writes nothing.
    ReadsOnly(bool),
    Commit,
    Rollback,
    /// To a value, or back to the one that the session began with.
    Set(String, Option<String>),
    ResetAll,
    /// Everything that a client has a session keep.
    DiscardAll,
    Show(String),
    /// Prepared statements: one, or all.
    Deallocate(Option<String>),
    /// It is taken, and there is nothing to do; the tag is PostgreSQL's.
    Nothing {
        tag: &'static str,
    },
}

/// A value in a row of constants.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Constant {
    Value(Type, Value),
    /// What `SHOW` gives.
    Setting(&'static str),
    /// Whether the node takes no writes.
    IsReadOnly,
}

impl Statement {
    /// What `tree` asks for, and of which kinds its parameters are. `declared`: types that the client gives some of them.
    pub(crate) fn of(tree: &ast::Statement, declared: &[u32]) -> Result<(Statement, Vec<Kind>), SqlError> {
        let mut parameters = Parameters::default();
        let statement = match tree {
            ast::Statement::Query(query) => select::query(query, &mut parameters)?,
            ast::Statement::Insert(insert) => write::insert(insert, None, &mut parameters)?,
            ast::Statement::Delete(delete) => write::delete(delete, &mut parameters)?,
            other => session::statement(other)?,
        };
        Ok((statement, parameters.kinds(declared)?))
    }

    /// The table that it reads or writes, if it must be there.
    pub(crate) fn table(&self) -> Option<&TableName> {
        match self {
            Statement::Read(read) => Some(&read.table),
            Statement::Append(append) => Some(&append.table),
            Statement::Truncate(truncate) => Some(&truncate.table),
            Statement::Max { table, .. } | Statement::Shards { table, .. } => Some(table),
            _ => None,
        }
    }

    /// The command's name, if it changes shards or tables.
    pub(crate) fn writes(&self) -> Option<&'static str> {
        match self {
            Statement::Append(_) => Some("INSERT"),
            Statement::Truncate(_) => Some("DELETE"),
            Statement::CreateSchema { .. } => Some("CREATE SCHEMA"),
            Statement::CreateTable { .. } => Some("CREATE TABLE"),
            Statement::DropTable { .. } => Some("DROP TABLE"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
