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

/// The aggregates of a group. They follow the table's three columns in its row.
pub(crate) mod aggregate {
    pub(crate) const COUNT: usize = 3;
    pub(crate) const COUNT_KEYS: usize = 4;
    pub(crate) const MIN_KEY: usize = 5;
    pub(crate) const MAX_KEY: usize = 6;
    pub(crate) const MIN_SEQNO: usize = 7;
    pub(crate) const MAX_SEQNO: usize = 8;
    /// The length of a group's row.
    pub(crate) const END: usize = 9;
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

    /// Evaluates a `bigint` expression without columns.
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
