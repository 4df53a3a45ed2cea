//! Matches `SELECT` on a table, and `RETURNING`.

use sqlparser::ast::{
    Expr, LimitClause, OrderBy, OrderByExpr, OrderByKind, OrderBySort, Query, SelectItem,
    SelectItemQualifiedWildcardKind, Value as Literal,
};

use super::parameters::Parameters;
use super::source::{Source, folded, hidden_in_write, simple_name};
use super::types::{Grouping, Order, Outputs, Select, SortKey};
use super::{Target, bind, plain};
use crate::error::{SqlError, sqlstate};
use crate::filter::Filter;
use crate::hidden::{LSN, is_hidden};
use crate::scalar::{Scalar, aggregate};
use crate::table::{DATA, KEY, SEQNO, Shape};
use crate::value::Kind;

/// As in PostgreSQL.
const COLUMNS_MAX: usize = 1664;

pub(super) fn select(query: &Query, target: Target, parameters: &mut Parameters) -> Result<Select, SqlError> {
    let outer = plain::query(query)?;
    let inner = plain::select(outer.body)?;
    let (Some(from), []) = (inner.from, outer.ctes) else { return Err(plain::unknown(query)) };
    let source = Source::of(from, target)?;
    let outputs = outputs(inner.items, Some(&source), parameters)?;
    let filter = source.exact_filter(inner.filter, parameters)?;
    let keys = sort_keys(outer.order_by, &outputs, &source, parameters)?;
    let scalars = || outputs.scalars.iter().chain(keys.iter().map(|key| &key.scalar));
    let has_aggregates = scalars().any(|scalar| scalar.uses(is_aggregate));
    let grouping = match inner.group_by {
        [] if inner.is_distinct => {
            // Only the key is supported: one row per shard is then distinct.
            if scalars().any(|scalar| *scalar != Scalar::Column(KEY)) {
                return Err(plain::unknown(query));
            }
            Grouping::ByKey
        }
        [] if has_aggregates => Grouping::All,
        [] => Grouping::None,
        [by] if !inner.is_distinct => {
            // Unlike in ORDER BY, a table's column wins over an alias, unless it is hidden.
            let by = match source.column(by) {
                Ok(Some(column)) if !is_hidden(column) => Scalar::Column(column),
                _ => output_or_input(by, &outputs, &source, parameters)?,
            };
            if by != Scalar::Column(KEY) {
                return Err(SqlError::unsupported(format!(
                    "only GROUP BY {} is supported",
                    source.table.columns[KEY]
                )));
            }
            Grouping::ByKey
        }
        _ => return Err(plain::unknown(query)),
    };
    if grouping != Grouping::None {
        let ungrouped = (usize::from(grouping == Grouping::ByKey)..aggregate::COUNT)
            .find(|column| scalars().any(|scalar| scalar.uses(|used| used == *column)));
        if let Some(column) = ungrouped {
            let column = source.table.describe(column).0;
            let why = format!(
                "column \"{column}\" must appear in the GROUP BY clause or be used in an aggregate function"
            );
            return Err(SqlError::new(sqlstate::GROUPING, why));
        }
        if outer.locks {
            return Err(SqlError::unsupported(
                "a locking clause is not allowed with DISTINCT, GROUP BY or aggregates",
            ));
        }
    }
    let needs_meta = |column| is_hidden(column) || column >= aggregate::END;
    let with_meta = filter.hidden.tests_rows() || scalars().any(|scalar| scalar.uses(needs_meta));
    // A stream knows its rows and aggregates from the shards' bounds.
    let can_stream = !filter.hidden.tests_rows() && (!with_meta || grouping == Grouping::None);
    let order = if can_stream { order(keys, &filter, source.table.shape) } else { Order::Sorted(keys) };
    let limit = match outer.limit {
        None => None,
        Some(LimitClause::LimitOffset { limit, offset, limit_by })
            if limit_by.is_empty()
                && offset.as_ref().is_none_or(|offset| offset.value.to_string() == "0") =>
        {
            limit.as_ref().map(|limit| bind::value(limit, Kind::Number, parameters)).transpose()?
        }
        Some(clause) => return Err(plain::unknown(clause)),
    };
    Ok(Select { outputs, filter, grouping, order, limit, locks: outer.locks, with_meta })
}

