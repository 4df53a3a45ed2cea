//! The databases, schemas and tables. The catalog is the head of a shard, so it is replicated and exported with
//! the data, and changes in the same commits.

pub(crate) mod format;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use headwater_protocol::ShardName;

use crate::error::{SqlError, sqlstate};
use crate::table::{CONSENSUS, PUBLIC, Table, TableName};

pub(crate) static SHARD: LazyLock<ShardName> =
    LazyLock::new(|| ShardName::new("@pg/tables").expect("the catalog's shard name is valid"));

/// The database of every session whose database name was not created with `CREATE DATABASE`.
pub(crate) const SHARED: &str = "";

/// A schema's tables, by name.
pub(crate) type Schema = BTreeMap<String, Arc<Table>>;
/// A database's schemas, by name.
pub(crate) type Database = BTreeMap<String, Schema>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Catalog {
    pub(crate) databases: BTreeMap<String, Database>,
}

/// A table with its full name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Located {
    pub(crate) database: String,
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) table: Arc<Table>,
}

/// What a transaction does to the catalog. Changes are replayed on the newest catalog, so that unrelated DDL
/// causes no conflict.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    CreateDatabase(String),
    /// Its tables must have been dropped.
    DropDatabase(String),
    CreateSchema {
        database: String,
        name: String,
        if_not_exists: bool,
    },
    /// Its tables must have been dropped.
    DropSchema {
        database: String,
        name: String,
    },
    CreateTable {
        at: Located,
        if_not_exists: bool,
    },
    DropTable(Located),
    /// Changes nothing, but requires that the table still exists.
    Use(Located),
}

impl Default for Catalog {
    fn default() -> Catalog {
        let public = Schema::from([(CONSENSUS.into(), Arc::new(Table::standard(PUBLIC, CONSENSUS)))]);
        Catalog { databases: [(SHARED.into(), Database::from([(PUBLIC.into(), public)]))].into() }
    }
}

impl Catalog {
    pub(crate) fn database(&self, name: &str) -> Result<&Database, SqlError> {
        self.databases.get(name).ok_or_else(|| no_database(name))
    }

    /// Finds a table, and the schema that has it.
    pub(crate) fn find<'a>(
        &'a self,
        database: &str,
        name: &'a TableName,
        path: &'a [String],
    ) -> Option<(&'a String, &'a Arc<Table>)> {
        let database = self.databases.get(database)?;
        name.schemas(path).iter().find_map(|schema| Some((schema, database.get(schema)?.get(&name.name)?)))
    }

    /// Like [`Catalog::find`], but a missing table is an error.
    pub(crate) fn locate(
        &self,
        database: &str,
        name: &TableName,
        path: &[String],
    ) -> Result<Located, SqlError> {
        self.database(database)?;
        let (schema, table) = self.find(database, name, path).ok_or_else(|| name.missing())?;
        let (database, schema, name) = (database.into(), schema.clone(), name.name.clone());
        Ok(Located { database, schema, name, table: table.clone() })
    }

    /// Applies a change. Returns `None`, and leaves an unspecified state, if the change does not fit.
    pub(crate) fn apply(self: &mut Arc<Catalog>, change: &Change) -> Option<()> {
        if let Change::Use(at) = change {
            let table = self.databases.get(&at.database)?.get(&at.schema)?.get(&at.name)?;
            return (*table == at.table).then_some(());
        }
        let databases = &mut Arc::make_mut(self).databases;
        let fits = match change {
            Change::CreateDatabase(name) => {
                databases.insert(name.clone(), [(PUBLIC.into(), Schema::new())].into()).is_none()
            }
            Change::DropDatabase(name) => databases.remove(name)?.values().all(Schema::is_empty),
            Change::CreateSchema { database, name, if_not_exists } => {
                let database = databases.get_mut(database)?;
                let is_new = !database.contains_key(name);
                database.entry(name.clone()).or_default();
                is_new || *if_not_exists
            }
            Change::DropSchema { database, name } => databases.get_mut(database)?.remove(name)?.is_empty(),
            Change::CreateTable { at, if_not_exists } => {
                let schema = databases.get_mut(&at.database)?.get_mut(&at.schema)?;
                let is_new = !schema.contains_key(&at.name);
                // If another transaction's table stays, any use of this one no longer fits.
                schema.entry(at.name.clone()).or_insert_with(|| at.table.clone());
                is_new || *if_not_exists
            }
            Change::DropTable(at) => {
                databases.get_mut(&at.database)?.get_mut(&at.schema)?.remove(&at.name)? == at.table
            }
            Change::Use(_) => true,
        };
        fits.then_some(())
    }
}

pub(crate) fn no_database(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_DATABASE, format!("database \"{name}\" does not exist"))
}
