//! Parses SQL text into syntax trees, one statement at a time, within limits on size, depth and memory.

mod scan;
mod size;
mod tokens;

pub(crate) use tokens::Literals;

use headwater_node::memory::{Account, BufferCharge};
use headwater_node::pace;
use headwater_protocol::Error;
use parking_lot::Mutex;
use sqlparser::ast::Statement;
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, TokenizerError};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::cancel::cancelled;
use crate::cost::{ALLOCATION_BYTES, INLINE_BYTES_MAX, unblock_if};
use crate::error::{SqlError, sqlstate};
use crate::introspection::Introspection;
use crate::node::Node;
use crate::scalar::Scalar;
use scan::Extent;
use tokens::Tokens;

/// The limit on a statement's [`size::depth_bound`]. Its tree is displayed and dropped by recursion.
const DEPTH_MAX: usize = 200;
/// The limit on [`Extent::tokens`]. Other large work waits while a statement is parsed.
const TOKENS_MAX: usize = 1 << 20;
/// The most tokens that can be parsed and matched in about a millisecond.
const INLINE_TOKENS_MAX: usize = 1 << 10;
/// A token's slot in the list and in the tokenizer's own, which grows by doubling, and its string.
const TOKEN_BYTES: usize = 3 * size_of::<TokenWithSpan>() + ALLOCATION_BYTES;
/// How many copies of a string can exist at once: in its token, in the tree, and in the parser's discarded attempts.
const STRING_COPIES: usize = 4;
/// Smaller estimates are not charged, so that a short statement needs none of the shared budget. Its tree is
/// far below the estimate, and is dropped before the connection waits for its client.
const UNCHARGED_BYTES: usize = 256 << 10;

/// Limits the large trees that exist at once. Each needs several calls of `unblock`, so without it every queued
/// session would build its tree before the first is dropped. Invariant: a session holds at most one permit, and
/// never while it waits for its client or for the RW.
static LARGE_TREES: Semaphore = Semaphore::const_new(2);

/// Waits for one of [`LARGE_TREES`].
async fn large_tree_permit(node: &Node) -> Result<Option<SemaphorePermit<'static>>, SqlError> {
    tokio::select! {
        biased;
        permit = LARGE_TREES.acquire() => Ok(permit.ok()),
        () = node.cancel.requested() => Err(cancelled()),
        () = node.stop().stopped() => Err(node.stopping()),
        () = tokio::time::sleep(node.shared.deadline) => {
            Err(Error::Overloaded("timed out behind other large statements".into()).into())
        }
    }
}

/// One statement, before it is prepared.
pub(crate) enum Parsed<'a> {
    Tree(Tree<'a>),
    Introspection(Box<Introspection>),
}

pub(crate) struct Tree<'a> {
    pub(crate) statement: Box<Statement>,
    pub(crate) literals: Literals<'a>,
    /// The transaction mode `[NOT] DEFERRABLE`, which `statement` cannot hold.
    pub(crate) is_deferrable: Option<bool>,
    /// An estimate of the memory of its expressions and values, once they are matched.
    pub(crate) matched_bytes: usize,
    _charge: BufferCharge,
    is_large: bool,
    permit: Mutex<Option<SemaphorePermit<'static>>>,
}

impl Tree<'_> {
    /// Whether work on the whole tree must run in `unblock`.
    pub(crate) fn is_large(&self) -> bool {
        self.is_large
    }

    /// Lets other sessions build large trees. Call it before a wait that can be long; the tree stays charged.
    pub(crate) fn release_permit(&self) {
        *self.permit.lock() = None;
    }
}

impl Parsed<'_> {
    pub(crate) fn is_large(&self) -> bool {
        matches!(self, Parsed::Tree(tree) if tree.is_large())
    }

    /// Drops it without delaying other sessions.
    pub(crate) async fn discard(self) {
        unblock_if(self.is_large(), || drop(self)).await;
    }
}

/// The statements of a query that are still to be parsed.
#[derive(Clone, Copy)]
pub(crate) struct Script<'a> {
    rest: &'a str,
    /// Where `rest` starts in the query.
    location: Location,
    /// The number of characters before `rest`.
    characters: u64,
}

impl<'a> Script<'a> {
    pub(crate) fn new(sql: &'a str) -> Script<'a> {
        Script { rest: sql, location: Location::new(1, 1), characters: 0 }
    }

    /// Whether only a few spaces and semicolons remain.
    pub(crate) fn is_blank(&self) -> bool {
        self.rest.len() <= INLINE_TOKENS_MAX
            && self.rest.bytes().all(|byte| byte == b';' || byte.is_ascii_whitespace())
    }

    /// Parses the next statement that is not empty. After the first, a cancel request or a shutdown ends the script.
    pub(crate) async fn next(&mut self, node: &Node) -> Result<Option<Parsed<'a>>, SqlError> {
        if self.characters == 0
            && let Some(query) =
                unblock_if(Introspection::is_costly(self.rest), || Introspection::recognize(self.rest))
                    .await?
        {
            self.rest = "";
            return Ok(Some(Parsed::Introspection(Box::new(query))));
        }
        while !self.rest.is_empty() {
            if self.characters > 0 {
                pace().await;
                node.cancel.check()?;
                if node.stop().is_stopped() {
                    return Err(node.stopping());
                }
            }
            let text = self.rest.as_bytes();
            let head = Extent::of(&text[..text.len().min(INLINE_BYTES_MAX)]);
            let is_whole = head.is_terminated || head.bytes == text.len();
            let is_large = !is_whole || head.tokens > INLINE_TOKENS_MAX;
            let permit = if is_large { Box::pin(large_tree_permit(node)).await? } else { None };
            let parse = || self.parse(if is_whole { head } else { Extent::of(text) }, permit, &node.account);
            if let Some(tree) = unblock_if(is_large, parse).await? {
                return Ok(Some(Parsed::Tree(tree)));
            }
        }
        Ok(None)
    }