pub(super) fn is_aggregate(column: usize) -> bool {
    column >= aggregate::COUNT
}

pub(super) fn returning(
    items: Option<&[SelectItem]>,
    source: &Source,
    parameters: &mut Parameters,
) -> Result<Option<Outputs>, SqlError> {
    let Some(items) = items else { return Ok(None) };
    let outputs = outputs(items, Some(source), parameters)?;
    if outputs.scalars.iter().any(|scalar| scalar.uses(is_aggregate)) {
        return Err(SqlError::new(sqlstate::GROUPING, "aggregate functions are not allowed in RETURNING"));
    } else if outputs.scalars.iter().any(|scalar| scalar.uses(is_hidden)) {
        return Err(hidden_in_write());
    } else if outputs.columns.iter().any(|(_, kind)| *kind == Kind::Time) {
        // Formatting it could fail after the commit.
        return Err(SqlError::unsupported("RETURNING cannot return a time"));
    }
    Ok(Some(outputs))
}

/// The given columns of a table.
pub(super) fn of_columns(columns: &[usize], source: &Source) -> Outputs {
    let described = columns.iter().map(|index| source.table.describe(*index));
    Outputs {
        columns: described.map(|(name, kind)| (name.into(), kind)).collect(),
        scalars: columns.iter().copied().map(Scalar::Column).collect(),
    }
}

fn outputs(
    items: &[SelectItem],
    source: Option<&Source>,
    parameters: &mut Parameters,
) -> Result<Outputs, SqlError> {
    let (mut columns, mut scalars) = (Vec::new(), Vec::new());
    for item in items {
        let all = match (item, source) {
            (SelectItem::Wildcard(options), Some(source)) if *options == Default::default() => source,
            (
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), options),
                Some(source),
            ) if *options == Default::default() && simple_name(name)? == source.called => source,
            _ => {
                let (expr, name) = named(item)?;
                let (scalar, kind) = bind::output(expr, source, parameters)?;
                columns.push((name, kind));
                scalars.push(scalar);
                continue;
            }
        };
        all.named[..LSN].iter().for_each(|is_named| is_named.set(true));
        let all = of_columns(&[0, 1, 2], all);
        columns.extend(all.columns);
        scalars.extend_from_slice(&all.scalars);
    }
    check_width(columns.len(), columns.iter().map(|(_, kind)| *kind).zip(&scalars))?;
    Ok(Outputs { columns, scalars: scalars.into() })
}

/// Keeps a result's row within the size of one entry and one message.
pub(super) fn check_width<'a>(
    count: usize,
    columns: impl Iterator<Item = (Kind, &'a Scalar)>,
) -> Result<(), SqlError> {
    if count > COLUMNS_MAX {
        let why = format!("target lists can have at most {COLUMNS_MAX} entries");
        return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, why));
    }
    let mut large = Vec::new();
    for (_, scalar) in columns.filter(|(kind, _)| !kind.is_number()) {
        let repeats = |leaf: &Scalar| {
            let is_large = matches!(leaf, Scalar::Parameter(_) | Scalar::Column(DATA));
            is_large && large.iter().any(|earlier: &&Scalar| earlier.any(&|other| other == leaf))
        };
        if scalar.any(&repeats) {
            return Err(SqlError::unsupported(
                "the data column, or a string parameter, can be selected only once",
            ));
        }
        large.push(scalar);
    }
    Ok(())
}

/// A select item's expression and column name.
pub(super) fn named(item: &SelectItem) -> Result<(&Expr, String), SqlError> {
    match item {
        SelectItem::UnnamedExpr(expr) => Ok((expr, bind::name_of(expr))),
        SelectItem::ExprWithAlias { expr, alias } => Ok((expr, folded(alias))),
        _ => Err(plain::unknown(item)),
    }
}

