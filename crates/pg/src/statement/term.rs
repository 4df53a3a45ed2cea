//! Values in a statement: literals, parameters, and numbers with a constant offset.

use bytes::Bytes;
use sqlparser::ast::{BinaryOperator, CastKind, DataType, Expr, UnaryOperator, Value as Literal};

use crate::error::{SqlError, sqlstate};
use crate::value::{Kind, Value};

/// A value that stands in the statement, or comes with it; none is NULL.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Term {
    Given(Option<Value>),
    /// The parameter's place, from 0.
    Parameter(usize),
}

/// A term of kind [`Kind::Text`].
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Text(pub(crate) Term);

/// A term of kind [`Kind::Number`], and what is added to it.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Number {
    pub(crate) term: Term,
    pub(crate) plus: i64,
}

/// The kinds of a statement's parameters, as the places where they stand tell them.
#[derive(Default)]
pub(crate) struct Parameters(Vec<Option<Kind>>);

/// More cannot be bound.
const PARAMETERS_MAX: usize = u16::MAX as usize;

impl Parameters {
    fn note(&mut self, placeholder: &str, kind: Kind) -> Result<Term, SqlError> {
        let number = placeholder.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
        let Some(place) =
            number.filter(|number| (1..=PARAMETERS_MAX).contains(number)).map(|number| number - 1)
        else {
            return Err(SqlError::new(sqlstate::SYNTAX, format!("there is no parameter {placeholder}")));
        };
        if self.0.len() <= place {
            self.0.resize(place + 1, None);
        }
        match self.0[place].replace(kind) {
            Some(before) if before != kind => Err(SqlError::new(
                sqlstate::AMBIGUOUS_PARAMETER,
                format!("inconsistent types deduced for parameter {placeholder}"),
            )),
            _ => Ok(Term::Parameter(place)),
        }
    }

    /// The kinds, if the client's own types for them fit.
    pub(crate) fn kinds(self, declared: &[u32]) -> Result<Vec<Kind>, SqlError> {
        let kinds = self.0.into_iter().enumerate().map(|(place, kind)| {
            let number = place + 1;
            let kind = kind.ok_or_else(|| {
                let message = format!("could not determine data type of parameter ${number}");
                SqlError::new("42P18", message)
            })?;
            match declared.get(place) {
                Some(&oid) if oid != 0 && !kind.takes(oid) => Err(SqlError::new(
                    sqlstate::WRONG_TYPE,
                    format!("the declared type of parameter ${number} does not match its use"),
                )),
                _ => Ok(kind),
            }
        });
        kinds.collect()
    }
}

impl Term {
    fn value<'a>(&'a self, parameters: &'a [Option<Value>]) -> Option<&'a Value> {
        match self {
            Term::Given(value) => value.as_ref(),
            Term::Parameter(place) => parameters[*place].as_ref(),
        }
    }

    /// Bytes; none for NULL.
    pub(crate) fn data<'a>(&'a self, parameters: &'a [Option<Value>]) -> Option<&'a Bytes> {
        self.value(parameters).map(|value| match value {
            Value::Data(data) => data,
            _ => unreachable!("a term's type was checked when it was parsed or bound"),
        })
    }
}

impl Text {
    /// UTF-8; none for NULL.
    pub(crate) fn get<'a>(&'a self, parameters: &'a [Option<Value>]) -> Option<&'a Bytes> {
        self.0.value(parameters).map(|value| match value {
            Value::Text(text) => text,
            _ => unreachable!("a term's type was checked when it was parsed or bound"),
        })
    }
}

impl Number {
    /// The number, or the one nearest to it that there is; none for NULL.
    pub(crate) fn get(&self, parameters: &[Option<Value>]) -> Option<i64> {
        self.term.value(parameters).map(|value| match value {
            Value::Number(number) => number.saturating_add(self.plus),
            _ => unreachable!("a term's type was checked when it was parsed or bound"),
        })
    }

    pub(crate) fn plus(self, more: i64) -> Number {
        Number { term: self.term, plus: self.plus.saturating_add(more) }
    }
}