    /// Parses the next statement, which has this extent. Returns `None` if it is empty.
    fn parse(
        &mut self,
        extent: Extent,
        permit: Option<SemaphorePermit<'static>>,
        account: &Account,
    ) -> Result<Option<Tree<'a>>, SqlError> {
        let (text, rest) = self.rest.split_at(extent.bytes);
        // The message decoder substitutes it for invalid UTF-8, which must not change a shard's name silently.
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(SqlError::new(
                sqlstate::BAD_ENCODING,
                "the statement contains invalid UTF-8 or U+FFFD",
            ));
        }
        if extent.tokens > TOKENS_MAX {
            return Err(too_complex().hint("Pass data as a parameter, or in hexadecimal: '\\x...'."));
        }
        let (mut charge, mut copied) = (account.charge(), 0);
        let mut reserve = |bytes: usize| {
            charge.raise_to(if bytes > UNCHARGED_BYTES { bytes as u64 } else { 0 }).map_err(SqlError::from)
        };
        reserve(extent.tokens * TOKEN_BYTES)?;
        let copy = |bytes| {
            copied += bytes;
            reserve(extent.tokens * TOKEN_BYTES + copied * STRING_COPIES)
        };
        let invalid = |error: TokenizerError| {
            SqlError::new(sqlstate::SYNTAX, format!("syntax error: {}", error.message))
                .at(self.position(text, error.location))
        };
        let Tokens { mut list, literals, end } =
            Tokens::of(text, self.location, extent.tokens, copy, invalid)?;
        if let Some(string) = list.iter().find(|token| tokens::has_nul(&token.token)) {
            let message = "a string cannot contain NUL".into();
            return Err(invalid(TokenizerError { message, location: string.span.start }));
        }
        let length = list.len() - usize::from(list.last().is_some_and(|last| last.token == Token::SemiColon));
        if size::depth_bound(&list[..length]) > DEPTH_MAX {
            return Err(too_complex().hint(format!("Split or simplify it: the limit is {DEPTH_MAX} tokens.")));
        }
        let mut tree = None;
        if length > 0 {
            let list_bytes = list.capacity() * size_of::<TokenWithSpan>();
            let tree_bytes = size::tree_bytes(&list);
            reserve(list_bytes + tree_bytes + copied * STRING_COPIES)?;
            let is_deferrable = tokens::take_deferrable(&mut list);
            let statement = Box::new(self.statement(text, list)?);
            // The tokens are gone. Matching copies the tree's strings once.
            charge.set(charge.bytes().min((tree_bytes + 2 * copied) as u64));
            let matched_bytes = length * size_of::<Scalar>() + copied + literals.bytes();
            let (is_large, permit) = (permit.is_some(), Mutex::new(permit));
            tree = Some(Tree {
                statement,
                literals,
                is_deferrable,
                matched_bytes,
                _charge: charge,
                is_large,
                permit,
            });
        }
        *self = Script { rest, location: end, characters: self.characters + text.chars().count() as u64 };
        Ok(tree)
    }

    /// Builds the tree of the next statement, `text`.
    fn statement(&self, text: &str, tokens: Vec<TokenWithSpan>) -> Result<Statement, SqlError> {
        let mut parser = Parser::new(&PostgreSqlDialect {}).with_tokens_with_locations(tokens);
        let parsed = parser.parse_statement().and_then(|statement| {
            let _ = parser.consume_token(&Token::SemiColon);
            match parser.peek_token_ref() {
                next if next.token == Token::EOF => Ok(statement),
                next => parser.expected_ref("end of statement", next),
            }
        });
        parsed.map_err(|error| {
            if error == ParserError::RecursionLimitExceeded {
                return too_complex().hint("Remove some levels of parentheses or subqueries.");
            }
            // The error's text ends with the location of the offending token, which may already be consumed.
            let (detail, consumed) = (error.to_string(), parser.get_current_token());
            let is_consumed =
                consumed.token != Token::EOF && detail.ends_with(&consumed.span.start.to_string());
            let found = if is_consumed { consumed } else { parser.peek_token_ref() };
            let (near, position) = match found.token {
                Token::EOF => ("at end of input".into(), self.characters + text.chars().count() as u64 + 1),
                ref token => (format!("at or near \"{token}\""), self.position(text, found.span.start)),
            };
            SqlError::new(sqlstate::SYNTAX, format!("syntax error {near}")).detail(detail).at(position)
        })
    }

    /// The number in the query, from 1, of a character of the next statement, `text`.
    fn position(&self, text: &str, at: Location) -> u64 {
        let lines = at.line.saturating_sub(self.location.line);
        let column = if lines == 0 { at.column.saturating_sub(self.location.column) + 1 } else { at.column };
        let before = text.split_inclusive('\n').take(lines as usize);
        self.characters + before.map(|line| line.chars().count() as u64).sum::<u64>() + column
    }
}

fn too_complex() -> SqlError {
    SqlError::new(sqlstate::TOO_COMPLEX, "the statement is too long or nested too deeply")
}

#[cfg(test)]
pub(crate) mod tests;
