//! The supported statements, in the form that a session executes.

use pgwire::api::Type;

use super::column::Column;
use super::source::{Range, TableName};
use super::term::{Number, Term, Text};
use crate::value::Value;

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

/// A column of a result, and what it is called there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Output {
    pub(crate) column: Column,
    pub(crate) name: String,
}

/// In which order entries are given.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

/// Entries of one shard.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Read {
    pub(crate) table: TableName,
    pub(crate) shard: Text,
    pub(crate) range: Range,
    pub(crate) order: Order,
    /// Entries at most.
    pub(crate) limit: Option<Number>,
    pub(crate) outputs: Vec<Output>,
}

/// A row to be inserted.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Row {
    pub(crate) shard: Text,
    pub(crate) seqno: Number,
    pub(crate) data: Term,
}

/// What an `INSERT` looks at before it inserts anything. Where that does not hold it inserts nothing.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Guard {
    /// Nothing: what is there already is a unique violation.
    None,
    /// There is no entry of that shard.
    Empty(Text),
    /// There is that entry.
    Entry(Text, Number),
    /// That entry is the head.
    Head(Text, Number),
}

/// An `INSERT` of one row, or of two of which one is the marker at -1.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Append {
    pub(crate) table: TableName,
    pub(crate) rows: Vec<Row>,
    pub(crate) guard: Guard,
    /// `ON CONFLICT DO NOTHING`
    pub(crate) passes_over: bool,
}

/// A guarded `DELETE`.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Truncate {
    pub(crate) table: TableName,
    pub(crate) shard: Text,
    pub(crate) range: Range,
    /// The shard of which an entry must stay, and from where on.
    pub(crate) stays: (Text, Number),
}
