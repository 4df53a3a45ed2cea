//! Matches session, transaction and DDL statements.

use sqlparser::ast::{
    CloseCursor, ColumnOption, CreateTableOptions, Expr, Ident, ObjectName, ObjectType, Reset, SchemaName,
    Set, Statement as Tree, TableConstraint, TransactionAccessMode, TransactionIsolationLevel,
    TransactionMode, Value as Literal,
};

use super::column::Column;
use super::plain;
use super::source::{TableName, folded, parts};
use super::term::kind_of;
use super::types::Statement;
use crate::error::{SqlError, sqlstate};
use crate::settings::{SEARCH_PATH, on_off};

pub(super) fn statement(tree: &Tree) -> Result<Statement, SqlError> {
    Ok(match tree {
        Tree::StartTransaction {
            modes,
            begin,
            modifier: None,
            statements,
            exception: None,
            has_end_keyword: false,
            ..
        } if statements.is_empty() => {
            let tag = if *begin { "BEGIN" } else { "START TRANSACTION" };
            Statement::Begin { tag, reads_only: reads_only(modes)? }
        }
        Tree::Commit { chain: false, modifier: None, .. } => Statement::Commit,
        Tree::Rollback { chain: false, savepoint: None } => Statement::Rollback,
        Tree::Set(set) => return self::set(set),
        Tree::Reset(reset) => match &reset.reset {
            Reset::ALL => Statement::ResetAll,
            Reset::ConfigurationParameter(name) => Statement::Set(setting(name)?, None),
            Reset::SessionAuthorization => return Err(plain::unknown(tree)),
        },
        Tree::ShowVariable { variable } => Statement::Show(shown(variable)),
        Tree::Discard { object_type: sqlparser::ast::DiscardObject::ALL } => Statement::DiscardAll,
        // There are neither cursors nor notifications.
        Tree::Close { cursor: CloseCursor::All } => Statement::Nothing { tag: "CLOSE CURSOR ALL" },
        Tree::UNLISTEN { .. } => Statement::Nothing { tag: "UNLISTEN" },
        Tree::Deallocate { name, .. } => {
            let name = folded(name);
            Statement::Deallocate(if name == "all" { None } else { Some(name) })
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
                SchemaName::Simple(name) | SchemaName::NamedAuthorization(name, _) => {
                    match &mut *parts(name)? {
                        [name] => std::mem::take(name),
                        _ => return Err(plain::unknown(tree)),
                    }
                }
                SchemaName::UnnamedAuthorization(name) => folded(name),
            };
            Statement::CreateSchema { name, if_not_exists: *if_not_exists }
        }
        Tree::CreateTable(table) => {
            let primary_key = |constraint: &TableConstraint| {
                matches!(constraint, TableConstraint::PrimaryKey(key)
                if key.columns.iter().map(|column| column.to_string().to_lowercase()).eq(["shard", "sequence_number"]))
            };
            let mut columns = table.columns.iter().map(|column| {
                let is_plain = column.options.iter().all(|option| option.option == ColumnOption::NotNull);
                (folded(&column.name), kind_of(&column.data_type).filter(|_| is_plain))
            });
            let is_log = Column::ALL
                .iter()
                .all(|column| columns.next() == Some((column.name().to_owned(), Some(column.kind()))))
                && columns.next().is_none()
                && matches!(&*table.constraints, [constraint] if primary_key(constraint));
            if !is_log || table.query.is_some() || table.temporary {
                return Err(SqlError::unsupported("unsupported table definition").hint(
                    "CREATE TABLE t (shard text NOT NULL, sequence_number bigint NOT NULL, data bytea NOT NULL, PRIMARY KEY (shard, sequence_number))",
                ));
            }
            if table.table_options != CreateTableOptions::None {
                return Err(SqlError::new(
                    sqlstate::BAD_PARAMETER,
                    format!("unrecognized parameter in {}", table.table_options),
                ));
            }
            Statement::CreateTable { table: TableName::of(&table.name)?, if_not_exists: table.if_not_exists }
        }
        Tree::Drop { object_type: ObjectType::Table, if_exists, names, .. } => {
            let tables = names.iter().map(TableName::of).collect::<Result<_, _>>()?;
            Statement::DropTable { tables, if_exists: *if_exists }
        }
        other => return Err(plain::unknown(other)),
    })
}

