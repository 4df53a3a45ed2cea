//! The table, shard and seqno range that a query or a `DELETE` selects.

use sqlparser::ast::{BinaryOperator, Cte, Expr, Ident, ObjectName, ObjectNamePart, TableFactor};

use super::column::Column;
use super::plain;
use super::term::{Number, Parameters, Text, number, text};
use crate::error::{SqlError, sqlstate};

/// A table as a statement names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TableName {
    pub(crate) schema: Option<String>,
    pub(crate) name: String,
}

/// Bounds of seqnos; each must hold, and each is in.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Range {
    pub(crate) from: Vec<Number>,
    pub(crate) to: Vec<Number>,
}

/// A table in a `FROM`, and by which name its columns may be called.
pub(super) struct Source {
    pub(super) table: TableName,
    called: String,
}

/// What a condition says: which shard, which seqnos; and what else it asks for, for the caller to understand.
pub(super) struct Filter<'a> {
    pub(super) shard: Option<Text>,
    pub(super) range: Range,
    pub(super) rest: Vec<&'a Expr>,
}

/// An identifier as PostgreSQL reads it.
pub(super) fn folded(ident: &Ident) -> String {
    if ident.quote_style.is_some() { ident.value.clone() } else { ident.value.to_lowercase() }
}

pub(super) fn parts(name: &ObjectName) -> Result<Vec<String>, SqlError> {
    let part = |part: &ObjectNamePart| match part {
        ObjectNamePart::Identifier(ident) => Ok(folded(ident)),
        ObjectNamePart::Function(_) => Err(plain::unknown(name)),
    };
    name.0.iter().map(part).collect()
}

impl TableName {
    pub(super) fn of(name: &ObjectName) -> Result<TableName, SqlError> {
        match &mut *parts(name)? {
            [name] => Ok(TableName { schema: None, name: std::mem::take(name) }),
            [schema, name] => {
                Ok(TableName { schema: Some(std::mem::take(schema)), name: std::mem::take(name) })
            }
            _ => Err(SqlError::unsupported(format!("cross-database references are not implemented: {name}"))),
        }
    }
}

impl Source {
    pub(super) fn of(factor: &TableFactor) -> Result<Source, SqlError> {
        let (name, alias) = plain::table(factor)?;
        let table = TableName::of(name)?;
        let called = match alias {
            Some(alias) if alias.columns.is_empty() => folded(&alias.name),
            Some(_) => return Err(plain::unknown(factor)),
            None => table.name.clone(),
        };
        Ok(Source { table, called })
    }

    /// The rows of a `WITH`.
    pub(super) fn of_cte(cte: &Cte) -> Source {
        let name = folded(&cte.alias.name);
        Source { table: TableName { schema: None, name: name.clone() }, called: name }
    }

    /// The column that an expression names; none if it is no name.
    pub(super) fn column(&self, expr: &Expr) -> Result<Option<Column>, SqlError> {
        let ident = match expr {
            Expr::Nested(expr) => return self.column(expr),
            Expr::Identifier(ident) => ident,
            Expr::CompoundIdentifier(idents) => match &**idents {
                [table, ident] if folded(table) == self.called => ident,
                _ => return Err(no_column(expr)),
            },
            _ => return Ok(None),
        };
        Column::named(&folded(ident)).map(Some).ok_or_else(|| no_column(expr))
    }

    /// Reads a condition: comparisons of `shard` and `sequence_number` with values, all of which must hold.
    pub(super) fn filter<'a>(
        &self,
        condition: Option<&'a Expr>,
        parameters: &mut Parameters,
    ) -> Result<Filter<'a>, SqlError> {
        let mut filter = Filter { shard: None, range: Range::default(), rest: Vec::new() };
        for part in condition.map(conjuncts).unwrap_or_default() {
            if !self.narrow(&mut filter, part, parameters)? {
                filter.rest.push(part);
            }
        }
        Ok(filter)
    }

    fn narrow(
        &self,
        filter: &mut Filter<'_>,
        part: &Expr,
        parameters: &mut Parameters,
    ) -> Result<bool, SqlError> {
        let (column, op, value) = match part {
            Expr::Between { expr, negated: false, low, high }
                if self.column(expr)? == Some(Column::Seqno) =>
            {
                filter.range.from.push(number(low, parameters)?);
                filter.range.to.push(number(high, parameters)?);
                return Ok(true);
            }
            Expr::BinaryOp { left, op, right } => match (is_name(left), is_name(right)) {
                (true, false) => (self.column(left)?, op.clone(), right),
                (false, true) => (self.column(right)?, mirrored(op), left),
                _ => return Ok(false),
            },
            _ => return Ok(false),
        };
        let range = &mut filter.range;
        match (column, op) {
            (Some(Column::Shard), BinaryOperator::Eq) if filter.shard.is_none() => {
                filter.shard = Some(text(value, parameters)?);
            }
            (Some(Column::Seqno), BinaryOperator::Eq) => {
                let number = number(value, parameters)?;
                range.from.push(number.clone());
                range.to.push(number);
            }
            (Some(Column::Seqno), BinaryOperator::GtEq) => range.from.push(number(value, parameters)?),
            (Some(Column::Seqno), BinaryOperator::Gt) => range.from.push(number(value, parameters)?.plus(1)),
            (Some(Column::Seqno), BinaryOperator::LtEq) => range.to.push(number(value, parameters)?),
            (Some(Column::Seqno), BinaryOperator::Lt) => range.to.push(number(value, parameters)?.plus(-1)),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// The parts of a condition that must all hold.
pub(super) fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    match condition {
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            let mut parts = conjuncts(left);
            parts.append(&mut conjuncts(right));
            parts
        }
        Expr::Nested(inner) => conjuncts(inner),
        other => vec![other],
    }
}

pub(super) fn is_name(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(expr) => is_name(expr),
        expr => matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)),
    }
}

/// The comparison that holds with its sides changed.
fn mirrored(op: &BinaryOperator) -> BinaryOperator {
    match op {
        BinaryOperator::Lt => BinaryOperator::Gt,
        BinaryOperator::LtEq => BinaryOperator::GtEq,
        BinaryOperator::Gt => BinaryOperator::Lt,
        BinaryOperator::GtEq => BinaryOperator::LtEq,
        other => other.clone(),
    }
}

pub(super) fn no_column(expr: &Expr) -> SqlError {
    SqlError::new(sqlstate::NO_COLUMN, format!("column {expr} does not exist"))
        .hint("A table has the columns shard, sequence_number and data.")
}
