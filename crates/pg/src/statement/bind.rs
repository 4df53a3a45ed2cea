//! Binds expressions: resolves their columns, and checks and infers their types.

use sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, CastKind, DataType, ExactNumberInfo, Expr, TimezoneInfo, UnaryOperator,
    Value as Literal,
};

use super::parameters::Parameters;
use super::plain::{self, Call};
use super::source::{Source, folded};
use crate::error::SqlError;
use crate::hidden::{LSN, is_hidden};
use crate::scalar::{Function, Scalar, aggregate};
use crate::table::{KEY, SEQNO, Shape};
use crate::value::{Kind, Value};
use crate::{array, decimal};

/// The top of an expression.
enum Node<'a> {
    Null,
    /// A string whose type its context decides.
    Text(&'a str),
    Placeholder(&'a str),
    Typed(Scalar, Kind),
    Cast(&'a Expr, Kind),
    Negate(&'a Expr),
    Call(Function, Vec<&'a Expr>),
}

/// Binds an expression without columns, where a value of `kind` is expected.
pub(super) fn value(expr: &Expr, kind: Kind, parameters: &mut Parameters) -> Result<Scalar, SqlError> {
    scalar(expr, kind, None, parameters)
}

/// Binds a list of `text` values.
pub(super) fn texts(list: &[Expr], parameters: &mut Parameters) -> Result<Vec<Scalar>, SqlError> {
    array::check_length(list.len())?;
    list.iter().map(|element| value(element, Kind::Text, parameters)).collect()
}

/// Binds a `text[]`: the elements of `ARRAY[...]`, or one [packed](crate::array) literal or parameter.
pub(super) fn text_array(expr: &Expr, parameters: &mut Parameters) -> Result<Vec<Scalar>, SqlError> {
    match expr {
        Expr::Nested(expr) => text_array(expr, parameters),
        Expr::Cast {
            expr,
            data_type: DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)),
            kind: CastKind::Cast | CastKind::DoubleColon,
            format: None,
        } if kind_of(element) == Some(Kind::Text) => text_array(expr, parameters),
        Expr::Array(array) if array.named => texts(&array.elem, parameters),
        Expr::Value(_) => Ok(vec![value(expr, Kind::TextArray, parameters)?]),
        _ => Err(plain::unknown(expr)),
    }
}

/// Binds an expression that has its own type, or else `text`.
pub(super) fn output(
    expr: &Expr,
    source: Option<&Source>,
    parameters: &mut Parameters,
) -> Result<(Scalar, Kind), SqlError> {
    let kind = infer(expr, source, parameters)?.unwrap_or(Kind::Text);
    if kind == Kind::TextArray {
        return Err(SqlError::unsupported("an array is supported only in = ANY (...)"));
    }
    Ok((scalar(expr, kind, source, parameters)?, kind))
}

/// Binds an expression where a value of `kind` is expected.
pub(super) fn scalar(
    expr: &Expr,
    kind: Kind,
    source: Option<&Source>,
    parameters: &mut Parameters,
) -> Result<Scalar, SqlError> {
    let own = infer(expr, source, parameters)?.unwrap_or(kind);
    let (scalar, own) = match node(expr, source)? {
        Node::Null => (Scalar::Given(None), kind),
        Node::Text(text) => (Scalar::Given(Some(Value::parse(kind, text)?)), kind),
        Node::Placeholder(placeholder) => match parameters.literals.get(placeholder) {
            Some(text) => (Scalar::Given(Some(Value::parse(kind, text)?)), kind),
            None => parameters.note(placeholder, kind).map(|(index, own)| (Scalar::Parameter(index), own))?,
        },
        Node::Typed(scalar, own) => (scalar, own),
        Node::Cast(operand, own) => (scalar(operand, own, source, parameters)?, own),
        Node::Negate(_) | Node::Call(Function::Add | Function::Subtract, _) if !own.is_number() => {
            return Err(plain::unknown(expr));
        }
        Node::Negate(operand) => {
            let operands =
                vec![Scalar::Given(Some(Value::Integer(0))), scalar(operand, own, source, parameters)?];
            (call(Function::Subtract, own, operands)?, own)
        }
        Node::Call(function, operands) => {
            let operands = operands.into_iter().map(|operand| scalar(operand, own, source, parameters));
            (call(function, own, operands.collect::<Result<_, _>>()?)?, own)
        }
    };
    if own == kind {
        Ok(scalar)
    } else if own.is_number() && kind.is_number() {
        call(Function::Cast, kind, vec![scalar])
    } else {
        let (own, kind) = (own.to_type(), kind.to_type());
        Err(SqlError::unsupported(format!("converting {own} to {kind} is not supported")))
    }
}

/// A call, or its result if all operands are literals.
fn call(function: Function, kind: Kind, operands: Vec<Scalar>) -> Result<Scalar, SqlError> {
    let call = Scalar::Call(function, kind, operands);
    if call.any(&|leaf| !matches!(leaf, Scalar::Given(_))) {
        Ok(call)
    } else {
        call.evaluate(&[], &[]).map(Scalar::Given)
    }
}

/// An expression's own type; `None` if its context decides.
fn infer(expr: &Expr, source: Option<&Source>, parameters: &Parameters) -> Result<Option<Kind>, SqlError> {
    Ok(match node(expr, source)? {
        Node::Null | Node::Text(_) => None,
        Node::Placeholder(placeholder) => parameters.known(placeholder),
        Node::Typed(_, kind) | Node::Cast(_, kind) => Some(kind),
        Node::Negate(operand) => infer(operand, source, parameters)?,
        Node::Call(_, operands) => {
            let kinds = operands.into_iter().map(|operand| infer(operand, source, parameters));
            let kinds = kinds.collect::<Result<Vec<_>, _>>()?;
            match kinds.iter().flatten().max() {
                // `$1 + 1` must hold any seqno.
                Some(Kind::Integer) if kinds.contains(&None) => Some(Kind::Number),
                widest => widest.copied(),
            }
        }
    })
}

fn node<'a>(expr: &'a Expr, source: Option<&Source>) -> Result<Node<'a>, SqlError> {
    let unknown = || plain::unknown(expr);
    Ok(match expr {
        Expr::Nested(expr) | Expr::UnaryOp { op: UnaryOperator::Plus, expr } => return node(expr, source),
        Expr::Value(value) => match &value.value {
            Literal::Null => Node::Null,
            Literal::Placeholder(placeholder) => Node::Placeholder(placeholder),
            Literal::Number(digits, false) => {
                let number = decimal::parse(digits)?;
                let mut kinds = [Kind::Integer, Kind::Number].into_iter().filter(|_| !digits.contains('.'));
                let kind =
                    kinds.find(|kind| Value::of_number(*kind, number).is_ok()).unwrap_or(Kind::Decimal);
                Node::Typed(Scalar::Given(Some(Value::of_number(kind, number)?)), kind)
            }
            literal => Node::Text(string(literal).ok_or_else(unknown)?),
        },
        Expr::TypedString(typed) => {
            let (kind, text) =
                kind_of(&typed.data_type).zip(string(&typed.value.value)).ok_or_else(unknown)?;
            Node::Typed(Scalar::Given(Some(Value::parse(kind, text)?)), kind)
        }
        Expr::Cast { expr, data_type, kind: CastKind::Cast | CastKind::DoubleColon, format: None } => {
            Node::Cast(expr, kind_of(data_type).ok_or_else(unknown)?)
        }
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => Node::Negate(expr),
        Expr::BinaryOp { left, op: BinaryOperator::Plus, right } => {
            Node::Call(Function::Add, vec![left, right])
        }
        Expr::BinaryOp { left, op: BinaryOperator::Minus, right } => {
            Node::Call(Function::Subtract, vec![left, right])
        }
        Expr::Function(_) => function(plain::call(expr).ok_or_else(unknown)?, source)?.ok_or_else(unknown)?,
        _ => {
            let source = source.ok_or_else(unknown)?;
            let column = source.column(expr)?.ok_or_else(unknown)?;
            Node::Typed(Scalar::Column(column), source.table.describe(column).1)
        }
    })
}

