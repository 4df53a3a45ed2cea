//! The databases, schemas and tables. The catalog is the head of a shard, so it is replicated and exported with
//! the data, and changes in the same commits.
//!
//! Its maps are persistent: a copy takes constant time, and a change copies only the path to the changed object.

mod digest;
pub(crate) mod format;
mod replay;
mod shared;

pub(crate) use digest::Digest;
pub(crate) use replay::Replay;
pub(crate) use shared::{SharedCatalog, Version};

use std::sync::{Arc, LazyLock};

use headwater_node::reserved;
use headwater_protocol::ShardName;
use rpds::RedBlackTreeMapSync as Map;

use crate::error::{SqlError, sqlstate};
use crate::table::{CONSENSUS, PUBLIC, Table, TableName};

pub(crate) static SHARD: LazyLock<ShardName> =
    LazyLock::new(|| ShardName::new(reserved::CATALOG).expect("the catalog's shard name is valid"));

/// The database of every session whose database name was not created with `CREATE DATABASE`.
pub(crate) const SHARED: &str = "";

/// A schema's tables, by name.
pub(crate) type Schema = Map<String, Arc<Table>>;
/// A database's schemas, by name.
pub(crate) type Database = Map<String, Schema>;

#[derive(Clone, Debug)]
pub(crate) struct Catalog {
    pub(crate) databases: Map<String, Database>,
    /// The number of databases, schemas and tables.
    objects: u64,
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
        let mut catalog = Catalog::empty();
        catalog.add(&[SHARED, PUBLIC, CONSENSUS], None);
        catalog
    }
}

impl Catalog {
    fn empty() -> Catalog {
        Catalog { databases: Map::new_sync(), objects: 0 }
    }

    /// Adds the database, schema or table with this path, and its missing parents. The default is a standard table.
    fn add(&mut self, path: &[&str], table: Option<Arc<Table>>) {
        fn child<'a, T: Clone + Default>(
            map: &'a mut Map<String, T>,
            name: &str,
            objects: &mut u64,
        ) -> &'a mut T {
            if !map.contains_key(name) {
                map.insert_mut(name.into(), T::default());
                *objects += 1;
            }
            map.get_mut(name).expect("the map has the name")
        }
        let database = child(&mut self.databases, path[0], &mut self.objects);
        let Some(schema) = path.get(1) else { return };
        let tables = child(database, schema, &mut self.objects);
        let Some(&name) = path.get(2) else { return };
        let before = tables.size();
        tables.insert_mut(name.into(), table.unwrap_or_else(|| Arc::new(Table::standard(schema, name))));
        self.objects += (tables.size() - before) as u64;
    }

    pub(crate) fn database(&self, name: &str) -> Result<&Database, SqlError> {
        self.databases.get(name).ok_or_else(|| no_database(name))
    }

    /// Finds a table, and the schema that has it.
    pub(crate) fn find<'a>(
        &self,
        database: &str,
        name: &'a TableName,
        path: &'a [String],
    ) -> Option<(&'a String, &Arc<Table>)> {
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

    /// Applies a change. Returns `None` if it does not fit.
    pub(crate) fn apply(self: &mut Arc<Catalog>, change: &Change) -> Option<()> {
        let require = |holds: bool| holds.then_some(());
        match change {
            Change::CreateDatabase(name) => {
                require(!self.databases.contains_key(name))?;
                Arc::make_mut(self).add(&[name, PUBLIC], None);
            }
            Change::DropDatabase(name) => {
                let schemas = self.databases.get(name)?;
                require(schemas.values().all(Schema::is_empty))?;
                let objects = 1 + schemas.size() as u64;
                let catalog = Arc::make_mut(self);
                catalog.databases.remove_mut(name);
                catalog.objects -= objects;
            }
            Change::CreateSchema { database, name, if_not_exists } => {
                if self.databases.get(database)?.contains_key(name) {
                    return require(*if_not_exists);
                }
                Arc::make_mut(self).add(&[database, name], None);
            }
            Change::DropSchema { database, name } => {
                require(self.databases.get(database)?.get(name)?.is_empty())?;
                let catalog = Arc::make_mut(self);
                catalog.databases.get_mut(database)?.remove_mut(name);
                catalog.objects -= 1;
            }
            Change::CreateTable { at, if_not_exists } => {
                // If another transaction's table stays, any use of this one no longer fits.
                if self.schema_of(at)?.contains_key(&at.name) {
                    return require(*if_not_exists);
                }
                Arc::make_mut(self).add(&[&at.database, &at.schema, &at.name], Some(at.table.clone()));
            }
            Change::DropTable(at) => {
                require(*self.schema_of(at)?.get(&at.name)? == at.table)?;
                let catalog = Arc::make_mut(self);
                catalog.databases.get_mut(&at.database)?.get_mut(&at.schema)?.remove_mut(&at.name);
                catalog.objects -= 1;
            }
            Change::Use(at) => require(*self.schema_of(at)?.get(&at.name)? == at.table)?,
        }
        Some(())
    }

    fn schema_of(&self, table: &Located) -> Option<&Schema> {
        self.databases.get(&table.database)?.get(&table.schema)
    }
}

pub(crate) fn no_database(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_DATABASE, format!("database \"{name}\" does not exist"))
}
