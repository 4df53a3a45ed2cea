//! Matches `INSERT`.

use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;
use sqlparser::ast::{
    self, ConflictTarget, Cte, Expr, OnConflict, OnConflictAction, OnInsert, Query, SelectItem, SetExpr,
    TableAlias, TableFactor,
};

use super::parameters::Parameters;
use super::plain::{self, Inner, Outer};
use super::source::{Source, column_name, conjuncts, folded, no_column, simple_name};
use super::types::{Guard, Insert};
use super::{Target, bind, guard, select};
use crate::error::{SqlError, sqlstate};
use crate::scalar::Scalar;
use crate::table::primary_key_name;

/// `around` is the query whose `WITH` stands before the `INSERT`.
pub(super) fn insert(
    tree: &ast::Insert,
    around: Option<&Query>,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Insert, SqlError> {
    let query = plain::insert(tree)?;
    let source = Source::unaliased(target);
    let columns = source.listed(&tree.columns.iter().map(simple_name).collect::<Result<Vec<_>, _>>()?)?;
    source.check_writable(&columns)?;
    let (outer_ctes, (ctes, body)) = (around.map(unordered).transpose()?, unordered(query)?);
    let (([], ctes) | (ctes, [])) = (outer_ctes.map_or(&[][..], |(ctes, _)| ctes), ctes) else {
        return Err(plain::unknown(query));
    };
    let (exprs, guard) = rows(body, ctes, target, parameters)?;
    if exprs.len() > COMMIT_OPERATIONS_MAX {
        let why = format!("an INSERT can have at most {COMMIT_OPERATIONS_MAX} rows");
        return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why));
    }
    let mut rows: Vec<[Scalar; 3]> = Vec::with_capacity(exprs.len());
    for row in &exprs {
        if row.len() != exprs[0].len() {
            return Err(SqlError::new(sqlstate::SYNTAX, "VALUES lists must all be the same length"));
        } else if row.len() > columns.len() {
            return Err(SqlError::new(sqlstate::SYNTAX, "INSERT has more expressions than target columns"));
        } else if row.len() < tree.columns.len() {
            return Err(SqlError::new(sqlstate::SYNTAX, "INSERT has more target columns than expressions"));
        }
        let mut scalars = [const { Scalar::Given(None) }; 3];
        for ((column, expr), in_first) in columns.iter().zip(row).zip(&exprs[0]) {
            scalars[*column] = match rows.first() {
                // A literal in the select list is in every row, but must be in memory only once.
                Some(first) if std::ptr::eq(*expr, *in_first) => first[*column].clone(),
                _ => bind::value(expr, target.table.shape.kinds()[*column], parameters)?,
            };
        }
        rows.push(scalars);
    }
    match &tree.on {
        None
        | Some(OnInsert::OnConflict(OnConflict {
            conflict_target: None,
            action: OnConflictAction::DoNothing,
        })) => {}
        Some(OnInsert::OnConflict(OnConflict {
            conflict_target: Some(key),
            action: OnConflictAction::DoNothing,
        })) => {
            check_conflict_target(key, &source)?;
        }
        Some(other) => return Err(plain::unknown(other)),
    }
    let returning = select::returning(tree.returning.as_deref(), &source, parameters)?;
    Ok(Insert { rows, guard, skips_duplicates: tree.on.is_some(), returning })
}

/// The only unique constraint is the primary key.
fn check_conflict_target(target: &ConflictTarget, source: &Source) -> Result<(), SqlError> {
    match target {
        ConflictTarget::Columns { columns, predicate: None } => {
            let mut columns =
                columns.iter().map(|name| source.named(&folded(name))).collect::<Result<Vec<_>, _>>()?;
            columns.sort_unstable();
            columns.dedup();
            if !columns.into_iter().eq(0..source.table.shape.key_columns()) {
                let why = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
                return Err(SqlError::new(sqlstate::BAD_COLUMN_REFERENCE, why));
            }
        }
        ConflictTarget::OnConstraint(name) => {
            let (name, table) = (simple_name(name)?, &source.called);
            // Earlier releases did not shorten a long name.
            if name != primary_key_name(table) && name != format!("{table}_pkey") {
                let why = format!("constraint \"{name}\" for table \"{table}\" does not exist");
                return Err(SqlError::new(sqlstate::NO_OBJECT, why));
            }
        }
        other => return Err(plain::unknown(other)),
    }
    Ok(())
}

fn unordered(query: &Query) -> Result<(&[Cte], &SetExpr), SqlError> {
    match plain::query(query)? {
        Outer { ctes, body, order_by: None, limit: None, locks: false } => Ok((ctes, body)),
        _ => Err(plain::unknown(query)),
    }
}

type Exprs<'a> = Vec<Vec<&'a Expr>>;

/// The rows to insert, as expressions, and their guard.
fn rows<'a>(
    body: &'a SetExpr,
    ctes: &'a [Cte],
    target: Target,
    parameters: &mut Parameters,
) -> Result<(Exprs<'a>, Option<Guard>), SqlError> {
    if let (Some(rows), []) = (values(body), ctes) {
        return Ok((rows, None));
    }
    let Inner { is_distinct: false, group_by: [], items, from, filter } = plain::select(body)? else {
        return Err(plain::unknown(body));
    };
    let condition = match *filter.map(conjuncts).unwrap_or_default() {
        [] => None,
        [condition] => Some(condition),
        [_, other, ..] => return Err(plain::unknown(other)),
    };
    let exprs = || items.iter().map(|item| Ok(select::named(item)?.0)).collect::<Result<Vec<_>, SqlError>>();
    let rows = match (from, ctes) {
        (None, []) => vec![exprs()?],
        (Some(TableFactor::Derived { lateral: false, subquery, alias: Some(alias), sample: None }), []) => {
            let rows = match unordered(subquery)? {
                ([], body) => values(body),
                _ => None,
            };
            let rows = rows.ok_or_else(|| plain::unknown(subquery))?;
            if matches!(items, [SelectItem::Wildcard(options)] if *options == Default::default()) {
                rows
            } else {
                let exprs = exprs()?;
                let rows =
                    rows.iter().map(|row| exprs.iter().map(|item| item_of(item, alias, row)).collect());
                rows.collect::<Result<_, _>>()?
            }
        }
        (Some(from), [cte]) => {
            let (name, alias) = plain::table(from)?;
            let renames = alias.is_some() && condition.is_some() || !cte.alias.columns.is_empty();
            if simple_name(name)? != folded(&cte.alias.name) || renames {
                return Err(plain::unknown(from));
            }
            return Ok((vec![exprs()?], Some(guard::of_cte(cte, condition, target, parameters)?)));
        }
        _ => return Err(plain::unknown(body)),
    };
    Ok((rows, condition.map(|condition| guard::of_condition(condition, target, parameters)).transpose()?))
}

fn values(body: &SetExpr) -> Option<Exprs<'_>> {
    let SetExpr::Values(values) = body else { return None };
    Some(values.rows.iter().map(|row| row.content.iter().collect()).collect())
}

/// What an item of a `SELECT` from `(VALUES ...) AS v (...)` is in one of its rows.
fn item_of<'a>(item: &'a Expr, alias: &TableAlias, row: &[&'a Expr]) -> Result<&'a Expr, SqlError> {
    let Some(name) = column_name(item, &folded(&alias.name))? else { return Ok(item) };
    let index = alias.columns.iter().position(|column| folded(&column.name) == name);
    index.and_then(|index| row.get(index).copied()).ok_or_else(|| no_column(&name))
}
