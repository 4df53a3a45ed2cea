//! The supported statements, in the form that a session executes.

use std::sync::Arc;

use pgwire::api::Type;

use crate::filter::Filter;
use crate::introspection::Introspection;
use crate::scalar::Scalar;
use crate::table::{Shape, TableName};
use crate::value::Kind;

#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::large_enum_variant, reason = "most prepared statements are of the large kind")]
pub(crate) enum Statement {
    /// Reads or writes the rows of its [`target`](super::target).
    Table(Access),
    Ddl(Ddl),
    /// A `SELECT` without a table: one row, with its columns' names and types.
    Constants(Vec<(String, Type, Constant)>),
    /// Some columns of a system view.
    View {
        view: String,
        columns: Vec<usize>,
    },
    /// A query on PostgreSQL's system catalogs.
    Introspection(Box<Introspection>),
    Show(String),
    Control(Control),
}

/// A statement on a table. It refers to columns by index.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Access {
    Select(Select),
    Insert(Insert),
    Update(Update),
    Delete(Delete),
    /// The columns that each line of the input has.
    CopyIn(Vec<usize>),
    CopyOut(Select),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Ddl {
    CreateDatabase { name: String, if_not_exists: bool },
    DropDatabase { name: String, if_exists: bool },
    CreateSchema { name: String, if_not_exists: bool },
    DropSchema { names: Vec<String>, if_exists: bool, cascade: bool },
    CreateTable { table: TableName, shape: Shape, columns: [String; 3], if_not_exists: bool },
    DropTable { tables: Vec<TableName>, if_exists: bool },
}

/// A statement on the session or its transaction. A `tag` is PostgreSQL's command tag.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Control {
    Begin {
        tag: &'static str,
        modes: Modes,
    },
    SetTransaction(Modes),
    /// `SET SESSION CHARACTERISTICS`
    SetDefaults(Modes),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// Without a value, it restores the one that the session began with.
    Set {
        tag: &'static str,
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    ResetAll,
    DiscardAll,
    /// `CLOSE ALL`
    ClosePortals,
    /// One prepared statement, or all.
    Deallocate(Option<String>),
    /// Releases something that no session can have.
    Nothing {
        tag: &'static str,
    },
}

/// The transaction modes that a statement names.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Modes {
    pub(crate) isolation: Option<&'static str>,
    pub(crate) reads_only: Option<bool>,
    pub(crate) is_deferrable: Option<bool>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Constant {
    Scalar(Scalar),
    /// The result of `SHOW`.
    Setting(String),
    CurrentSchema,
    /// Whether the node is an RO.
    IsReadOnly,
    SetConfig {
        name: String,
        value: String,
        is_local: bool,
    },
    /// Whether the current schema has this table.
    HasTable(String),
}

/// The columns of a result.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Outputs {
    pub(crate) columns: Vec<(String, Kind)>,
    pub(crate) scalars: Arc<[Scalar]>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Select {
    pub(crate) outputs: Outputs,
    pub(crate) filter: Filter,
    pub(crate) grouping: Grouping,
    pub(crate) order: Order,
    pub(crate) limit: Option<Scalar>,
    /// `FOR UPDATE` or another locking clause.
    pub(crate) locks: bool,
    /// Whether it needs the hidden columns of its rows. A range of LSNs alone does not.
    pub(crate) with_meta: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Grouping {
    None,
    /// `GROUP BY shard` or `DISTINCT shard`.
    ByKey,
    /// Aggregates without `GROUP BY`.
    All,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Order {
    /// By the primary key, so rows can be streamed.
    Key {
        keys_descend: bool,
        seqnos_descend: bool,
    },
    Sorted(Vec<SortKey>),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct SortKey {
    pub(crate) scalar: Scalar,
    pub(crate) descends: bool,
    pub(crate) nulls_first: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Insert {
    pub(crate) rows: Vec<[Scalar; 3]>,
    pub(crate) guard: Option<Guard>,
    /// `ON CONFLICT DO NOTHING`
    pub(crate) skips_duplicates: bool,
    pub(crate) returning: Option<Outputs>,
}

/// A test on one shard. If it fails, the `INSERT` adds nothing.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Guard {
    pub(crate) key: Scalar,
    pub(crate) test: GuardTest,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum GuardTest {
    /// It has no row.
    Empty,
    /// It has the row with this seqno.
    Row(Scalar),
    /// Its largest seqno, or `if_empty`, is `expected`.
    Head { expected: Scalar, if_empty: Scalar },
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Update {
    pub(crate) filter: Filter,
    /// Columns and their new values.
    pub(crate) assignments: Vec<(usize, Scalar)>,
    pub(crate) returning: Option<Outputs>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Delete {
    pub(crate) filter: Filter,
    /// `AND EXISTS (...)`: a row of the same shard must match this.
    pub(crate) exists: Option<Filter>,
    pub(crate) returning: Option<Outputs>,
}

impl Statement {
    /// The command's name, if a read-only transaction must reject it.
    pub(crate) fn writes(&self) -> Option<&'static str> {
        match self {
            Statement::Table(Access::Insert(_)) => Some("INSERT"),
            Statement::Table(Access::Update(_)) => Some("UPDATE"),
            Statement::Table(Access::Delete(_)) => Some("DELETE"),
            Statement::Table(Access::CopyIn(_)) => Some("COPY FROM"),
            Statement::Ddl(ddl) => Some(ddl.tag()),
            _ => None,
        }
    }

    /// Whether it has a locking clause.
    pub(crate) fn locks(&self) -> bool {
        matches!(self, Statement::Table(Access::Select(select) | Access::CopyOut(select)) if select.locks)
    }

    /// The names and types of its result's columns; `None` if it returns no rows.
    pub(crate) fn columns(&self) -> Option<Vec<(String, Type)>> {
        let outputs = match self {
            Statement::Table(Access::Select(select)) => &select.outputs,
            Statement::Table(
                Access::Insert(Insert { returning, .. })
                | Access::Update(Update { returning, .. })
                | Access::Delete(Delete { returning, .. }),
            ) => returning.as_ref()?,
            Statement::View { view, columns } => {
                let all = super::view_schema::columns(view);
                return Some(
                    columns.iter().map(|index| (all[*index].0.into(), all[*index].1.clone())).collect(),
                );
            }
            Statement::Constants(row) => {
                return Some(row.iter().map(|(name, of_type, _)| (name.clone(), of_type.clone())).collect());
            }
            Statement::Introspection(query) => return Some(query.columns.clone()),
            Statement::Show(name) => return Some(vec![(name.clone(), Type::TEXT)]),
            _ => return None,
        };
        Some(outputs.columns.iter().map(|(name, kind)| (name.clone(), kind.to_type())).collect())
    }
}

impl Ddl {
    pub(crate) fn tag(&self) -> &'static str {
        match self {
            Ddl::CreateDatabase { .. } => "CREATE DATABASE",
            Ddl::DropDatabase { .. } => "DROP DATABASE",
            Ddl::CreateSchema { .. } => "CREATE SCHEMA",
            Ddl::DropSchema { .. } => "DROP SCHEMA",
            Ddl::CreateTable { .. } => "CREATE TABLE",
            Ddl::DropTable { .. } => "DROP TABLE",
        }
    }
}
