//! Matches the subqueries that make a write conditional.

use sqlparser::ast::{BinaryOperator, Cte, Expr, Query, UnaryOperator};

use super::parameters::Parameters;
use super::source::{check_write_filter, column_name, folded};
use super::types::{Grouping, Guard, GuardTest, Order, Select};
use super::{Target, bind, plain, select};
use crate::error::SqlError;
use crate::filter::Filter;
use crate::scalar::{Function, Scalar, aggregate};
use crate::table::{SEQNO, Shape};
use crate::value::{Kind, Value};

/// The guard in an `INSERT`'s `WHERE`: `NOT EXISTS (...)`, or a comparison with the head.
pub(super) fn of_condition(
    condition: &Expr,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Guard, SqlError> {
    let absent = match condition {
        Expr::Exists { subquery, negated: true } => Some(subquery),
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => match &**expr {
            Expr::Exists { subquery, negated: false } => Some(subquery),
            _ => None,
        },
        _ => None,
    };
    if let Some(subquery) = absent {
        let filter = existence(subquery, target, parameters)?;
        let key =
            filter.key.clone().filter(|_| !filter.has_range()).ok_or_else(|| plain::unknown(subquery))?;
        return Ok(Guard { key, test: GuardTest::Empty });
    }
    let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = condition else {
        return Err(plain::unknown(condition));
    };
    let ((Expr::Subquery(query), expected) | (expected, Expr::Subquery(query))) = (&**left, &**right) else {
        return Err(plain::unknown(condition));
    };
    let head = select::select(query, target, parameters)?;
    of_head(head, expected, target, parameters)?.ok_or_else(|| plain::unknown(query))
}

/// The guard in a `WITH` that an `INSERT` selects from: a row that must exist, or the head, which `condition` tests.
pub(super) fn of_cte(
    cte: &Cte,
    condition: Option<&Expr>,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Guard, SqlError> {
    let unknown = || plain::unknown(&cte.query);
    let Some(condition) = condition else {
        let Filter { key, from, to, .. } = existence(&cte.query, target, parameters)?;
        return match (key, &*from) {
            (Some(key), [(seqno, 0)]) if from == to => Ok(Guard { key, test: GuardTest::Row(seqno.clone()) }),
            _ => Err(unknown()),
        };
    };
    let head = select::select(&cte.query, target, parameters)?;
    let (Expr::BinaryOp { left, op: BinaryOperator::Eq, right }, [(column, _)]) =
        (condition, &*head.outputs.columns)
    else {
        return Err(plain::unknown(condition));
    };
    let is_head =
        |expr| column_name(expr, &folded(&cte.alias.name)).map(|name| name.as_ref() == Some(column));
    let expected = match (is_head(left)?, is_head(right)?) {
        (true, false) => right,
        (false, true) => left,
        _ => return Err(plain::unknown(condition)),
    };
    of_head(head, expected, target, parameters)?.ok_or_else(unknown)
}

/// The filter of a subquery on one shard, of which only the existence of a row matters.
pub(super) fn existence(
    query: &Query,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Filter, SqlError> {
    match select::select(query, target, parameters)? {
        Select { filter, grouping: Grouping::None, limit: None, .. } if filter.key.is_some() => {
            check_write_filter(&filter).map(|()| filter)
        }
        _ => Err(plain::unknown(query)),
    }
}

/// The guard that `head = expected`, if `head` selects a shard's largest seqno.
fn of_head(
    head: Select,
    expected: &Expr,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Option<Guard>, SqlError> {
    check_write_filter(&head.filter)?;
    let max = Scalar::Column(aggregate::MAX_SEQNO);
    let is_newest = matches!(head.order, Order::Key { seqnos_descend: true, .. })
        && head.limit == Some(Scalar::Given(Some(Value::Number(1))));
    let is_total = head.grouping == Grouping::All && head.limit.is_none();
    let if_empty = match &*head.outputs.scalars {
        [Scalar::Column(SEQNO)] if is_newest => Scalar::Given(None),
        [output] if is_total && *output == max => Scalar::Given(None),
        [Scalar::Call(Function::Coalesce, Kind::Number, operands)] if is_total => match &**operands {
            [first, second] if *first == max && !second.uses(|_| true) => second.clone(),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    let is_plain = !head.filter.has_range() && target.table.shape == Shape::Log;
    let test = GuardTest::Head { expected: bind::value(expected, Kind::Number, parameters)?, if_empty };
    Ok(head.filter.key.filter(|_| is_plain).map(|key| Guard { key, test }))
}
