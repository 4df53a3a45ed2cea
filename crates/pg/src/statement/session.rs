//! Matches statements on the session and its transaction.

use sqlparser::ast::{
    CloseCursor, ContextModifier, DiscardObject, Expr, Ident, ObjectName, Reset, Set, Statement as Tree,
    TransactionAccessMode, TransactionIsolationLevel, TransactionMode, Value as Literal,
};

use super::plain;
use super::source::{folded, parts};
use super::types::{Control, Modes, Statement};
use crate::error::SqlError;
use crate::settings::SEARCH_PATH;

pub(super) fn statement(tree: &Tree) -> Result<Statement, SqlError> {
    Ok(Statement::Control(match tree {
        Tree::StartTransaction {
            modes: named,
            begin,
            modifier: None,
            statements,
            exception: None,
            has_end_keyword: false,
            ..
        } if statements.is_empty() => {
            Control::Begin { tag: if *begin { "BEGIN" } else { "START TRANSACTION" }, modes: modes(named)? }
        }
        Tree::Commit { chain: false, modifier: None, .. } => Control::Commit,
        Tree::Rollback { chain: false, savepoint: None } => Control::Rollback,
        Tree::Rollback { chain: false, savepoint: Some(name) } => Control::RollbackTo(folded(name)),
        Tree::Savepoint { name } => Control::Savepoint(folded(name)),
        Tree::ReleaseSavepoint { name } => Control::Release(folded(name)),
        Tree::Set(set) => self::set(set)?,
        Tree::Reset(reset) => match &reset.reset {
            Reset::ALL => Control::ResetAll,
            Reset::ConfigurationParameter(name) => {
                Control::Set { tag: "RESET", name: setting(name)?, value: None, is_local: false }
            }
            Reset::SessionAuthorization => return Err(plain::unknown(tree)),
        },
        Tree::ShowVariable { variable } => return Ok(Statement::Show(shown(variable))),
        Tree::Discard { object_type: DiscardObject::ALL } => Control::DiscardAll,
        Tree::Close { cursor: CloseCursor::All } => Control::ClosePortals,
        // There are no notifications.
        Tree::UNLISTEN { .. } => Control::Nothing { tag: "UNLISTEN" },
        Tree::Deallocate { name, .. } => Control::Deallocate(Some(folded(name)).filter(|name| name != "all")),
        other => return Err(plain::unknown(other)),
    }))
}

fn set(set: &Set) -> Result<Control, SqlError> {
    let (name, value, is_local) = match set {
        Set::SingleAssignment { scope, hivevar: false, variable, values }
            if *scope != Some(ContextModifier::Global) =>
        {
            let name = setting(variable)?;
            let value = if name == SEARCH_PATH { schema } else { value };
            let text = values.iter().map(value).collect::<Result<Vec<_>, _>>()?.join(", ");
            let is_default = matches!(&**values, [Expr::Identifier(word)] if folded(word) == "default");
            (name, (!is_default).then_some(text), *scope == Some(ContextModifier::Local))
        }
        Set::SetTimeZone { local, value: zone } => {
            let is_default =
                matches!(zone, Expr::Identifier(word) if matches!(&*folded(word), "default" | "local"));
            ("timezone".into(), (!is_default).then_some(value(zone)?), *local)
        }
        Set::SetNames { charset_name, collation_name: None } => {
            ("client_encoding".into(), Some(charset_name.value.clone()), false)
        }
        Set::SetTransaction { modes: named, snapshot: None, session } => {
            return modes(named).map(if *session { Control::SetDefaults } else { Control::SetTransaction });
        }
        other => return Err(plain::unknown(other)),
    };
    Ok(Control::Set { tag: "SET", name, value, is_local })
}

fn modes(named: &[TransactionMode]) -> Result<Modes, SqlError> {
    let mut modes = Modes::default();
    for mode in named {
        match mode {
            TransactionMode::AccessMode(access) => {
                modes.reads_only = Some(*access == TransactionAccessMode::ReadOnly)
            }
            TransactionMode::IsolationLevel(level) => {
                modes.isolation = Some(match level {
                    TransactionIsolationLevel::ReadUncommitted => "read uncommitted",
                    TransactionIsolationLevel::ReadCommitted => "read committed",
                    TransactionIsolationLevel::RepeatableRead => "repeatable read",
                    TransactionIsolationLevel::Serializable => "serializable",
                    TransactionIsolationLevel::Snapshot => return Err(plain::unknown(mode)),
                });
            }
        }
    }
    Ok(modes)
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