fn sort_keys(
    order_by: Option<&OrderBy>,
    outputs: &Outputs,
    source: &Source,
    parameters: &mut Parameters,
) -> Result<Vec<SortKey>, SqlError> {
    let keys = match order_by {
        None => return Ok(Vec::new()),
        Some(OrderBy { kind: OrderByKind::Expressions(keys), interpolate: None }) => keys,
        Some(other) => return Err(plain::unknown(other)),
    };
    let key = |key: &OrderByExpr| {
        let descends = match (&key.options.sort, &key.with_fill) {
            (None | Some(OrderBySort::Asc), None) => false,
            (Some(OrderBySort::Desc), None) => true,
            _ => return Err(plain::unknown(key)),
        };
        let nulls_first = key.options.nulls_first.unwrap_or(descends);
        Ok(SortKey {
            scalar: output_or_input(&key.expr, outputs, source, parameters)?,
            descends,
            nulls_first,
        })
    };
    keys.iter().map(key).collect()
}

/// Resolves an `ORDER BY` item. A number is an output's position, and a bare name is first an output's name.
/// Anything else is an expression on the table's columns.
fn output_or_input(
    expr: &Expr,
    outputs: &Outputs,
    source: &Source,
    parameters: &mut Parameters,
) -> Result<Scalar, SqlError> {
    let position = |position: Option<usize>| {
        let scalar = position.and_then(|position| outputs.scalars.get(position.checked_sub(1)?));
        let why = || format!("position {expr} is not in select list");
        scalar.cloned().ok_or_else(|| SqlError::new(sqlstate::BAD_COLUMN_REFERENCE, why()))
    };
    match expr {
        Expr::Nested(expr) => return output_or_input(expr, outputs, source, parameters),
        Expr::UnaryOp { expr, .. } if matches!(**expr, Expr::Value(_)) => return position(None),
        Expr::Value(value) => match &value.value {
            Literal::Number(digits, _) => return position(digits.parse().ok()),
            Literal::Placeholder(_) => {}
            _ => return Err(SqlError::new(sqlstate::SYNTAX, "non-integer constant in ORDER BY or GROUP BY")),
        },
        Expr::Identifier(name) => {
            let name = folded(name);
            let named =
                outputs.columns.iter().zip(&*outputs.scalars).filter(|((output, _), _)| *output == name);
            let mut named = named.map(|(_, scalar)| scalar);
            if let Some(first) = named.next() {
                if named.any(|other| other != first) {
                    return Err(SqlError::new(
                        sqlstate::AMBIGUOUS_COLUMN,
                        format!("\"{name}\" is ambiguous"),
                    ));
                }
                return Ok(first.clone());
            }
        }
        _ => {}
    }
    Ok(bind::output(expr, Some(source), parameters)?.0)
}

/// Recognizes the orders that need no sorting.
fn order(mut keys: Vec<SortKey>, filter: &Filter, shape: Shape) -> Order {
    let has_one_key = filter.key.is_some();
    keys.retain(|key| key.scalar.uses(|column| column != KEY || !has_one_key));
    let is = |key: &SortKey, column| key.scalar == Scalar::Column(column) && column < shape.key_columns();
    let (keys_descend, seqnos_descend) = match &*keys {
        [] => (false, false),
        [key] if is(key, KEY) => (key.descends, false),
        [seqno, ..] if is(seqno, SEQNO) && has_one_key => (false, seqno.descends),
        // A range of LSNs excludes NULLs.
        [lsn] if lsn.scalar == Scalar::Column(LSN) && has_one_key && !filter.hidden.is_empty() => {
            (false, lsn.descends)
        }
        [key, seqno, ..] if is(key, KEY) && is(seqno, SEQNO) => (key.descends, seqno.descends),
        _ => return Order::Sorted(keys),
    };
    Order::Key { keys_descend, seqnos_descend }
}
