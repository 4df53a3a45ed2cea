//! Matches `SELECT` statements.

use bytes::Bytes;
use pgwire::api::Type;
use sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, LimitClause,
    OrderBy, OrderByKind, OrderBySort, Query, SelectItem, Value as Literal,
};

use super::column::Column;
use super::plain::{self, Inner, Outer};
use super::source::{Range, Source, TableName, folded, parts};
use super::term::{Number, Parameters, Text, number};
use super::types::{Constant, Order, Output, Read, Statement};
use super::view_schema;
use crate::error::SqlError;
use crate::value::Value;

pub(super) fn query(query: &Query, outer: Outer, parameters: &mut Parameters) -> Result<Statement, SqlError> {
    if !outer.ctes.is_empty() {
        return Err(plain::unknown(query));
    }
    let inner = plain::select(outer.body)?;
    let Some(from) = inner.from else {
        return constants(&outer, &inner).ok_or_else(|| plain::unknown(query));
    };
    let source = Source::of(from)?;
    if view_schema::exists(&source.table) {
        let name = &source.table.name;
        return view(&outer, &inner, name).ok_or_else(|| {
            SqlError::unsupported(format!("a query on {name} supports only a list of columns"))
        });
    }
    if inner.is_distinct {
        return shards(&outer, &inner, source).ok_or_else(|| plain::unknown(query));
    }
    if let Some((shard, name)) = max(&outer, &inner, &source, parameters)? {
        return Ok(Statement::Max { table: source.table, shard, name });
    }
    let outputs = outputs(inner.items, &source)?;
    Ok(Statement::Read(read(&outer, &inner, source, outputs, parameters)?))
}

/// Columns of a view, by their places.
fn view(outer: &Outer, inner: &Inner, view: &str) -> Option<Statement> {
    let all = view_schema::columns(view);
    let mut columns = Vec::new();
    for item in inner.items {
        match item {
            SelectItem::Wildcard(options) if *options == Default::default() => columns.extend(0..all.len()),
            SelectItem::UnnamedExpr(Expr::Identifier(ident)) => {
                columns.push(all.iter().position(|(name, _)| *name == folded(ident))?);
            }
            _ => return None,
        }
    }
    let is_plain =
        inner.filter.is_none() && !inner.is_distinct && outer.order_by.is_none() && outer.limit.is_none();
    is_plain.then(|| Statement::View { view: view.to_owned(), columns })
}

/// The entries that a query asks for whose rows are only counted: `SELECT 1` is as good as any.
pub(super) fn entries(query: &Query, parameters: &mut Parameters) -> Result<Read, SqlError> {
    let outer = plain::query(query)?;
    let inner = plain::select(outer.body)?;
    match inner.from {
        Some(from) if !inner.is_distinct && outer.ctes.is_empty() => {
            let source = Source::of(from)?;
            let outputs = match inner.items {
                [SelectItem::UnnamedExpr(Expr::Value(_))] => Vec::new(),
                items => outputs(items, &source)?,
            };
            read(&outer, &inner, source, outputs, parameters)
        }
        _ => Err(plain::unknown(query)),
    }
}

/// The shard whose head's seqno a query asks for, by its order or as the largest.
pub(super) fn head(query: &Query, parameters: &mut Parameters) -> Result<(TableName, Text), SqlError> {
    let outer = plain::query(query)?;
    let inner = plain::select(outer.body)?;
    if let Some(from) = inner.from {
        let source = Source::of(from)?;
        if let Some((shard, _)) = max(&outer, &inner, &source, parameters)? {
            return Ok((source.table, shard));
        }
    }
    let read = entries(query, parameters)?;
    let is_head = read.order == Order::Descending
        && read.limit == Some(1.into())
        && read.range == Range::default()
        && matches!(&*read.outputs, [Output { column: Column::Seqno, .. }]);
    if is_head { Ok((read.table, read.shard)) } else { Err(plain::unknown(query)) }
}

