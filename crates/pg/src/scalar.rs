//! Scalar expressions and their evaluation.

use bytes::Bytes;

use crate::decimal;
use crate::error::SqlError;
use crate::value::{Kind, Value};

/// A typed expression. Its value is NULL or has the kind that it was bound to.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Scalar {
    Given(Option<Value>),
    /// The parameter's index, from 0.
    Parameter(usize),
    /// A column of the table, or one of the [`aggregate`]s.
    Column(usize),
    /// A function, the kind of its result, and its arguments.
    Call(Function, Kind, Vec<Scalar>),
}

/// The aggregates of a group. They follow the table's own and hidden columns in its row.
pub(crate) mod aggregate {
    use crate::hidden::{COLUMNS, HIDDEN};

    pub(crate) const COUNT: usize = HIDDEN.end;
    pub(crate) const COUNT_KEYS: usize = COUNT + 1;
    pub(crate) const MIN_KEY: usize = COUNT + 2;
    pub(crate) const MAX_KEY: usize = COUNT + 3;
    pub(crate) const MIN_SEQNO: usize = COUNT + 4;
    pub(crate) const MAX_SEQNO: usize = COUNT + 5;
    /// The length of a group's row, unless the statement uses the following ones.
    pub(crate) const END: usize = COUNT + 6;
    /// The number of rows whose hidden columns are not NULL.
    pub(crate) const COUNT_HIDDEN: usize = END;
    /// Each is followed by the same aggregate of the other hidden columns.
    pub(crate) const MIN_LSN: usize = END + 1;
    pub(crate) const MAX_LSN: usize = MIN_LSN + COLUMNS.len();
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Function {
    Add,
    Subtract,
    /// Converts between kinds of numbers.
    Cast,
    Coalesce,
    Greatest,
    Least,
}

/// The values of a statement's parameters; `None` is NULL.
pub(crate) type Arguments<'a> = &'a [Option<Value>];

impl Scalar {
    pub(crate) fn evaluate(
        &self,
        arguments: Arguments,
        row: &[Option<Value>],
    ) -> Result<Option<Value>, SqlError> {
        let (function, kind, operands) = match self {
            Scalar::Given(value) => return Ok(value.clone()),
            Scalar::Parameter(index) => return Ok(arguments[*index].clone()),
            Scalar::Column(index) => return Ok(row[*index].clone()),
            Scalar::Call(function, kind, operands) => (*function, *kind, operands),
        };
        let mut result: Option<Value> = None;
        for operand in operands {
            result = Some(match (function, result.take(), operand.evaluate(arguments, row)?) {
                (Function::Add | Function::Subtract | Function::Cast, _, None) => return Ok(None),
                (_, None, None) => continue,
                (Function::Coalesce, _, value) => return Ok(value),
                (Function::Cast, _, Some(value)) => Value::of_number(kind, value.number())?,
                (_, None, Some(value)) | (_, Some(value), None) => value,
                (Function::Greatest, Some(a), Some(b)) => a.max(b),
                (Function::Least, Some(a), Some(b)) => a.min(b),
                (Function::Add, Some(a), Some(b)) => {
                    Value::of_number(kind, a.number().checked_add(b.number()).ok_or_else(decimal::overflow)?)?
                }
                (Function::Subtract, Some(a), Some(b)) => {
                    Value::of_number(kind, a.number().checked_sub(b.number()).ok_or_else(decimal::overflow)?)?
                }
            });
        }
        Ok(result)
    }

    /// Evaluates a `bigint` or `timestamptz` expression without columns.
    pub(crate) fn number(&self, arguments: Arguments) -> Result<Option<i64>, SqlError> {
        Ok(self.evaluate(arguments, &[])?.map(|value| value.number() as i64))
    }

    /// Evaluates a `text` or `bytea` expression without columns.
    pub(crate) fn bytes(&self, arguments: Arguments) -> Result<Option<Bytes>, SqlError> {
        Ok(self.evaluate(arguments, &[])?.map(Value::into_bytes))
    }

    /// Whether `test` holds for any literal, parameter or column in it.
    pub(crate) fn any(&self, test: &impl Fn(&Scalar) -> bool) -> bool {
        match self {
            Scalar::Call(_, _, operands) => operands.iter().any(|operand| operand.any(test)),
            leaf => test(leaf),
        }
    }

    /// Whether it uses a column or aggregate whose index satisfies `test`.
    pub(crate) fn uses(&self, test: impl Fn(usize) -> bool) -> bool {
        self.any(&|leaf| matches!(leaf, Scalar::Column(index) if test(*index)))
    }
}
