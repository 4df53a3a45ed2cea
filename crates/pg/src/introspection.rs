//! Answers the system catalog queries that psql and SQLAlchemy send.
//!
//! There are no system catalogs and no planner. A query is recognized only if every one of its tokens belongs to a
//! known source, field, filter or sort key. Any other query on a system catalog fails with 0A000.

mod lexeme;
mod object;
mod identifier;
mod sources;
mod empty;
mod filter;
mod listing;

use headwater_node::memory::Account;
use pgwire::api::Type;

use crate::cost::ALLOCATION_BYTES;
use crate::error::SqlError;
use crate::rows::Rows;
use crate::value::Value;
use lexeme::{Bindings, Lexeme};
use listing::Listing;
pub(crate) use object::Inventory;

/// The clients' longest query has about 1 KiB. Longer statements are not tokenized a second time.
const QUERY_BYTES_MAX: usize = 8 << 10;
/// A longer query is recognized on another thread.
const INLINE_BYTES_MAX: usize = 2 << 10;

/// A recognized query. All its parameters are `text`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Introspection {
    pub(crate) columns: Vec<(String, Type)>,
    pub(crate) parameters: usize,
    /// An estimate of its memory.
    pub(crate) bytes: usize,
    bindings: Bindings,
    /// `None` if the query lists a kind of object that Headwater does not have.
    listing: Option<Listing>,
}

impl Introspection {
    /// Whether [`Introspection::recognize`] could delay other sessions.
    pub(crate) fn is_costly(sql: &str) -> bool {
        (INLINE_BYTES_MAX..=QUERY_BYTES_MAX).contains(&sql.len()) && sql.contains("pg_")
    }

    /// Returns `None` for other SQL. An unknown query on `pg_catalog` is an error here, because the parser would
    /// report many of psql's as syntax errors.
    pub(crate) fn recognize(sql: &str) -> Result<Option<Introspection>, SqlError> {
        let may_match = sql.len() <= QUERY_BYTES_MAX && sql.contains("pg_");
        let Some(query) = may_match.then(|| lexeme::lex(sql)).flatten() else { return Ok(None) };
        let tables: Vec<_> = query.windows(2).filter_map(system_table).collect();
        if tables.is_empty() {
            return Ok(None);
        }
        let is_qualified = tables.contains(&"pg_catalog");
        let query = lexeme::normalize(query);
        let recognized = match empty::recognize(&query) {
            Some((columns, bindings)) => Some((columns, bindings, None)),
            None => Listing::recognize(&query)
                .map(|(columns, bindings, listing)| (columns, bindings, Some(listing))),
        };
        let Some((columns, bindings, listing)) = recognized else {
            return if is_qualified { Err(unsupported()) } else { Ok(None) };
        };
        let bytes = sql.len() + query.len() * ALLOCATION_BYTES;
        Ok(Some(Introspection { bytes, columns, parameters: lexeme::parameters(&query), bindings, listing }))
    }

    pub(crate) async fn rows(
        &self,
        inventory: &Inventory,
        parameters: &[Option<Value>],
        account: &Account,
    ) -> Result<Rows, SqlError> {
        if !self.bindings.hold(parameters) {
            return Err(unsupported());
        }
        match &self.listing {
            Some(listing) => listing.rows(inventory, parameters, account).await,
            None => Ok(Rows::default()),
        }
    }
}

/// The name after `FROM`, if it is that of a system catalog or of their schema.
fn system_table(pair: &[Lexeme]) -> Option<&str> {
    match pair {
        [keyword, Lexeme::Word(name)] if keyword.is("from") && name.starts_with("pg_") => Some(name),
        _ => None,
    }
}

fn unsupported() -> SqlError {
    SqlError::unsupported("this query on the system catalogs is not supported")
        .hint("List the tables with psql's \\dt or with SELECT * FROM headwater_tables.")
}
