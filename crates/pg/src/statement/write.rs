//! Matches writes: an `INSERT` that appends one entry, with any supported check that it follows the head, and
//! a `DELETE` of the oldest entries.

use sqlparser::ast::{
    BinaryOperator, Cte, Delete, Expr, Insert, OnConflictAction, OnInsert, Query, SelectItem, SetExpr,
    TableAlias, TableFactor, UnaryOperator, Values,
};

use super::column::Column;
use super::plain::{self, Outer};
use super::select;
use super::source::{Filter, Range, Source, TableName, conjuncts, folded, is_name, no_column, parts};
use super::term::{Parameters, data, number, text};
use super::types::{Append, Guard, Order, Row, Statement, Truncate};
use crate::error::{SqlError, sqlstate};

/// `around`: the query whose `WITH` stands before the `INSERT`.
pub(super) fn insert(
    tree: &Insert,
    around: Option<&Query>,
    parameters: &mut Parameters,
) -> Result<Statement, SqlError> {
    let (name, columns, query, on) = plain::insert(tree)?;
    let columns = columns
        .iter()
        .map(|column| match &*parts(column)? {
            [name] => Column::named(name).ok_or_else(|| no_column(&Expr::Identifier(name.as_str().into()))),
            _ => Err(plain::unknown(column)),
        })
        .collect::<Result<Vec<_>, _>>()?;
    let passes_over = match on {
        None => false,
        Some(OnInsert::OnConflict(conflict)) if conflict.action == OnConflictAction::DoNothing => true,
        Some(other) => return Err(plain::unknown(other)),
    };
    let before = around.map(plain::query).transpose()?;
    if before.as_ref().is_some_and(|before| before.order_by.is_some() || before.limit.is_some()) {
        return Err(plain::unknown(tree));
    }
    let source = plain::query(query)?;
    let ctes = match (before.map_or(&[][..], |before| before.ctes), source.ctes) {
        (ctes, []) | ([], ctes) => ctes,
        _ => return Err(plain::unknown(query)),
    };
    if source.order_by.is_some() || source.limit.is_some() {
        return Err(plain::unknown(query));
    }
    let table = TableName::of(name)?;
    let (rows, guard) = rows(&source, ctes, &table, parameters)?;
    let rows = rows.into_iter().map(|exprs| match &*columns {
        [] => row(&exprs, Column::ALL.get(..exprs.len()).unwrap_or(&Column::ALL), parameters),
        columns => row(&exprs, columns, parameters),
    });
    let rows = rows.collect::<Result<Vec<_>, _>>()?;
    Ok(Statement::Append(Append { table, rows, guard, passes_over }))
}

fn row(exprs: &[&Expr], columns: &[Column], parameters: &mut Parameters) -> Result<Row, SqlError> {
    if exprs.len() != columns.len() {
        let than = if exprs.len() > columns.len() {
            "expressions than target columns"
        } else {
            "target columns than expressions"
        };
        return Err(SqlError::new(sqlstate::SYNTAX, format!("INSERT has more {than}")));
    }
    let of = |wanted: Column| {
        let place = columns.iter().position(|column| *column == wanted);
        place.map(|place| exprs[place]).ok_or_else(|| {
            let message = format!("null value in column \"{}\" violates not-null constraint", wanted.name());
            SqlError::new(sqlstate::NOT_NULL, message)
        })
    };
    Ok(Row {
        shard: text(of(Column::Shard)?, parameters)?,
        seqno: number(of(Column::Seqno)?, parameters)?,
        data: data(of(Column::Data)?, parameters)?,
    })
}

/// The rows to be inserted, as expressions, and what must hold for them to be.
fn rows<'a>(
    source: &Outer<'a>,
    ctes: &'a [Cte],
    table: &TableName,
    parameters: &mut Parameters,
) -> Result<(Vec<Vec<&'a Expr>>, Guard), SqlError> {
    if let (SetExpr::Values(values), []) = (source.body, ctes) {
        return Ok((values_of(values), Guard::None));
    }
    let select = plain::select(source.body)?;
    if select.is_distinct {
        return Err(plain::unknown(source.body));
    }
    let items = select.items.iter().map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Ok(expr),
        item => Err(plain::unknown(item)),
    });
    let items = items.collect::<Result<Vec<_>, _>>()?;
    let conditions = select.filter.map(conjuncts).unwrap_or_default();
    match (select.from, ctes) {
        (None, []) => Ok((vec![items], guard(&conditions, table, parameters)?)),
        (Some(TableFactor::Derived { lateral: false, subquery, alias: Some(alias), sample: None }), []) => {
            let Outer { ctes: [], body: SetExpr::Values(values), order_by: None, limit: None } =
                plain::query(subquery)?
            else {
                return Err(plain::unknown(subquery));
            };
            let rows = values_of(values);
            let rows = rows.iter().map(|row| items.iter().map(|item| item_of(item, alias, row)).collect());
            Ok((rows.collect::<Result<_, _>>()?, guard(&conditions, table, parameters)?))
        }
        (Some(from), [cte]) => {
            let Source { table: read, .. } = Source::of(from)?;
            if read != (TableName { schema: None, name: folded(&cte.alias.name) })
                || !cte.alias.columns.is_empty()
            {
                return Err(plain::unknown(from));
            }
            Ok((vec![items], guard_of_cte(cte, &conditions, table, parameters)?))
        }
        _ => Err(plain::unknown(source.body)),
    }
}

