//! Compares queries with templates token by token, ignoring spacing, comments and letter case.

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

use crate::value::Value;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Lexeme {
    /// A keyword or unquoted identifier in lower case, a number, or a sign.
    Word(String),
    Quoted(String),
    Operand(Operand),
}

/// A string that a query supplies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Operand {
    Literal(String),
    /// Counted from 0.
    Parameter(u8),
}

/// What matching templates has established about a query. In a template, `$1` matches any operand.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Bindings {
    /// The operand that stands wherever a template has `$1`.
    pub(super) captured: Option<Operand>,
    /// Parameters that stand where a template has a literal. The match is valid only for these values.
    assumed: Vec<(Operand, String)>,
}

impl Lexeme {
    pub(super) fn is(&self, word: &str) -> bool {
        matches!(self, Lexeme::Word(own) if own == word)
    }
}

impl Operand {
    /// `None` is NULL.
    pub(super) fn get<'a>(&'a self, parameters: &'a [Option<Value>]) -> Option<&'a [u8]> {
        match self {
            Operand::Literal(text) => Some(text.as_bytes()),
            Operand::Parameter(index) => match parameters.get(usize::from(*index))? {
                Some(Value::Text(text)) => Some(text),
                _ => None,
            },
        }
    }
}

impl Bindings {
    /// Returns the rest of `query` if it starts with `template`. A mismatch leaves the bindings unchanged.
    pub(super) fn strip<'a>(&mut self, template: &str, query: &'a [Lexeme]) -> Option<&'a [Lexeme]> {
        let template = normalize(lex(template).expect("templates are valid SQL"));
        let (start, rest) = query.split_at_checked(template.len())?;
        let mut next = self.clone();
        for pair in template.into_iter().zip(start) {
            match pair {
                (Lexeme::Operand(Operand::Parameter(_)), Lexeme::Operand(found)) => {
                    if next.captured.get_or_insert_with(|| found.clone()) != found {
                        return None;
                    }
                }
                (Lexeme::Operand(Operand::Literal(text)), Lexeme::Operand(found @ Operand::Parameter(_))) => {
                    next.assumed.push((found.clone(), text));
                }
                (expected, found) if expected == *found => {}
                _ => return None,
            }
        }
        *self = next;
        Some(rest)
    }

    /// Whether all of `query` matches `template`. A mismatch leaves the bindings unchanged.
    pub(super) fn matches(&mut self, template: &str, query: &[Lexeme]) -> bool {
        let mut next = self.clone();
        let matches = next.strip(template, query).is_some_and(<[_]>::is_empty);
        if matches {
            *self = next;
        }
        matches
    }

    pub(super) fn hold(&self, parameters: &[Option<Value>]) -> bool {
        self.assumed.iter().all(|(operand, text)| operand.get(parameters) == Some(text.as_bytes()))
    }
}

pub(super) fn lex(sql: &str) -> Option<Vec<Lexeme>> {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize().ok()?;
    let tokens = tokens.into_iter().filter(|token| !matches!(token, Token::Whitespace(_)));
    let lexeme = |token| {
        Some(match token {
            Token::Word(word) if word.quote_style.is_some() => Lexeme::Quoted(word.value),
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => {
                Lexeme::Operand(Operand::Literal(text))
            }
            Token::Placeholder(name) => Lexeme::Operand(Operand::Parameter(
                name.strip_prefix('$')?.parse::<u8>().ok()?.checked_sub(1)?,
            )),
            other => Lexeme::Word(other.to_string().to_ascii_lowercase()),
        })
    };
    tokens.map(lexeme).collect()
}

/// Removes what does not change a query's meaning: `pg_catalog.`, `::varchar` after a string, and final semicolons.
pub(super) fn normalize(lexemes: Vec<Lexeme>) -> Vec<Lexeme> {
    let mut kept = Vec::with_capacity(lexemes.len());
    for lexeme in lexemes {
        kept.push(lexeme);
        let is_redundant = match &*kept {
            [.., Lexeme::Operand(_), cast, name] if cast.is("::") => name.is("varchar"),
            [.., schema, dot] => schema.is("pg_catalog") && dot.is("."),
            _ => false,
        };
        if is_redundant {
            kept.truncate(kept.len() - 2);
        }
    }
    while kept.pop_if(|last| last.is(";")).is_some() {}
    kept
}

/// The number of parameters that a query takes.
pub(super) fn parameters(query: &[Lexeme]) -> usize {
    let count = |lexeme: &Lexeme| match lexeme {
        Lexeme::Operand(Operand::Parameter(index)) => usize::from(*index) + 1,
        _ => 0,
    };
    query.iter().map(count).max().unwrap_or(0)
}

/// Splits at each `separator` outside parentheses and brackets.
pub(super) fn split<'a>(query: &'a [Lexeme], separator: &str) -> Vec<&'a [Lexeme]> {
    let mut depth = 0;
    let separates = |lexeme: &Lexeme| {
        depth += i32::from(lexeme.is("(") || lexeme.is("[")) - i32::from(lexeme.is(")") || lexeme.is("]"));
        depth == 0 && lexeme.is(separator)
    };
    query.split(separates).collect()
}

/// Splits off the clause that starts with `keyword`. Returns `None` if there are several.
pub(super) fn clause<'a>(query: &'a [Lexeme], keyword: &str) -> Option<(&'a [Lexeme], Option<&'a [Lexeme]>)> {
    match *split(query, keyword) {
        [before] => Some((before, None)),
        [before, clause] => Some((before, Some(clause))),
        _ => None,
    }
}
