//! Names in a statement, and the conditions on a table's rows.

use sqlparser::ast::{BinaryOperator, Expr, Ident, InTarget, ObjectName, ObjectNamePart, TableFactor};

use super::bind::{self, value};
use super::parameters::Parameters;
use super::{NamedColumns, Target, plain};
use crate::error::{SqlError, sqlstate};
use crate::filter::Filter;
use crate::hidden::{Test, is_hidden};
use crate::table::{KEY, SEQNO, Shape, Table, TableName};
use crate::value::Kind;

/// A table in a statement, and the name that qualifies its columns.
pub(super) struct Source<'a> {
    pub(super) table: &'a Table,
    pub(super) called: String,
    /// The schema that may qualify that name.
    schema: Option<&'a str>,
    pub(super) named: &'a NamedColumns,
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

/// A name that must not be qualified.
pub(super) fn simple_name(name: &ObjectName) -> Result<String, SqlError> {
    <[String; 1]>::try_from(parts(name)?).map(|[name]| name).map_err(|_| plain::unknown(name))
}

pub(super) fn table_name(name: &ObjectName) -> Result<TableName, SqlError> {
    match &mut *parts(name)? {
        [name] => Ok(TableName { schema: None, name: std::mem::take(name) }),
        [schema, name] => Ok(TableName { schema: Some(std::mem::take(schema)), name: std::mem::take(name) }),
        _ => Err(SqlError::unsupported(format!("cross-database references are not implemented: {name}"))),
    }
}

