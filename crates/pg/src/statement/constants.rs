//! Matches `SELECT` without a table, and on a system view.

use bytes::Bytes;
use pgwire::api::Type;
use sqlparser::ast::{BinaryOperator, Expr, Query, SelectItem, Value as Literal};

use super::parameters::Parameters;
use super::plain::{self, Inner, Outer};
use super::source::{conjuncts, folded, parts, table_name};
use super::types::{Constant, Statement};
use super::{bind, select, view_schema};
use crate::error::SqlError;
use crate::scalar::Scalar;
use crate::value::{Kind, Value};

pub(super) fn query(query: &Query, parameters: &mut Parameters) -> Result<Statement, SqlError> {
    let inner = unordered(query)?;
    if inner.filter.is_some() || inner.items.is_empty() {
        return Err(plain::unknown(query));
    }
    if let Some(from) = inner.from {
        let name = table_name(plain::table(from)?.0)?.name;
        let columns = view_columns(inner.items, &name).ok_or_else(|| {
            SqlError::unsupported(format!("a query on {name} supports only a list of columns"))
        })?;
        select::check_width(columns.len(), std::iter::empty())?;
        return Ok(Statement::View { view: name, columns });
    }
    let (mut row, mut scalars) = (Vec::new(), Vec::new());
    for item in inner.items {
        let (expr, name) = select::named(item)?;
        let (of_type, constant) = match special(expr) {
            Some(special) => special,
            None => {
                let (scalar, kind) = bind::output(expr, None, parameters)?;
                scalars.push((kind, scalar.clone()));
                (kind.to_type(), Constant::Scalar(scalar))
            }
        };
        row.push((name, of_type, constant));
    }
    select::check_width(row.len(), scalars.iter().map(|(kind, scalar): &(Kind, _)| (*kind, scalar)))?;
    Ok(Statement::Constants(row))
}

/// A `SELECT` with nothing but items, `FROM` and `WHERE`.
fn unordered(query: &Query) -> Result<Inner<'_>, SqlError> {
    match plain::query(query)? {
        Outer { ctes: [], body, order_by: None, limit: None, locks: false } => match plain::select(body)? {
            inner @ Inner { is_distinct: false, group_by: [], .. } => Ok(inner),
            _ => Err(plain::unknown(query)),
        },
        _ => Err(plain::unknown(query)),
    }
}

fn view_columns(items: &[SelectItem], view: &str) -> Option<Vec<usize>> {
    let all = view_schema::columns(view);
    let mut columns = Vec::new();
    for item in items {
        match item {
            SelectItem::Wildcard(options) if *options == Default::default() => columns.extend(0..all.len()),
            SelectItem::UnnamedExpr(Expr::Identifier(ident)) => {
                columns.push(all.iter().position(|(name, _)| *name == folded(ident))?);
            }
            _ => return None,
        }
    }
    Some(columns)
}

/// A function of the session or the node.
fn special(expr: &Expr) -> Option<(Type, Constant)> {
    let (name, arguments) = match expr {
        Expr::Nested(expr) => return special(expr),
        Expr::Exists { subquery, negated: false } => {
            return Some((Type::BOOL, Constant::HasTable(has_table(subquery)?)));
        }
        Expr::Identifier(name) if name.quote_style.is_none() && folded(name) == "current_schema" => {
            (folded(name), vec![])
        }
        _ => plain::call(expr).filter(|call| !call.is_distinct).map(|call| (call.name, call.arguments))?,
    };
    let setting = |name: &str| Constant::Setting(name.into());
    Some(match (&*name, &*arguments) {
        ("version", []) => (Type::TEXT, setting("version")),
        ("current_schema", []) => (Type::NAME, Constant::CurrentSchema),
        ("current_database" | "current_catalog", []) => (Type::NAME, setting("current_database")),
        ("current_user" | "session_user" | "user", []) => (Type::NAME, setting("session_authorization")),
        ("pg_is_in_recovery", []) => (Type::BOOL, Constant::IsReadOnly),
        // There are no such locks.
        ("pg_advisory_unlock_all", []) => {
            (Type::VOID, Constant::Scalar(Scalar::Given(Some(Value::Text(Bytes::new())))))
        }
        ("current_setting", [Some(name)]) => (Type::TEXT, setting(&string(name)?.to_lowercase())),
        ("set_config", [Some(name), Some(value), Some(Expr::Value(is_local))]) => {
            let Literal::Boolean(is_local) = is_local.value else { return None };
            (
                Type::TEXT,
                Constant::SetConfig {
                    name: string(name)?.to_lowercase(),
                    value: string(value)?.into(),
                    is_local,
                },
            )
        }
        _ => return None,
    })
}

fn string(expr: &Expr) -> Option<&str> {
    if let Expr::Value(value) = expr { bind::string(&value.value) } else { None }
}

/// The `t` of `SELECT * FROM information_schema.tables WHERE table_name = 't' AND table_schema = CURRENT_SCHEMA`.
fn has_table(query: &Query) -> Option<String> {
    let inner = unordered(query).ok()?;
    let is_listing = parts(plain::table(inner.from?).ok()?.0).ok()? == ["information_schema", "tables"]
        && matches!(inner.items, [SelectItem::Wildcard(_) | SelectItem::UnnamedExpr(Expr::Value(_))]);
    let conditions = conjuncts(inner.filter?);
    let compared = |column: &str| {
        conditions.iter().find_map(|condition| match condition {
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                matches!(&**left, Expr::Identifier(name) if folded(name) == column).then_some(&**right)
            }
            _ => None,
        })
    };
    let is_current = special(compared("table_schema")?)?.1 == Constant::CurrentSchema;
    (is_listing && is_current && conditions.len() == 2).then_some(string(compared("table_name")?)?.into())
}
