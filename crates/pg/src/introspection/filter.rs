//! The conditions that a listing can put on a field.

use pgwire::api::Type;
use regex_lite::{Regex, RegexBuilder};

use super::lexeme::{Bindings, Lexeme, Operand, split};
use crate::error::SqlError;
use crate::value::Value;

/// Bounds the memory and the matching time of a pattern.
const REGEX_BYTES_MAX: usize = 64 << 10;
/// That limit does not cover the syntax tree, which takes up to this much for each byte of the pattern.
const SYNTAX_BYTES: usize = 256;
/// Nor does it cover the matcher's slots, which can reach it again for each group. More groups than this do not compile.
const GROUPS_MAX: usize = 1024;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Filter {
    IsTrue,
    In(Vec<Operand>),
    Differs(Operand),
    Matches(Operand),
    DoesNotMatch(Operand),
    DoesNotStartWith(&'static str),
}

/// Tests a value that is not NULL.
pub(super) type Test<'a> = Box<dyn Fn(&str) -> bool + 'a>;

impl Filter {
    /// Recognizes what follows a field of type `of_type` in a condition.
    pub(super) fn recognize(of_type: &Type, rest: &[Lexeme], bindings: &mut Bindings) -> Option<Filter> {
        if *of_type == Type::BOOL {
            return rest.is_empty().then_some(Filter::IsTrue);
        }
        let operand = |template: &str| {
            let mut own = Bindings::default();
            own.matches(template, rest).then_some(own.captured)?
        };
        if let Some(operand) = operand("= $1") {
            // Values are compared as text, so a number must be in canonical form.
            let is_canonical = |text: &String| text.parse::<u32>().is_ok_and(|oid| oid.to_string() == *text);
            let fits =
                *of_type == Type::TEXT || matches!(&operand, Operand::Literal(text) if is_canonical(text));
            return fits.then(|| Filter::In(vec![operand]));
        }
        if *of_type != Type::TEXT {
            return None;
        }
        let list = |open: &str, close: &str| {
            let inner = Bindings::default().strip(open, rest)?;
            let (items, end) = inner.split_at_checked(inner.len().checked_sub(close.len())?)?;
            Bindings::default().matches(close, end).then_some(())?;
            let item = |item: &[Lexeme]| match item {
                [Lexeme::Operand(operand)] => Some(operand.clone()),
                _ => None,
            };
            split(items, ",").into_iter().map(item).collect::<Option<_>>()
        };
        (list("IN (", ")").or_else(|| list("= ANY (ARRAY[", "])")).map(Filter::In))
            .or_else(|| operand("<> $1").map(Filter::Differs))
            .or_else(|| operand("OPERATOR(pg_catalog.~) $1 COLLATE default").map(Filter::Matches))
            .or_else(|| operand("!~ $1").map(Filter::DoesNotMatch))
            .or_else(|| {
                let hides_system = bindings.matches("NOT LIKE 'pg/_' || '%' ESCAPE '/'", rest);
                hides_system.then_some(Filter::DoesNotStartWith("pg_"))
            })
    }

    /// An estimate of the peak memory of [`Filter::bind`] and its test.
    pub(super) fn bytes(&self, parameters: &[Option<Value>]) -> usize {
        let (Filter::Matches(pattern) | Filter::DoesNotMatch(pattern)) = self else { return 0 };
        let pattern = pattern.get(parameters).unwrap_or_default();
        // A long pattern is not scanned, because this runs on the session thread.
        let groups = if pattern.len() > 8 * GROUPS_MAX {
            GROUPS_MAX
        } else {
            pattern.iter().filter(|byte| **byte == b'(').take(GROUPS_MAX).count()
        };
        pattern.len() * SYNTAX_BYTES + groups * REGEX_BYTES_MAX
    }

    /// Binds the parameters. A comparison with NULL rejects every value.
    pub(super) fn bind<'a>(&'a self, parameters: &'a [Option<Value>]) -> Result<Test<'a>, SqlError> {
        Ok(match self {
            Filter::IsTrue => Box::new(|value| value == "true"),
            Filter::In(operands) => Box::new(|value| {
                operands.iter().any(|operand| operand.get(parameters) == Some(value.as_bytes()))
            }),
            Filter::Differs(operand) => {
                Box::new(|value| operand.get(parameters).is_some_and(|other| other != value.as_bytes()))
            }
            Filter::Matches(pattern) | Filter::DoesNotMatch(pattern) => {
                let regex = pattern.get(parameters).map(regex).transpose()?;
                let wanted = matches!(self, Filter::Matches(_));
                Box::new(move |value| regex.as_ref().is_some_and(|regex| regex.is_match(value) == wanted))
            }
            Filter::DoesNotStartWith(prefix) => Box::new(move |value| !value.starts_with(prefix)),
        })
    }
}

/// Compiles a pattern. Letter escapes and `(?` are refused, because their meaning differs in PostgreSQL.
fn regex(pattern: &[u8]) -> Result<Regex, SqlError> {
    let pattern = String::from_utf8_lossy(pattern);
    let unsupported =
        |why: &str| SqlError::unsupported(format!("unsupported name pattern \"{pattern}\": {why}"));
    let mut portable = String::new();
    let mut rest = pattern.chars();
    while let Some(next) = rest.next() {
        match next {
            '\\' => match rest.next() {
                Some(escaped) if !escaped.is_alphanumeric() => {
                    portable += &regex_lite::escape(escaped.encode_utf8(&mut [0; 4]));
                }
                _ => return Err(unsupported("only punctuation can be escaped")),
            },
            '(' if rest.as_str().starts_with('?') => return Err(unsupported("(? is not supported")),
            other => portable.push(other),
        }
    }
    let regex = RegexBuilder::new(&portable).dot_matches_new_line(true).size_limit(REGEX_BYTES_MAX).build();
    regex.map_err(|error| unsupported(&error.to_string()))
}