/// The columns that are asked for.
fn outputs(items: &[SelectItem], source: &Source) -> Result<Vec<Output>, SqlError> {
    let mut outputs = Vec::new();
    for item in items {
        match item {
            SelectItem::Wildcard(options) if *options == Default::default() => {
                let all = Column::ALL.map(|column| Output { column, name: column.name().into() });
                outputs.extend(all);
            }
            SelectItem::UnnamedExpr(expr) => {
                let column = source.column(expr)?.ok_or_else(|| plain::unknown(item))?;
                outputs.push(Output { column, name: column.name().into() });
            }
            SelectItem::ExprWithAlias { expr, alias } => {
                let column = source.column(expr)?.ok_or_else(|| plain::unknown(item))?;
                outputs.push(Output { column, name: folded(alias) });
            }
            _ => return Err(plain::unknown(item)),
        }
    }
    // It would take its room in the row each time.
    if outputs.iter().filter(|output| output.column == Column::Data).count() > 1 {
        return Err(SqlError::unsupported("the data column can be selected only once"));
    }
    Ok(outputs)
}

fn read(
    outer: &Outer,
    inner: &Inner,
    source: Source,
    outputs: Vec<Output>,
    parameters: &mut Parameters,
) -> Result<Read, SqlError> {
    let filter = source.filter(inner.filter, parameters)?;
    if let Some(other) = filter.rest.first() {
        return Err(plain::unknown(other));
    }
    let Some(shard) = filter.shard else {
        let table = &source.table.name;
        return Err(SqlError::unsupported("a query must select one shard").hint(format!(
            "Add WHERE shard = 'NAME'. SELECT DISTINCT shard FROM {table} lists the shards."
        )));
    };
    let order = match outer.order_by {
        Some(order_by) => order(order_by, &source)?,
        None => Order::Ascending,
    };
    let limit = limit(outer.limit, parameters)?;
    Ok(Read { table: source.table, shard, range: filter.range, order, limit, outputs })
}

/// By seqno: all entries have the same shard, so that its name may stand there, too.
fn order(order_by: &OrderBy, source: &Source) -> Result<Order, SqlError> {
    let OrderBy { kind: OrderByKind::Expressions(keys), interpolate: None } = order_by else {
        return Err(plain::unknown(order_by));
    };
    for key in keys {
        let descends = match key.options.sort {
            None | Some(OrderBySort::Asc) => false,
            Some(OrderBySort::Desc) => true,
            Some(OrderBySort::Using(_)) => return Err(plain::unknown(order_by)),
        };
        match source.column(&key.expr)? {
            Some(Column::Shard) => {}
            Some(Column::Seqno) if descends => return Ok(Order::Descending),
            Some(Column::Seqno) => return Ok(Order::Ascending),
            _ => return Err(plain::unknown(order_by)),
        }
    }
    Ok(Order::Ascending)
}

fn limit(clause: Option<&LimitClause>, parameters: &mut Parameters) -> Result<Option<Number>, SqlError> {
    match clause {
        None => Ok(None),
        Some(LimitClause::LimitOffset { limit, offset: None, limit_by }) if limit_by.is_empty() => {
            limit.as_ref().map(|limit| number(limit, parameters)).transpose()
        }
        Some(clause) => Err(plain::unknown(clause)),
    }
}

/// `SELECT DISTINCT shard`: in order, whether or not that is asked for.
fn shards(outer: &Outer, inner: &Inner, source: Source) -> Option<Statement> {
    let (expr, name) = match inner.items {
        [SelectItem::UnnamedExpr(expr)] => (expr, Column::Shard.name().to_owned()),
        [SelectItem::ExprWithAlias { expr, alias }] => (expr, folded(alias)),
        _ => return None,
    };
    let is_listing = source.column(expr).ok()? == Some(Column::Shard)
        && inner.filter.is_none()
        && outer.limit.is_none()
        && outer.order_by.is_none_or(|order_by| match &order_by.kind {
            OrderByKind::Expressions(keys) => {
                let [key] = &**keys else { return false };
                let ascends = matches!(key.options.sort, None | Some(OrderBySort::Asc));
                ascends && source.column(&key.expr) == Ok(Some(Column::Shard))
            }
            OrderByKind::All(_) => false,
        });
    is_listing.then_some(Statement::Shards { table: source.table, name })
}

