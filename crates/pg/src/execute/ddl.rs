//! Creates and drops databases, schemas and tables.

use std::sync::Arc;

use headwater_node::pace;
use headwater_node::reserved::catalog::is_valid_name;
use headwater_protocol::text::Name;
use headwater_security::Role;
use uuid::Uuid;

use super::{Executor, Outcome};
use crate::catalog::{self, Change, Located, SHARED, Schema, no_database};
use crate::error::{SqlError, sqlstate};
use crate::statement::Ddl;
use crate::table::{NAME_BYTES_MAX, RESERVED, Shape, Table, TableName};

/// Every PostgreSQL server has these, so tools connect to them. They always mean the shared database.
const BUILT_IN_DATABASES: [&str; 3] = ["postgres", "template0", "template1"];

impl Executor<'_> {
    pub(crate) async fn ddl(&mut self, ddl: &Ddl, path: &[String]) -> Result<Outcome, SqlError> {
        let catalog = self.catalog().await?;
        let database = self.node.catalog.database().to_owned();
        let schemas = catalog.database(&database)?;
        match ddl {
            Ddl::CreateDatabase { name, if_not_exists } => {
                check_name(name)?;
                let is_shared = BUILT_IN_DATABASES.contains(&&**name) || *name == self.node.catalog.requested;
                if is_shared || catalog.databases.contains_key(name) {
                    let why = format!("database \"{name}\" already exists");
                    self.skip(*if_not_exists, SqlError::new(sqlstate::DATABASE_EXISTS, why))?;
                } else {
                    self.change(Change::CreateDatabase(name.clone())).await?;
                }
            }
            Ddl::DropDatabase { name, .. } if *name == self.node.catalog.requested => {
                return Err(SqlError::new(sqlstate::IN_USE, "cannot drop the currently open database"));
            }
            Ddl::DropDatabase { name, if_exists } => {
                match catalog.databases.get(name).filter(|_| name != SHARED) {
                    None => self.skip(*if_exists, no_database(name))?,
                    Some(schemas) => {
                        for (schema, tables) in schemas {
                            self.drop_all(name, schema, tables).await?;
                        }
                        self.change(Change::DropDatabase(name.clone())).await?;
                    }
                }
            }
            Ddl::CreateSchema { name, if_not_exists } if schemas.contains_key(name) => {
                let why = format!("schema \"{name}\" already exists");
                self.skip(*if_not_exists, SqlError::new(sqlstate::SCHEMA_EXISTS, why))?;
            }
            Ddl::CreateSchema { name, if_not_exists } => {
                check_name(name)?;
                self.change(Change::CreateSchema {
                    database,
                    name: name.clone(),
                    if_not_exists: *if_not_exists,
                })
                .await?;
            }
            Ddl::DropSchema { names, if_exists, cascade } => {
                for name in names {
                    let Some(tables) = schemas.get(name) else {
                        self.skip(*if_exists, no_schema(name))?;
                        continue;
                    };
                    if !tables.is_empty() && !cascade {
                        let why =
                            format!("cannot drop schema {} because other objects depend on it", Name(name));
                        return Err(
                            SqlError::new(sqlstate::HAS_DEPENDENTS, why).hint("Use DROP ... CASCADE.")
                        );
                    }
                    if !tables.is_empty() {
                        let why = format!("drop cascades to the tables of schema {}", Name(name));
                        self.notices.push(SqlError::new(sqlstate::SUCCESS, why));
                    }
                    self.drop_all(&database, name, tables).await?;
                    self.change(Change::DropSchema { database: database.clone(), name: name.clone() })
                        .await?;
                }
            }
            Ddl::CreateTable { table: name, shape, columns, if_not_exists } => {
                check_name(&name.name)?;
                let Some(schema) = name.schemas(path).iter().find(|schema| schemas.contains_key(*schema))
                else {
                    let none =
                        || SqlError::new(sqlstate::NO_SCHEMA, "no schema has been selected to create in");
                    return Err(name.schema.as_deref().map_or_else(none, no_schema));
                };
                if schemas[schema].contains_key(&name.name) {
                    let why = format!("relation \"{}\" already exists", name.name);
                    self.skip(*if_not_exists, SqlError::new(sqlstate::TABLE_EXISTS, why))?;
                } else {
                    let table =
                        Arc::new(self.new_table((&database, schema, &name.name), *shape, columns).await?);
                    let (schema, name) = (schema.clone(), name.name.clone());
                    let at = Located { database, schema, name, table };
                    self.change(Change::CreateTable { at, if_not_exists: *if_not_exists }).await?;
                }
            }
            Ddl::DropTable { tables, if_exists } => {
                let mut dropped = Vec::new();
                for name in tables {
                    match catalog.locate(&database, name, path) {
                        Ok(table) if dropped.contains(&table) => {}
                        Ok(table) => dropped.push(table),
                        Err(_) => self.skip(*if_exists, no_table(name, schemas))?,
                    }
                }
                for table in dropped {
                    self.drop_table(table).await?;
                }
            }
        }
        Ok(Outcome::Done(ddl.tag().into()))
    }

    /// Turns an error into a notice if the statement has `IF EXISTS` or `IF NOT EXISTS`.
    fn skip(&mut self, is_allowed: bool, error: SqlError) -> Result<(), SqlError> {
        if !is_allowed {
            return Err(error);
        }
        let is_missing =
            [sqlstate::NO_DATABASE, sqlstate::NO_SCHEMA, sqlstate::NO_TABLE].contains(&error.code);
        let code = if is_missing { sqlstate::SUCCESS } else { error.code };
        self.notices.push(SqlError::new(code, format!("{}, skipping", error.message)));
        Ok(())
    }

    async fn change(&mut self, change: Change) -> Result<(), SqlError> {
        self.node.permit(Role::Writer, catalog::SHARD.as_str())?;
        self.node.check_writable().await?;
        pace().await;
        self.transaction.change(change)?;
        self.transaction.charge(&self.node.account)
    }

    /// Defines a table. It is a standard one if possible. Otherwise it gets a
    /// new prefix, under which no tombstone of a dropped table prevents seqnos from starting again.
    async fn new_table(
        &mut self,
        (database, schema, name): (&str, &str, &str),
        shape: Shape,
        columns: &[String; 3],
    ) -> Result<Table, SqlError> {
        let standard = Table::standard(schema, name);
        if database == SHARED && shape == standard.shape && *columns == standard.columns {
            if standard.prefix.is_empty() {
                return Ok(standard);
            }
            if !self.node.was_dropped(&standard.prefix, self.consistency).await?
                && !self.transaction.writes_under(&standard.prefix)
            {
                return Ok(standard);
            }
        }
        let (id, slash) = (Uuid::new_v4().as_fields().0, if database == SHARED { "" } else { "/" });
        let prefix = format!("{RESERVED}{database}{slash}{schema}.{name}.{id:08x}/");
        Ok(Table { shape, columns: columns.clone(), prefix })
    }

    async fn drop_all(&mut self, database: &str, schema: &str, tables: &Schema) -> Result<(), SqlError> {
        for (name, table) in tables {
            let (database, schema) = (database.into(), schema.into());
            self.drop_table(Located { database, schema, name: name.clone(), table: table.clone() }).await?;
        }
        Ok(())
    }

    /// Deletes every shard in the same commit as the catalog entry. `direct` depends on this.
    async fn drop_table(&mut self, located: Located) -> Result<(), SqlError> {
        let table = located.table.clone();
        self.node.permit(Role::Writer, &table.prefix)?;
        self.change(Change::DropTable(located)).await?;
        self.remove_all(&table).await
    }
}

fn check_name(name: &str) -> Result<(), SqlError> {
    if !is_valid_name(name) {
        return Err(SqlError::unsupported(format!(
            "invalid database, schema or table name \"{}\"",
            Name(name)
        ))
        .detail(format!("A name must have 1 to {NAME_BYTES_MAX} bytes and contain no dot or slash.")));
    }
    Ok(())
}

fn no_schema(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_SCHEMA, format!("schema \"{}\" does not exist", Name(name)))
}

fn no_table(name: &TableName, schemas: &catalog::Database) -> SqlError {
    match &name.schema {
        Some(schema) if !schemas.contains_key(schema) => no_schema(schema),
        _ => SqlError::new(sqlstate::NO_TABLE, format!("table \"{}\" does not exist", name.name)),
    }
}
