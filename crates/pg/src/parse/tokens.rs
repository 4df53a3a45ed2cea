//! Tokenizes one statement.

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer, TokenizerError};

use super::scan::{Part, first_part};

/// The shortest string that [`Literals`] holds.
const BORROWED_BYTES_MIN: usize = 256;

/// The long strings among an `INSERT`'s values. They stay in the query's text, since the parser would copy each
/// several times. The tree has a placeholder for each, which no client can write: it starts with a quote.
#[derive(Default)]
pub(crate) struct Literals<'a>(Vec<&'a str>);

impl<'a> Literals<'a> {
    /// The string that a placeholder stands for; `None` for a parameter.
    pub(crate) fn get(&self, placeholder: &str) -> Option<&'a str> {
        let index: usize = placeholder.strip_prefix("'(string ")?.strip_suffix(")'")?.parse().ok()?;
        self.0.get(index).copied()
    }

    fn add(&mut self, text: &'a str) -> Token {
        self.0.push(text);
        Token::Placeholder(format!("'(string {})'", self.0.len() - 1))
    }

    /// Their size as text.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|text| text.len()).sum()
    }
}

/// A statement's tokens, without spaces and comments.
pub(super) struct Tokens<'a> {
    pub(super) list: Vec<TokenWithSpan>,
    pub(super) literals: Literals<'a>,
    /// Where the statement ends.
    pub(super) end: Location,
}

impl<'a> Tokens<'a> {
    /// Tokenizes `text`, which starts at `start` in its query and has at most `count` tokens.
    ///
    /// `reserve` is called with the size of each part of the text before that part is copied.
    pub(super) fn of<E>(
        mut text: &'a str,
        start: Location,
        count: usize,
        mut reserve: impl FnMut(usize) -> Result<(), E>,
        invalid: impl Fn(TokenizerError) -> E,
    ) -> Result<Tokens<'a>, E> {
        let mut tokens =
            Tokens { list: Vec::with_capacity(count), literals: Literals::default(), end: start };
        let mut unfiltered = Vec::new();
        while !text.is_empty() {
            let (part, length) = first_part(text.as_bytes());
            let (source, start) = (&text[..length], tokens.end);
            (text, tokens.end) = (&text[length..], after(start, source));
            match part {
                Part::Comment => {}
                Part::Literal => {
                    let string = &source[1..length - 1];
                    let token = if tokens.can_borrow(string) {
                        tokens.literals.add(string)
                    } else {
                        reserve(length)?;
                        Token::SingleQuotedString(string.replace("''", "'"))
                    };
                    tokens.list.push(TokenWithSpan::at(token, start, tokens.end));
                }
                Part::Code | Part::End => {
                    reserve(length)?;
                    Tokenizer::new(&PostgreSqlDialect {}, source)
                        .tokenize_with_location_into_buf(&mut unfiltered)
                        .map_err(|error| {
                            invalid(TokenizerError { location: shifted(error.location, start), ..error })
                        })?;
                    unfiltered.drain(..).for_each(|token| tokens.push(token, start));
                }
            }
        }
        Ok(tokens)
    }

    /// Adds a token of the part at `start`. `FOR KEY SHARE` and `FOR NO KEY UPDATE` become `FOR SHARE` and
    /// `FOR UPDATE`, which the parser knows. All lock strengths have the same effect here.
    fn push(&mut self, TokenWithSpan { token, span }: TokenWithSpan, start: Location) {
        let is_strength = matches!(keyword(&token), Keyword::NO | Keyword::KEY)
            && self.list.last().is_some_and(|last| keyword(&last.token) == Keyword::FOR);
        if !is_strength && !matches!(token, Token::Whitespace(_)) {
            self.list.push(TokenWithSpan::at(token, shifted(span.start, start), shifted(span.end, start)));
        }
    }

    /// Whether `string` is long, needs no unescaping, and starts an expression of an `INSERT`.
    fn can_borrow(&self, string: &str) -> bool {
        let [first, .., last] = &*self.list else { return false };
        string.len() >= BORROWED_BYTES_MIN
            && matches!(keyword(&first.token), Keyword::INSERT | Keyword::WITH)
            && (matches!(last.token, Token::LParen | Token::Comma) || keyword(&last.token) == Keyword::SELECT)
            && !string.contains('\'')
    }
}

/// Removes the transaction modes `DEFERRABLE` and `NOT DEFERRABLE`, which the parser lacks. Returns the last one.
pub(super) fn take_deferrable(list: &mut Vec<TokenWithSpan>) -> Option<bool> {
    use Keyword::*;
    let word =
        |list: &[TokenWithSpan], at: usize| list.get(at).map_or(NoKeyword, |token| keyword(&token.token));
    let words = |list: &[TokenWithSpan], at: usize| [0, 1, 2, 3, 4].map(|offset| word(list, at + offset));
    let is_comma =
        |list: &[TokenWithSpan], at: usize| list.get(at).is_some_and(|token| token.token == Token::Comma);
    let mut at = match words(list, 0) {
        [BEGIN, WORK, ..] | [BEGIN | START | SET, TRANSACTION, ..] => 2,
        [BEGIN, ..] => 1,
        [SET, SESSION | LOCAL, TRANSACTION, ..] => 3,
        [SET, SESSION, CHARACTERISTICS, AS, TRANSACTION] => 5,
        _ => return None,
    };
    let mut is_deferrable = None;
    loop {
        match words(list, at) {
            [ISOLATION, LEVEL, SERIALIZABLE, ..] => at += 3,
            [ISOLATION, LEVEL, ..] => at += 4,
            [READ, ..] => at += 2,
            [first @ DEFERRABLE, ..] | [first @ NOT, DEFERRABLE, ..] => {
                is_deferrable = Some(first != NOT);
                list.drain(at..=at + usize::from(first == NOT));
            }
            _ => return is_deferrable,
        }
        // A comma between two modes is optional.
        if is_comma(list, at) && matches!(word(list, at + 1), ISOLATION | READ | DEFERRABLE | NOT) {
            list.remove(at);
        }
    }
}

/// Whether an escape sequence has put NUL into a string.
pub(super) fn has_nul(token: &Token) -> bool {
    matches!(token, Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text) if text.contains('\0'))
}

fn keyword(token: &Token) -> Keyword {
    if let Token::Word(word) = token { word.keyword } else { Keyword::NoKeyword }
}

/// The location after `text`, which starts at `start`.
fn after(start: Location, text: &str) -> Location {
    match text.rsplit_once('\n') {
        None => Location::new(start.line, start.column + text.chars().count() as u64),
        Some((lines, last)) => {
            Location::new(start.line + lines.split('\n').count() as u64, 1 + last.chars().count() as u64)
        }
    }
}

/// Converts a location in the part at `start` to one in the query.
fn shifted(at: Location, start: Location) -> Location {
    let column = if at.line == 1 { start.column + at.column - 1 } else { at.column };
    Location::new(start.line + at.line - 1, column)
}