fn set(set: &Set) -> Result<Statement, SqlError> {
    match set {
        Set::SingleAssignment {
            scope: None | Some(sqlparser::ast::ContextModifier::Session),
            hivevar: false,
            variable,
            values,
        } => {
            let name = setting(variable)?;
            let value = if name == SEARCH_PATH { schema } else { value };
            let values = values.iter().map(value).collect::<Result<Vec<_>, _>>()?;
            match &*values {
                [value] if value.eq_ignore_ascii_case("default") => Ok(Statement::Set(name, None)),
                _ => Ok(Statement::Set(name, Some(values.join(", ")))),
            }
        }
        Set::SetTimeZone { local: false, value: zone } => {
            Ok(Statement::Set("timezone".into(), Some(value(zone)?)))
        }
        Set::SetNames { charset_name, collation_name: None } => {
            Ok(Statement::Set("client_encoding".into(), Some(charset_name.value.clone())))
        }
        Set::SetTransaction { modes, snapshot: None, session } => Ok(match reads_only(modes)? {
            None => Statement::Nothing { tag: "SET" },
            Some(reads_only) if *session => {
                Statement::Set("default_transaction_read_only".into(), Some(on_off(reads_only).into()))
            }
            Some(reads_only) => Statement::ReadsOnly(reads_only),
        }),
        other => Err(plain::unknown(other)),
    }
}

/// Whether a transaction writes nothing, if its modes say that. The isolation level makes no difference: a statement is atomic and sees the newest
/// state, so that each is what it promises for single statements.
fn reads_only(modes: &[TransactionMode]) -> Result<Option<bool>, SqlError> {
    let mut reads_only = None;
    for mode in modes {
        match mode {
            TransactionMode::AccessMode(access) => {
                reads_only = Some(*access == TransactionAccessMode::ReadOnly);
            }
            TransactionMode::IsolationLevel(TransactionIsolationLevel::Snapshot) => {
                return Err(plain::unknown(mode));
            }
            TransactionMode::IsolationLevel(_) => {}
        }
    }
    Ok(reads_only)
}

fn setting(name: &ObjectName) -> Result<String, SqlError> {
    Ok(parts(name)?.join("."))
}

fn shown(words: &[Ident]) -> String {
    let words: Vec<_> = words.iter().map(|word| word.value.to_lowercase()).collect();
    match &*words.join(" ") {
        "transaction isolation level" => "transaction_isolation".into(),
        "time zone" => "timezone".into(),
        "session authorization" => "session_authorization".into(),
        _ => words.join("."),
    }
}

/// A schema as it stands in the list that [`SEARCH_PATH`] is: in quotes, if it would be read as another without them.
fn schema(expr: &Expr) -> Result<String, SqlError> {
    let name = match expr {
        Expr::Identifier(name) => folded(name),
        expr => value(expr)?,
    };
    let is_plain = |character: char| matches!(character, 'a'..='z' | '0'..='9' | '_');
    Ok(if name.chars().all(is_plain) { name } else { format!("\"{}\"", name.replace('"', "\"\"")) })
}

fn value(expr: &Expr) -> Result<String, SqlError> {
    match expr {
        Expr::Identifier(name) => Ok(name.value.clone()),
        Expr::Value(value) => match &value.value {
            Literal::SingleQuotedString(text) | Literal::Number(text, false) => Ok(text.clone()),
            Literal::Boolean(on) => Ok(if *on { "on".into() } else { "off".into() }),
            _ => Err(plain::unknown(expr)),
        },
        Expr::UnaryOp { .. } => Ok(expr.to_string()),
        _ => Err(plain::unknown(expr)),
    }
}