/// `SELECT max(sequence_number) ... WHERE shard = ...`: the shard, and the name of the column.
fn max(
    outer: &Outer,
    inner: &Inner,
    source: &Source,
    parameters: &mut Parameters,
) -> Result<Option<(Text, String)>, SqlError> {
    let (expr, name) = match inner.items {
        [SelectItem::UnnamedExpr(expr)] => (expr, None),
        [SelectItem::ExprWithAlias { expr, alias }] => (expr, Some(folded(alias))),
        _ => return Ok(None),
    };
    let Some((function, [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))])) = call(expr) else {
        return Ok(None);
    };
    if function != "max" || source.column(argument)? != Some(Column::Seqno) {
        return Ok(None);
    }
    let filter = source.filter(inner.filter, parameters)?;
    let is_plain = filter.range == Range::default()
        && filter.rest.is_empty()
        && outer.order_by.is_none()
        && outer.limit.is_none();
    Ok(filter.shard.filter(|_| is_plain).map(|shard| (shard, name.unwrap_or(function))))
}

/// A function's name, without the schema that all of PostgreSQL's are in, and its arguments.
fn call(expr: &Expr) -> Option<(String, &[FunctionArg])> {
    let Expr::Function(function) = expr else { return None };
    let Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args,
        filter: None,
        null_treatment: None,
        over: None,
        within_group,
    } = function
    else {
        return None;
    };
    let name = match &mut *parts(name).ok()? {
        [name] => std::mem::take(name),
        [schema, name] if schema == "pg_catalog" => std::mem::take(name),
        _ => return None,
    };
    let args = match args {
        FunctionArguments::None => &[][..],
        FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses })
            if clauses.is_empty() =>
        {
            args
        }
        _ => return None,
    };
    within_group.is_empty().then_some((name, args))
}

/// `SELECT 1`, `SELECT version()` and the like.
fn constants(outer: &Outer, inner: &Inner) -> Option<Statement> {
    let is_plain =
        inner.filter.is_none() && !inner.is_distinct && outer.order_by.is_none() && outer.limit.is_none();
    let mut row = Vec::new();
    for item in inner.items {
        let (expr, alias) = match item {
            SelectItem::UnnamedExpr(expr) => (expr, None),
            SelectItem::ExprWithAlias { expr, alias } => (expr, Some(folded(alias))),
            _ => return None,
        };
        let (name, constant) = constant(expr)?;
        row.push((alias.unwrap_or(name), constant));
    }
    (is_plain && !row.is_empty()).then_some(Statement::Constants(row))
}

fn constant(expr: &Expr) -> Option<(String, Constant)> {
    let unnamed = |constant| Some(("?column?".to_owned(), constant));
    if let Some((name, [])) = call(expr) {
        let constant = match &*name {
            "version" => Constant::Setting("version"),
            "current_schema" => Constant::Setting("current_schema"),
            "current_database" | "current_catalog" => Constant::Setting("current_database"),
            "current_user" | "session_user" | "user" => Constant::Setting("session_authorization"),
            "pg_is_in_recovery" => Constant::IsReadOnly,
            // There are no such locks.
            "pg_advisory_unlock_all" => Constant::Value(Type::VOID, Value::Text(Bytes::new())),
            _ => return None,
        };
        return Some((name, constant));
    }
    match expr {
        Expr::Nested(expr) => constant(expr),
        Expr::Value(value) => match &value.value {
            Literal::Number(digits, false) => {
                let constant = match digits.parse() {
                    Ok(number) => Constant::Value(Type::INT4, Value::Integer(number)),
                    Err(_) => Constant::Value(Type::INT8, Value::Number(digits.parse().ok()?)),
                };
                unnamed(constant)
            }
            Literal::SingleQuotedString(text) => {
                unnamed(Constant::Value(Type::TEXT, Value::Text(text.clone().into())))
            }
            _ => None,
        },
        _ => None,
    }
}
