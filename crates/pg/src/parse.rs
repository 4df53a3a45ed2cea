//! Parses SQL text into syntax trees, within size and depth limits.

use sqlparser::ast::Statement;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use crate::error::{SqlError, sqlstate};
use crate::introspection::Introspection;

/// One statement, before it is prepared.
#[expect(clippy::large_enum_variant, reason = "nearly every statement is a tree")]
pub(crate) enum Parsed {
    Tree(Statement),
    Introspection(Introspection),
}

/// The limit on a statement's [`depth_bound`]. Its tree is displayed and dropped by recursion.
const TOKENS_MAX: usize = 200;
/// Characters that can begin a word or a sign, wherever they stand, also in a literal: each may cost a hundred times its own memory.
const BEGINNINGS_MAX: usize = 256 << 10;

/// Every statement of `sql`, or what is wrong with one of them: then none may be carried out, as in PostgreSQL.
pub(crate) fn parse(sql: &str) -> Result<Vec<Statement>, SqlError> {
    // The messages' decoder puts it where bytes are no UTF-8: a shard's name must not be changed silently.
    if sql.contains(char::REPLACEMENT_CHARACTER) {
        return Err(SqlError::new(sqlstate::BAD_ENCODING, "the statement contains invalid UTF-8 or U+FFFD"));
    }
    if beginnings(sql) > BEGINNINGS_MAX {
        return Err(too_complex().hint("Pass data as a parameter, or in hexadecimal: '\\x...'."));
    }
    let dialect = PostgreSqlDialect {};
    let tokens = Tokenizer::new(&dialect, sql).tokenize_with_location().map_err(|error| {
        SqlError::new(sqlstate::SYNTAX, format!("syntax error: {}", error.message))
            .at(position(sql, error.location))
    })?;
    let tokens = without_key_locks(tokens);
    if tokens
        .split(|token| token.token == Token::SemiColon)
        .any(|statement| depth_bound(statement) > TOKENS_MAX)
    {
        return Err(too_complex().hint(format!("Split or simplify it: the limit is {TOKENS_MAX} tokens.")));
    }
    let mut parser = Parser::new(&dialect).with_tokens_with_locations(tokens);
    parser.parse_statements().map_err(|error| {
        if error == ParserError::RecursionLimitExceeded {
            return too_complex().hint("Remove some levels of parentheses or subqueries.");
        }
        // The error's text ends with the location of the offending token, which may already be consumed.
        let (detail, consumed) = (error.to_string(), parser.get_current_token());
        let is_consumed = consumed.token != Token::EOF && detail.ends_with(&consumed.span.start.to_string());
        let found = if is_consumed { consumed } else { parser.peek_token_ref() };
        let near = match found.token {
            Token::EOF => "at end of input".into(),
            ref token => format!("at or near \"{token}\""),
        };
        SqlError::new(sqlstate::SYNTAX, format!("syntax error {near}"))
            .detail(detail)
            .at(position(sql, found.span.start))
    })
}

/// An upper bound on the depth of a statement's tree: its number of tokens. The rows of a `VALUES` list are
/// siblings, so only the longest one counts.
fn depth_bound(tokens: &[TokenWithSpan]) -> usize {
    let (mut bound, mut rest) = (0, tokens);
    while let [first, after @ ..] = rest {
        (bound, rest) = (bound + 1, after);
        if !matches!(&first.token, Token::Word(word) if word.keyword == Keyword::VALUES) {
            continue;
        }
        let mut longest = 0;
        while let Some(length) = parenthesized(rest) {
            (longest, rest) = (length.max(longest), &rest[length..]);
            match rest {
                [comma, after @ ..] if comma.token == Token::Comma => rest = after,
                _ => break,
            }
        }
        bound += longest;
    }
    bound
}

/// If the tokens start with a parenthesis, their number up to the matching one, or to the end.
fn parenthesized(tokens: &[TokenWithSpan]) -> Option<usize> {
    tokens.first().filter(|first| first.token == Token::LParen)?;
    let mut open = 0;
    let end = tokens.iter().position(|token| {
        open += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        open == 0
    });
    Some(end.map_or(tokens.len(), |end| end + 1))
}

fn too_complex() -> SqlError {
    SqlError::new(sqlstate::TOO_COMPLEX, "the statement is too long or nested too deeply")
}

fn beginnings(sql: &str) -> usize {
    let mut is_word = false;
    let begins = |byte: &u8| {
        let was_word = std::mem::replace(&mut is_word, byte.is_ascii_alphanumeric());
        !is_word || !was_word
    };
    sql.as_bytes().iter().copied().filter(begins).count()
}

/// `FOR KEY SHARE` and `FOR NO KEY UPDATE` become `FOR SHARE` and `FOR UPDATE`, which the parser knows. All lock strengths
/// have the same effect here.
fn without_key_locks(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let keyword = |token: Option<&TokenWithSpan>| match token.map(|token| &token.token) {
        Some(Token::Word(word)) => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let mut kept = Vec::with_capacity(tokens.len());
    let mut rest = tokens.into_iter().peekable();
    while let Some(token) = rest.next() {
        let is_for = keyword(Some(&token)) == Keyword::FOR;
        kept.push(token);
        if is_for {
            while matches!(keyword(rest.peek()), Keyword::NO | Keyword::KEY) {
                rest.next();
            }
        }
    }
    kept
}

/// Characters up to a place and the one there.
fn position(sql: &str, at: Location) -> u64 {
    let before = sql.split_inclusive('\n').take(at.line.saturating_sub(1) as usize);
    before.map(|line| line.chars().count() as u64).sum::<u64>() + at.column.max(1)
}
