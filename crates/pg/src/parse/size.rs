//! Bounds the depth and the memory of a syntax tree by its tokens, before it is built.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// What a token in a list of constants adds to a tree, and to the one copy that matching makes.
const CONSTANT_BYTES: usize = 512;
/// The same for any token. The nodes of queries and calls have several kilobytes each.
const NODE_BYTES: usize = 6 << 10;
/// In a statement with more subqueries, even a parenthesis may stand for a query's node.
const QUERIES_MAX: usize = 8;

/// An estimate of the memory of a statement's tree, without its strings.
pub(super) fn tree_bytes(tokens: &[TokenWithSpan]) -> usize {
    use Keyword::*;
    let (mut constants, mut queries) = (0, 0);
    for (index, token) in tokens.iter().enumerate() {
        match &token.token {
            Token::Word(word) => match word.keyword {
                // A synonym of `VALUES`, and a common name for a column.
                VALUE => {
                    queries +=
                        usize::from(tokens.get(index + 1).is_some_and(|next| next.token == Token::LParen))
                }
                SELECT | VALUES | WITH | TABLE | FROM | INSERT | UPDATE | DELETE | MERGE => queries += 1,
                NULL | CAST | AS | TEXT | VARCHAR | BYTEA | BIGINT | INT | INT4 | INT8 | INTEGER
                | NUMERIC => {
                    constants += 1;
                }
                _ => {}
            },
            Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::DollarQuotedString(_)
            | Token::Number(..)
            | Token::Placeholder(_)
            | Token::LParen
            | Token::RParen
            | Token::Comma
            | Token::DoubleColon
            | Token::Plus
            | Token::Minus => constants += 1,
            _ => {}
        }
    }
    let constants = if queries > QUERIES_MAX { 0 } else { constants };
    constants * CONSTANT_BYTES + (tokens.len() - constants) * NODE_BYTES
}

/// An upper bound on the depth of a statement's tree: its number of tokens. The rows of a `VALUES` list are
/// siblings, so only the longest one counts. Nor do the constants with which an `IN` list or an array starts.
pub(super) fn depth_bound(tokens: &[TokenWithSpan]) -> usize {
    let (mut bound, mut rest) = (0, tokens);
    while let [first, after @ ..] = rest {
        (bound, rest) = (bound + 1, after);
        if let (Token::Word(word), [open, list @ ..]) = (&first.token, rest)
            && matches!(
                (word.keyword, &open.token),
                (Keyword::IN, Token::LParen) | (Keyword::ARRAY, Token::LBracket)
            )
        {
            (bound, rest) = (bound + 1, list);
            while let Some(after) = after_constant(rest) {
                rest = after;
            }
        }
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

/// What follows a string, a parameter or `NULL`, its cast if it has one, and a comma.
fn after_constant(tokens: &[TokenWithSpan]) -> Option<&[TokenWithSpan]> {
    let is_constant = match &tokens.first()?.token {
        Token::Word(word) => word.keyword == Keyword::NULL,
        token => matches!(
            token,
            Token::SingleQuotedString(_) | Token::EscapedStringLiteral(_) | Token::Placeholder(_)
        ),
    };
    let length = if tokens.get(1)?.token == Token::DoubleColon { 3 } else { 1 };
    (is_constant && tokens.get(length)?.token == Token::Comma).then(|| &tokens[length + 1..])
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