impl<'a> Source<'a> {
    pub(super) fn unaliased(target: Target<'a>) -> Source<'a> {
        Source {
            table: target.table,
            called: target.name.name.clone(),
            schema: target.name.schema.as_deref(),
            named: target.named,
        }
    }

    /// A `FROM` item, which must name the statement's target in the same way.
    pub(super) fn of(factor: &TableFactor, target: Target<'a>) -> Result<Source<'a>, SqlError> {
        let (name, alias) = plain::table(factor)?;
        if table_name(name)? != *target.name {
            return Err(SqlError::unsupported("a statement can refer to only one table"));
        }
        match alias {
            None => Ok(Source::unaliased(target)),
            Some(alias) if alias.columns.is_empty() => {
                Ok(Source { called: folded(&alias.name), schema: None, ..Source::unaliased(target) })
            }
            Some(_) => Err(plain::unknown(factor)),
        }
    }

    pub(super) fn named(&self, name: &str) -> Result<usize, SqlError> {
        self.table.column(name).inspect(|column| self.named[*column].set(true)).ok_or_else(|| {
            no_column(name).hint(format!("The table has the columns {}.", self.table.columns.join(", ")))
        })
    }

    /// The columns of a list without duplicates; all columns for an empty one.
    pub(super) fn listed(&self, names: &[String]) -> Result<Vec<usize>, SqlError> {
        let mut columns = Vec::new();
        for name in names {
            let column = self.named(name)?;
            if columns.contains(&column) {
                return Err(duplicate_column(name));
            }
            columns.push(column);
        }
        Ok(if names.is_empty() { vec![0, 1, 2] } else { columns })
    }

    /// Fails if one of the columns is hidden.
    pub(super) fn check_writable(&self, columns: &[usize]) -> Result<(), SqlError> {
        let Some(column) = columns.iter().find(|column| is_hidden(**column)) else { return Ok(()) };
        let why = format!("cannot write to the hidden column \"{}\"", self.table.describe(*column).0);
        Err(SqlError::new(sqlstate::GENERATED_ALWAYS, why).hint("Omit it. The commit sets its value."))
    }

    /// The column that an expression names; `None` if it is not a name.
    pub(super) fn column(&self, expr: &Expr) -> Result<Option<usize>, SqlError> {
        if let Expr::CompoundIdentifier(names) = expr
            && let [schema, table, name] = &**names
            && Some(&*folded(schema)) == self.schema
            && folded(table) == self.called
        {
            return self.named(&folded(name)).map(Some);
        }
        column_name(expr, &self.called)?.map(|name| self.named(&name)).transpose()
    }

    /// Matches comparisons of the key and hidden columns with values. Also returns the other conditions.
    pub(super) fn filter<'e>(
        &self,
        condition: Option<&'e Expr>,
        parameters: &mut Parameters,
    ) -> Result<(Filter, Vec<&'e Expr>), SqlError> {
        let (mut filter, mut rest) = (Filter::default(), Vec::new());
        for part in condition.map(conjuncts).unwrap_or_default() {
            if !self.narrow(&mut filter, part, parameters)? {
                rest.push(part);
            }
        }
        Ok((filter, rest))
    }

    /// Like [`Source::filter`], but any other condition is an error.
    pub(super) fn exact_filter(
        &self,
        condition: Option<&Expr>,
        parameters: &mut Parameters,
    ) -> Result<Filter, SqlError> {
        let (filter, rest) = self.filter(condition, parameters)?;
        rest.first().map_or(Ok(filter), |other| Err(plain::unknown(other)))
    }

    fn narrow(
        &self,
        filter: &mut Filter,
        part: &Expr,
        parameters: &mut Parameters,
    ) -> Result<bool, SqlError> {
        let has_key = filter.key.is_some();
        let takes_list = !has_key && filter.list.is_none();
        match part {
            Expr::Between { expr, negated: false, low, high } => {
                let Some(column) = self.column(expr)? else { return Ok(false) };
                return Ok(self.compare(filter, column, (Some(0), None), low, parameters)?
                    && self.compare(filter, column, (None, Some(0)), high, parameters)?);
            }
            Expr::BinaryOp { left, op, right } => {
                let (column, other, is_mirrored) = match (self.column(left)?, self.column(right)?) {
                    (Some(column), None) => (column, right, false),
                    (None, Some(column)) => (column, left, true),
                    _ => return Ok(false),
                };
                let offsets = match (op, is_mirrored) {
                    (BinaryOperator::Eq, _) => (Some(0), Some(0)),
                    (BinaryOperator::GtEq, false) | (BinaryOperator::LtEq, true) => (Some(0), None),
                    (BinaryOperator::Gt, false) | (BinaryOperator::Lt, true) => (Some(1), None),
                    (BinaryOperator::LtEq, false) | (BinaryOperator::GtEq, true) => (None, Some(0)),
                    (BinaryOperator::Lt, false) | (BinaryOperator::Gt, true) => (None, Some(-1)),
                    _ => return Ok(false),
                };
                return self.compare(filter, column, offsets, other, parameters);
            }
            Expr::IsNull(expr) | Expr::IsNotNull(expr) => {
                let Some(column) = self.column(expr)?.filter(|column| is_hidden(*column)) else {
                    return Ok(false);
                };
                let test = if matches!(part, Expr::IsNull(_)) { Test::Null } else { Test::NotNull };
                filter.hidden.0.push((column, test));
            }
            Expr::Like { negated: false, any: false, expr, pattern, escape_char }
                if self.column(expr)? == Some(KEY)
                    && !has_key
                    && filter.like.is_none()
                    && escape_char.as_ref().is_none_or(|escape| escape.to_string() == r"'\'") =>
            {
                filter.like = Some(value(pattern, Kind::Text, parameters)?);
            }
            Expr::In { expr, target: InTarget::List(list), negated: false, global: false }
                if self.column(expr)? == Some(KEY) && takes_list =>
            {
                filter.list = Some(bind::texts(list, parameters)?);
            }
            Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. }
                if self.column(left)? == Some(KEY) && takes_list =>
            {
                filter.list = Some(bind::text_array(right, parameters)?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Makes `other` a column's lower bound, its upper bound or both, with these offsets. Returns whether that is supported.
    fn compare(
        &self,
        filter: &mut Filter,
        column: usize,
        (from, to): (Option<i8>, Option<i8>),
        other: &Expr,
        parameters: &mut Parameters,
    ) -> Result<bool, SqlError> {
        if is_hidden(column) {
            let bound = value(other, self.table.describe(column).1.max(Kind::Number), parameters)?;
            filter.hidden.0.extend(from.map(|offset| (column, Test::From(bound.clone(), offset))));
            filter.hidden.0.extend(to.map(|offset| (column, Test::To(bound, offset))));
            return Ok(true);
        }
        let (kind, lower, upper) = match column {
            SEQNO if self.table.shape == Shape::Log => (Kind::Number, &mut filter.from, &mut filter.to),
            KEY if from != to && filter.key.is_none() => {
                (Kind::Text, &mut filter.keys_from, &mut filter.keys_to)
            }
            KEY if !filter.restricts_keys() => {
                filter.key = Some(value(other, Kind::Text, parameters)?);
                return Ok(true);
            }
            _ => return Ok(false),
        };
        let bound = value(other, kind, parameters)?;
        lower.extend(from.map(|offset| (bound.clone(), offset)));
        upper.extend(to.map(|offset| (bound, offset)));
        Ok(true)
    }
}

/// The column name that an expression is, optionally qualified by `table`; `None` if it is not a name.
pub(super) fn column_name(expr: &Expr, table: &str) -> Result<Option<String>, SqlError> {
    match expr {
        Expr::Nested(expr) => column_name(expr, table),
        Expr::Identifier(name) => Ok(Some(folded(name))),
        Expr::CompoundIdentifier(names) => match &**names {
            [qualifier, name] if folded(qualifier) == table => Ok(Some(folded(name))),
            _ => Err(SqlError::new(sqlstate::NO_TABLE, format!("missing FROM-clause entry for {expr}"))),
        },
        _ => Ok(None),
    }
}

/// The parts of a condition that must all hold.
pub(super) fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    match condition {
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            [conjuncts(left), conjuncts(right)].concat()
        }
        Expr::Nested(inner) => conjuncts(inner),
        other => vec![other],
    }
}

/// Fails if a part of a write has a condition on a hidden column.
pub(super) fn check_write_filter(filter: &Filter) -> Result<(), SqlError> {
    if filter.hidden.is_empty() { Ok(()) } else { Err(hidden_in_write()) }
}

pub(super) fn hidden_in_write() -> SqlError {
    SqlError::unsupported(
        "INSERT, UPDATE and DELETE cannot use the hidden columns lsn, commit_step and commit_time",
    )
    .hint("Read them with a separate SELECT.")
}

pub(super) fn no_column(name: &str) -> SqlError {
    SqlError::new(sqlstate::NO_COLUMN, format!("column \"{name}\" does not exist"))
}

pub(super) fn duplicate_column(name: &str) -> SqlError {
    SqlError::new(sqlstate::DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once"))
}
