//! The databases, schemas, tables, indexes and columns that catalog queries list.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use headwater_node::pace;

use super::identifier::quote;
use crate::catalog::Database;
use crate::table::{Shape, Table, primary_key_name};

/// What a session can see.
pub(crate) struct Inventory {
    pub(crate) databases: Vec<String>,
    pub(crate) database: Database,
    pub(crate) search_path: Vec<String>,
}

/// One row of a listing. Fields that do not apply to its kind of object are empty.
#[derive(Clone, Default)]
pub(super) struct Object {
    pub(super) name: String,
    pub(super) schema: String,
    /// Of a column: its relation's.
    pub(super) oid: i32,
    pub(super) is_index: bool,
    /// Whether the search path finds the relation by its name alone.
    pub(super) is_visible: bool,
    /// Of an index: its table's name and OID, and the quoted key columns.
    pub(super) table: String,
    pub(super) table_oid: i32,
    pub(super) key: String,
    /// Of a column.
    pub(super) position: i32,
    pub(super) type_name: &'static str,
}

impl Inventory {
    /// The number of databases, schemas and tables.
    pub(super) async fn size(&self) -> usize {
        let mut size = self.databases.len();
        for tables in self.database.values() {
            size += 1 + tables.size();
            pace().await;
        }
        size
    }

    pub(super) fn databases(&self) -> Vec<Object> {
        self.databases.iter().map(named).collect()
    }

    pub(super) fn schemas(&self) -> Vec<Object> {
        self.database.keys().map(named).collect()
    }

    /// Each table with its schema and name.
    fn tables(&self) -> impl Iterator<Item = (&String, &String, &Table)> {
        self.database
            .iter()
            .flat_map(|(schema, tables)| tables.iter().map(move |(name, table)| (schema, name, &**table)))
    }

    /// Each table, followed by the index of its primary key.
    pub(super) fn relations(&self) -> Vec<Object> {
        let mut oids = HashSet::new();
        let mut relations = Vec::new();
        for (schema, name, Table { shape, columns, .. }) in self.tables() {
            let has_it =
                |schema: &&String| self.database.get(*schema).is_some_and(|tables| tables.contains_key(name));
            let found_in = self.search_path.iter().find(has_it);
            let table = Object {
                schema: schema.clone(),
                oid: oid((schema, name, "table"), &mut oids),
                is_visible: found_in == Some(schema),
                ..named(name)
            };
            let key: Vec<_> = columns[..shape.key_columns()].iter().map(|column| quote(column)).collect();
            let index = Object {
                name: primary_key_name(name),
                oid: oid((schema, name, "index"), &mut oids),
                is_index: true,
                table: name.clone(),
                table_oid: table.oid,
                key: key.join(", "),
                ..table.clone()
            };
            relations.extend([table, index]);
        }
        relations
    }

    pub(super) fn indexes(&self) -> Vec<Object> {
        self.relations().into_iter().filter(|relation| relation.is_index).collect()
    }

    /// The columns of every table and index.
    pub(super) fn columns(&self) -> Vec<Object> {
        let mut all = Vec::new();
        for ((.., table), relations) in self.tables().zip(self.relations().chunks(2)) {
            for &Object { oid, is_index, .. } in relations {
                let count = if is_index { table.shape.key_columns() } else { table.columns.len() };
                let columns = table.columns[..count].iter().zip(type_names(table.shape)).zip(1..);
                all.extend(columns.map(|((name, type_name), position)| Object {
                    oid,
                    is_index,
                    position,
                    type_name,
                    ..named(name)
                }));
            }
        }
        all
    }
}

/// As `format_type` writes them.
fn type_names(shape: Shape) -> [&'static str; 3] {
    match shape {
        Shape::Log => ["text", "bigint", "bytea"],
        Shape::Oracle => ["text", "numeric(20,0)", "numeric(20,0)"],
    }
}

fn named(name: impl Into<String>) -> Object {
    Object { name: name.into(), ..Object::default() }
}

/// psql looks an OID up and uses it in later queries. It is derived from the name, not from a position, so that
/// concurrent DDL does not make it refer to another table.
fn oid(name: impl Hash, taken: &mut HashSet<i32>) -> i32 {
    let mut hasher = DefaultHasher::new();
    loop {
        name.hash(&mut hasher);
        let oid = (hasher.finish() >> 33) as i32;
        if taken.insert(oid) {
            return oid;
        }
    }
}