fn function<'a>(call: Call<'a>, source: Option<&Source>) -> Result<Option<Node<'a>>, SqlError> {
    let function = match &*call.name {
        "coalesce" => Some(Function::Coalesce),
        "greatest" => Some(Function::Greatest),
        "least" => Some(Function::Least),
        _ => None,
    };
    if let Some(function) = function {
        let operands: Option<Vec<_>> = call.arguments.into_iter().collect();
        let operands = operands.filter(|operands| !operands.is_empty() && !call.is_distinct);
        return Ok(operands.map(|operands| Node::Call(function, operands)));
    }
    let (Some(source), [argument]) = (source, &*call.arguments) else { return Ok(None) };
    let column = match argument {
        Some(Expr::Value(value)) if matches!(value.value, Literal::Number(..)) => None,
        Some(argument) => match source.column(argument)? {
            None => return Ok(None),
            column => column,
        },
        None => None,
    };
    let is_log = source.table.shape == Shape::Log;
    let (index, kind) = match (&*call.name, column) {
        ("count", Some(KEY)) if call.is_distinct => (aggregate::COUNT_KEYS, Kind::Number),
        (name, Some(column)) if is_hidden(column) => match name {
            "count" if !call.is_distinct => (aggregate::COUNT_HIDDEN, Kind::Number),
            "min" => (aggregate::MIN_LSN + column - LSN, source.table.describe(column).1),
            "max" => (aggregate::MAX_LSN + column - LSN, source.table.describe(column).1),
            _ => return Ok(None),
        },
        // No other column is ever NULL.
        ("count", _) if !call.is_distinct => (aggregate::COUNT, Kind::Number),
        ("min", Some(KEY)) => (aggregate::MIN_KEY, Kind::Text),
        ("max", Some(KEY)) => (aggregate::MAX_KEY, Kind::Text),
        ("min", Some(SEQNO)) if is_log => (aggregate::MIN_SEQNO, Kind::Number),
        ("max", Some(SEQNO)) if is_log => (aggregate::MAX_SEQNO, Kind::Number),
        _ => return Ok(None),
    };
    Ok(Some(Node::Typed(Scalar::Column(index), kind)))
}

