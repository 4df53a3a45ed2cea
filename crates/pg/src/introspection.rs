//! Answers the system catalog queries that psql, SQLAlchemy and postgres.js send.
//!
//! There are no system catalogs and no planner. A query is recognized only if every one of its tokens belongs to a
//! known source, field, filter or sort key. Any other query on a system catalog fails with 0A000.

mod lexeme;
mod object;
mod identifier;
mod sources;
mod empty;
mod array_types;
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
    answer: Answer,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Answer {
    /// The query lists a kind of object that Headwater does not have.
    Empty,
    ArrayTypes,
    Listing(Listing),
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
        let (columns, bindings, answer) = if let Some((columns, bindings)) = empty::recognize(&query) {
            (columns, bindings, Answer::Empty)
        } else if let Some((columns, bindings)) = array_types::recognize(&query) {
            (columns, bindings, Answer::ArrayTypes)
        } else if let Some((columns, bindings, listing)) = Listing::recognize(&query) {
            (columns, bindings, Answer::Listing(listing))
        } else {
            return if is_qualified { Err(unsupported()) } else { Ok(None) };
        };
        let bytes = sql.len() + query.len() * ALLOCATION_BYTES;
        Ok(Some(Introspection { bytes, columns, parameters: lexeme::parameters(&query), bindings, answer }))
    }

    /// Only a listing awaits `inventory`, so that a driver can connect to an RO that has lost its RW.
    pub(crate) async fn rows(
        &self,
        inventory: impl Future<Output = Result<Inventory, SqlError>>,
        parameters: &[Option<Value>],
        account: &Account,
    ) -> Result<Rows, SqlError> {
        if !self.bindings.hold(parameters) {
            return Err(unsupported());
        }
        match &self.answer {
            Answer::Empty => Ok(Rows::default()),
            Answer::ArrayTypes => Rows::listed(array_types::rows(), account).await,
            Answer::Listing(listing) => listing.rows(&inventory.await?, parameters, account).await,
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
