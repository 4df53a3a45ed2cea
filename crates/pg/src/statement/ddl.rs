//! Matches `CREATE` and `DROP`.

use sqlparser::ast::{
    ColumnOption, ConstraintCharacteristics, CreateTable, CreateTableOptions, DataType, DeferrableInitial,
    ExactNumberInfo, Expr, ObjectType, SchemaName, Statement as Tree, TableConstraint,
};

use super::source::{duplicate_column, folded, simple_name, table_name};
use super::types::Ddl;
use super::{bind, plain, view_schema};
use crate::error::{SqlError, sqlstate};
use crate::table::{NAME_BYTES_MAX, Shape};
use crate::value::Kind;

/// Returns `None` if the tree is no supported DDL.
pub(super) fn statement(tree: &Tree) -> Result<Option<Ddl>, SqlError> {
    Ok(Some(match tree {
        Tree::CreateDatabase { db_name, if_not_exists, .. } => {
            let clause = if *if_not_exists { " IF NOT EXISTS" } else { "" };
            if tree.to_string() != format!("CREATE DATABASE{clause} {db_name}") {
                return Ok(None);
            }
            Ddl::CreateDatabase { name: simple_name(db_name)?, if_not_exists: *if_not_exists }
        }
        Tree::CreateSchema {
            schema_name,
            or_replace: false,
            if_not_exists,
            with: None,
            options: None,
            default_collate_spec: None,
            clone: None,
        } => {
            let name = match schema_name {
                SchemaName::Simple(name) | SchemaName::NamedAuthorization(name, _) => simple_name(name)?,
                SchemaName::UnnamedAuthorization(name) => folded(name),
            };
            Ddl::CreateSchema { name, if_not_exists: *if_not_exists }
        }
        Tree::CreateTable(table) => create_table(table)?,
        Tree::Drop {
            object_type,
            if_exists,
            names,
            cascade,
            purge: false,
            temporary: false,
            table: None,
            ..
        } => {
            let if_exists = *if_exists;
            match (object_type, &**names) {
                (ObjectType::Table, _) => Ddl::DropTable {
                    tables: names.iter().map(table_name).collect::<Result<_, _>>()?,
                    if_exists,
                },
                (ObjectType::Schema, _) => {
                    let mut names = names.iter().map(simple_name).collect::<Result<Vec<_>, _>>()?;
                    names.sort();
                    names.dedup();
                    Ddl::DropSchema { names, if_exists, cascade: *cascade }
                }
                (ObjectType::Database, [name]) if !cascade => {
                    Ddl::DropDatabase { name: simple_name(name)?, if_exists }
                }
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    }))
}

fn create_table(tree: &CreateTable) -> Result<Ddl, SqlError> {
    let names: Vec<String> = tree.columns.iter().map(|column| folded(&column.name)).collect();
    if let Some((_, name)) = names.iter().enumerate().find(|(index, name)| names[..*index].contains(name)) {
        return Err(duplicate_column(name));
    }
    let table = table_name(&tree.name)?;
    if view_schema::exists(&table) {
        return Err(SqlError::new(sqlstate::TABLE_EXISTS, format!("relation \"{table}\" is a system view")));
    }
    let is_plain =
        plain::is_plain_table(tree) && names.iter().all(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    let Some((shape, columns)) = shape(tree, &names).filter(|_| is_plain).zip(names.try_into().ok()) else {
        return Err(SqlError::unsupported("unsupported table definition").hint(
            "A table has the columns (a text, b bigint, c bytea, PRIMARY KEY (a, b)), or (a text PRIMARY KEY, b numeric(20,0), c numeric(20,0)), with any names.",
        ));
    };
    if tree.table_options != CreateTableOptions::None {
        return Err(SqlError::new(
            sqlstate::BAD_PARAMETER,
            format!("unrecognized parameter in {}", tree.table_options),
        ));
    }
    Ok(Ddl::CreateTable { table, shape, columns, if_not_exists: tree.if_not_exists })
}

/// The shape that a definition's types and primary key have, if it has no other constraint than `NOT NULL`.
fn shape(tree: &CreateTable, names: &[String]) -> Option<Shape> {
    let mut keys = Vec::new();
    for (column, name) in tree.columns.iter().zip(names) {
        for option in &column.options {
            match &option.option {
                ColumnOption::NotNull => {}
                ColumnOption::PrimaryKey(key) if key.characteristics.is_none_or(is_immediate) => {
                    keys.push(vec![name.clone()])
                }
                _ => return None,
            }
        }
    }
    for constraint in &tree.constraints {
        let TableConstraint::PrimaryKey(key) = constraint else { return None };
        let columns = key.columns.iter().map(|column| match &column.column.expr {
            Expr::Identifier(name) if column.to_string() == name.to_string() => Some(folded(name)),
            _ => None,
        });
        let is_plain = key.characteristics.is_none_or(is_immediate)
            && key.include.is_empty()
            && key.index_options.is_empty();
        keys.push(columns.collect::<Option<_>>().filter(|_| is_plain)?);
    }
    let kinds =
        tree.columns.iter().map(|column| column_kind(&column.data_type)).collect::<Option<Vec<_>>>()?;
    let fits = |shape: &Shape| kinds == shape.kinds() && keys == [&names[..shape.key_columns()]];
    [Shape::Log, Shape::Oracle].into_iter().find(fits)
}

/// Whether a constraint has at most `NOT DEFERRABLE` and `INITIALLY IMMEDIATE`, the defaults.
fn is_immediate(
    ConstraintCharacteristics { deferrable, initially, enforced }: ConstraintCharacteristics,
) -> bool {
    deferrable != Some(true) && initially != Some(DeferrableInitial::Deferred) && enforced.is_none()
}

fn column_kind(data_type: &DataType) -> Option<Kind> {
    match data_type {
        DataType::Numeric(digits) | DataType::Decimal(digits) => {
            matches!(digits, ExactNumberInfo::Precision(20) | ExactNumberInfo::PrecisionAndScale(20, 0))
                .then_some(Kind::Decimal)
        }
        // An `integer` column is widened.
        other => bind::kind_of(other).map(|kind| if kind == Kind::Integer { Kind::Number } else { kind }),
    }
}