pub(super) fn string(literal: &Literal) -> Option<&str> {
    match literal {
        Literal::SingleQuotedString(text)
        | Literal::EscapedStringLiteral(text)
        | Literal::UnicodeStringLiteral(text) => Some(text),
        Literal::DollarQuotedString(text) => Some(&text.value),
        _ => None,
    }
}

pub(super) fn kind_of(data_type: &DataType) -> Option<Kind> {
    match data_type {
        DataType::Text | DataType::Varchar(None) | DataType::CharacterVarying(None) => Some(Kind::Text),
        DataType::BigInt(None) | DataType::Int8(None) => Some(Kind::Number),
        DataType::Int(None) | DataType::Integer(None) | DataType::Int4(None) => Some(Kind::Integer),
        DataType::Numeric(ExactNumberInfo::None) | DataType::Decimal(ExactNumberInfo::None) => {
            Some(Kind::Decimal)
        }
        DataType::Timestamp(None, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) => Some(Kind::Time),
        DataType::Bytea => Some(Kind::Data),
        _ => None,
    }
}

/// The name that PostgreSQL gives an output column without an alias.
pub(super) fn name_of(expr: &Expr) -> String {
    fn own(expr: &Expr) -> Option<String> {
        match expr {
            Expr::Nested(expr) | Expr::Cast { expr, .. } => own(expr),
            Expr::Identifier(name) => Some(folded(name)),
            Expr::CompoundIdentifier(names) => names.last().map(folded),
            Expr::Exists { .. } => Some("exists".into()),
            _ => plain::call(expr).map(|call| call.name),
        }
    }
    let data_type = match expr {
        Expr::Nested(expr) => return name_of(expr),
        Expr::Cast { data_type, .. } => Some(data_type),
        Expr::TypedString(typed) => Some(&typed.data_type),
        _ => None,
    };
    let of_type = || data_type.and_then(kind_of).map(|kind| kind.to_type().name().into());
    own(expr).or_else(of_type).unwrap_or_else(|| "?column?".into())
}