impl From<i64> for Number {
    fn from(number: i64) -> Number {
        Number { term: Term::Given(Some(Value::Number(number))), plus: 0 }
    }
}

pub(super) fn text(expr: &Expr, parameters: &mut Parameters) -> Result<Text, SqlError> {
    term(expr, Kind::Text, parameters).map(Text)
}

pub(super) fn data(expr: &Expr, parameters: &mut Parameters) -> Result<Term, SqlError> {
    term(expr, Kind::Data, parameters)
}

pub(super) fn number(expr: &Expr, parameters: &mut Parameters) -> Result<Number, SqlError> {
    match expr {
        Expr::Nested(expr) => number(expr, parameters),
        Expr::Cast { expr, data_type, kind: CastKind::Cast | CastKind::DoubleColon, format: None }
            if kind_of(data_type) == Some(Kind::Number) =>
        {
            number(expr, parameters)
        }
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match literal(expr, parameters)? {
            Some(number) => Ok((-number).into()),
            None => Err(not_a_value(expr)),
        },
        Expr::BinaryOp { left, op: op @ (BinaryOperator::Plus | BinaryOperator::Minus), right } => {
            let sum = number(left, parameters)?;
            match literal(right, parameters)? {
                Some(more) if *op == BinaryOperator::Plus => Ok(sum.plus(more)),
                Some(less) => Ok(sum.plus(-less)),
                None => Err(not_a_value(right)),
            }
        }
        expr => Ok(Number { term: term(expr, Kind::Number, parameters)?, plus: 0 }),
    }
}

/// A number that stands there, and can be negated.
fn literal(expr: &Expr, parameters: &mut Parameters) -> Result<Option<i64>, SqlError> {
    let Number { term, plus: 0 } = number(expr, parameters)? else { return Ok(None) };
    match term {
        Term::Given(Some(Value::Number(number))) => Ok(Some(number).filter(|number| *number != i64::MIN)),
        _ => Ok(None),
    }
}

fn term(expr: &Expr, kind: Kind, parameters: &mut Parameters) -> Result<Term, SqlError> {
    let parse = |text: &str| Ok(Term::Given(Some(Value::parse(kind, text)?)));
    match expr {
        Expr::Nested(expr) => term(expr, kind, parameters),
        Expr::Cast { expr, data_type, kind: CastKind::Cast | CastKind::DoubleColon, format: None }
            if kind_of(data_type) == Some(kind) =>
        {
            term(expr, kind, parameters)
        }
        Expr::TypedString(typed) if kind_of(&typed.data_type) == Some(kind) => match &typed.value.value {
            Literal::SingleQuotedString(text) => parse(text),
            _ => Err(not_a_value(expr)),
        },
        Expr::Value(value) => match &value.value {
            Literal::Placeholder(placeholder) => parameters.note(placeholder, kind),
            Literal::Null => Ok(Term::Given(None)),
            Literal::Number(digits, false) if kind == Kind::Number => parse(digits),
            Literal::SingleQuotedString(text)
            | Literal::EscapedStringLiteral(text)
            | Literal::UnicodeStringLiteral(text) => parse(text),
            Literal::DollarQuotedString(text) => parse(&text.value),
            _ => Err(not_a_value(expr)),
        },
        expr => Err(not_a_value(expr)),
    }
}

/// The kind that a type's values can be written as.
pub(super) fn kind_of(data_type: &DataType) -> Option<Kind> {
    match data_type {
        DataType::Text | DataType::Varchar(None) | DataType::CharacterVarying(None) => Some(Kind::Text),
        DataType::BigInt(None)
        | DataType::Int8(None)
        | DataType::Int(None)
        | DataType::Integer(None)
        | DataType::Int4(None) => Some(Kind::Number),
        DataType::Bytea => Some(Kind::Data),
        _ => None,
    }
}

fn not_a_value(expr: &Expr) -> SqlError {
    SqlError::unsupported(format!("expected a literal or a parameter, found {expr}"))
}