fn values_of(values: &Values) -> Vec<Vec<&Expr>> {
    values.rows.iter().map(|row| row.content.iter().collect()).collect()
}

/// What an item of a `SELECT` from `(VALUES ...) AS v (...)` is in one of its rows.
fn item_of<'a>(item: &'a Expr, alias: &TableAlias, row: &[&'a Expr]) -> Result<&'a Expr, SqlError> {
    let name = match item {
        Expr::Identifier(name) => name,
        Expr::CompoundIdentifier(names) => match &**names {
            [table, name] if folded(table) == folded(&alias.name) => name,
            _ => return Err(no_column(item)),
        },
        value => return Ok(value),
    };
    let place = alias.columns.iter().position(|column| folded(&column.name) == folded(name));
    place.and_then(|place| row.get(place).copied()).ok_or_else(|| no_column(item))
}

/// A guard that a `WHERE` is.
fn guard(conditions: &[&Expr], table: &TableName, parameters: &mut Parameters) -> Result<Guard, SqlError> {
    let condition = match conditions {
        [] => return Ok(Guard::None),
        [condition] => *condition,
        [_, other, ..] => return Err(plain::unknown(other)),
    };
    let absent = match condition {
        Expr::Exists { subquery, negated: true } => Some(subquery),
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => match &**expr {
            Expr::Exists { subquery, negated: false } => Some(subquery),
            _ => None,
        },
        _ => None,
    };
    if let Some(subquery) = absent {
        let read = select::entries(subquery, parameters)?;
        return if read.range == Range::default() && read.limit.is_none() && read.table == *table {
            Ok(Guard::Empty(read.shard))
        } else {
            Err(plain::unknown(subquery))
        };
    }
    let (head, expected) = match condition {
        Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => match (&**left, &**right) {
            (Expr::Subquery(head), expected) | (expected, Expr::Subquery(head)) => (head, expected),
            _ => return Err(plain::unknown(condition)),
        },
        _ => return Err(plain::unknown(condition)),
    };
    let (read, shard) = select::head(head, parameters)?;
    if read != *table {
        return Err(plain::unknown(head));
    }
    Ok(Guard::Head(shard, number(expected, parameters)?))
}

/// A guard that is a row of a `WITH`: an entry that must be there, or the head, which the `WHERE` then compares.
fn guard_of_cte(
    cte: &Cte,
    conditions: &[&Expr],
    table: &TableName,
    parameters: &mut Parameters,
) -> Result<Guard, SqlError> {
    if let [condition] = conditions {
        let (read, shard) = select::head(&cte.query, parameters)?;
        let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = condition else {
            return Err(plain::unknown(condition));
        };
        let (name, expected) = if is_name(left) { (left, right) } else { (right, left) };
        let row = Source::of_cte(cte);
        return if read == *table && row.column(name)? == Some(Column::Seqno) {
            Ok(Guard::Head(shard, number(expected, parameters)?))
        } else {
            Err(plain::unknown(condition))
        };
    }
    let read = select::entries(&cte.query, parameters)?;
    match (&*read.range.from, &*read.range.to) {
        ([from], [to])
            if from == to
                && conditions.is_empty()
                && read.limit.is_none()
                && read.order == Order::Ascending
                && read.table == *table =>
        {
            Ok(Guard::Entry(read.shard, from.clone()))
        }
        _ => Err(plain::unknown(&cte.query)),
    }
}

pub(super) fn delete(tree: &Delete, parameters: &mut Parameters) -> Result<Statement, SqlError> {
    let (from, condition) = plain::delete(tree)?;
    let source = Source::of(from)?;
    let Filter { shard, range, rest } = source.filter(condition, parameters)?;
    let unguarded = || {
        SqlError::unsupported("a DELETE must select one shard and keep its newest entry").hint(
            "DELETE FROM t WHERE shard = $1 AND sequence_number < $2 AND EXISTS (SELECT * FROM t WHERE shard = $1 AND sequence_number >= $2)",
        )
    };
    let (Some(shard), [Expr::Exists { subquery, negated: false }]) = (shard, &*rest) else {
        return Err(unguarded());
    };
    let stays = select::entries(subquery, parameters)?;
    match (&*stays.range.from, &*stays.range.to) {
        ([from], []) if stays.table == source.table && stays.limit.is_none() && !range.to.is_empty() => {
            let stays = (stays.shard, from.clone());
            Ok(Statement::Truncate(Truncate { table: source.table, shard, range, stays }))
        }
        _ => Err(unguarded()),
    }
}
