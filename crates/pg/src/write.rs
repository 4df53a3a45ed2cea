//! Executes writes, and reports their outcomes as PostgreSQL would.
//!
//! What a shard log cannot do is rejected, never emulated: leaving a gap, involving a second shard, or
//! deleting entries other than the oldest.

use bytes::Bytes;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, Error, Seqno, ShardName};

use crate::error::{SqlError, sqlstate};
use crate::node::Node;
use crate::read::{scan, seqno_of};
use crate::statement::{Append, Guard, Row, Truncate};
use crate::tables::Namespace;
use crate::value::Value;

/// The seqno of the row by which PostgreSQL's clients mark a shard as written.
const MARKER: i64 = -1;

type Parameters<'a> = &'a [Option<Value>];

/// How many rows were inserted.
pub(crate) async fn append(
    append: &Append,
    namespace: &Namespace,
    parameters: Parameters<'_>,
    node: &mut Node,
) -> Result<u64, SqlError> {
    let (row, inserted) = match &*append.rows {
        [row] => (row, 1),
        [one, other] if is_marker(one, parameters) => (other, 2),
        [other, one] if is_marker(one, parameters) => (other, 2),
        _ => return Err(SqlError::unsupported("an INSERT must add exactly one entry")),
    };
    let called = row.shard.get(parameters).ok_or_else(|| null("shard"))?;
    let seqno = row.seqno.get(parameters).ok_or_else(|| null("sequence_number"))?;
    let data = row.data.data(parameters).ok_or_else(|| null("data"))?.clone();
    let one_shard = || SqlError::unsupported("an INSERT must refer to only one shard");
    if append.rows.iter().any(|row| row.shard.get(parameters) != Some(called)) {
        return Err(one_shard());
    }
    let guarded = match &append.guard {
        Guard::None => None,
        Guard::Empty(shard) | Guard::Entry(shard, _) | Guard::Head(shard, _) => Some(shard),
    };
    if guarded.is_some_and(|shard| shard.get(parameters) != Some(called)) {
        return Err(one_shard());
    }
    let shard = namespace.shard(called).ok_or_else(|| {
        SqlError::new(sqlstate::BAD_PARAMETER, "invalid shard name")
            .detail("A name must have 1 to 1,024 bytes. In the table consensus, it must not begin with @pg/.")
    })?;
    let conflict = |key| {
        if append.passes_over { Ok(0) } else { Err(duplicate(append, called, key)) }
    };

    let is_first = inserted == 2 || matches!(append.guard, Guard::Empty(_));
    if is_first {
        return match &append.guard {
            Guard::None | Guard::Empty(_) => match first(shard, seqno, data, node).await? {
                true => Ok(inserted),
                false if append.guard == Guard::None => conflict(MARKER),
                false => Ok(0),
            },
            Guard::Entry(..) | Guard::Head(..) => {
                Err(SqlError::unsupported("a shard's first entry cannot require a previous entry"))
            }
        };
    }
    // What the new entry follows; nothing if it is to be the first.
    let before = match &append.guard {
        Guard::Entry(_, expected) | Guard::Head(_, expected) => {
            let Some(expected) = expected.get(parameters) else { return Ok(0) };
            if expected.checked_add(1) != Some(seqno) {
                return Err(hole(called, seqno, &format!("the expected head is {expected}")));
            }
            // No row below 0 is in a shard.
            let Some(expected) = seqno_of(expected) else { return Ok(0) };
            Some(expected)
        }
        Guard::None | Guard::Empty(_) => match seqno {
            0 => None,
            seqno => Some(
                seqno_of(seqno.saturating_sub(1)).ok_or_else(|| hole(called, seqno, "entries begin at 0"))?,
            ),
        },
    };
    let request = Request::CompareAndSet { shard: shard.clone(), expected: before, data, commit: None };
    let (head, lsn) = match node.ask(request).await? {
        Response::Committed { .. } => return Ok(inserted),
        Response::Mismatch { head, lsn } => (head, lsn),
        other => unreachable!("unexpected response to a compare-and-set: {other:?}"),
    };
    match (&append.guard, before, head) {
        (Guard::Head(..), ..) => Ok(0),
        // PostgreSQL finds the row that is followed, and then its successor; or does not find it.
        (Guard::Entry(..), Some(before), Some(head)) if before < head => {
            let (entries, _) = scan(&shard, before, 1, Consistency::AtLeast(lsn), node).await?;
            if entries.first().is_some_and(|entry| entry.seqno == before) { conflict(seqno) } else { Ok(0) }
        }
        (Guard::Entry(..), ..) => Ok(0),
        (_, _, Some(head)) if before.is_none_or(|before| before < head) => conflict(seqno),
        (_, _, Some(head)) => Err(hole(called, seqno, &format!("the head is {head}"))),
        (_, _, None) => Err(hole(called, seqno, "the shard was never written").hint(
            "To start a shard above 0, insert two rows: VALUES (shard, -1, ''), (shard, number, data).",
        )),
    }
}

fn is_marker(row: &Row, parameters: Parameters<'_>) -> bool {
    row.seqno.get(parameters) == Some(MARKER) && row.data.data(parameters).is_some_and(Bytes::is_empty)
}

/// The first write of a shard; false if it was written before.
async fn first(shard: ShardName, seqno: i64, data: Bytes, node: &mut Node) -> Result<bool, SqlError> {
    let seqno = seqno_of(seqno)
        .ok_or_else(|| SqlError::new(sqlstate::CHECK, format!("sequence_number {seqno} is negative")))?;
    let request = match seqno {
        Seqno::ZERO => Request::CompareAndSet { shard, expected: None, data, commit: None },
        seqno => Request::Begin { shard, seqno, data, commit: None },
    };
    match node.ask(request).await? {
        Response::Committed { .. } => Ok(true),
        Response::Mismatch { .. } | Response::Error(Error::NotEmpty { .. }) => Ok(false),
        other => unreachable!("unexpected response to a first write: {other:?}"),
    }
}

/// How many rows were removed.
pub(crate) async fn truncate(
    truncate: &Truncate,
    namespace: &Namespace,
    parameters: Parameters<'_>,
    node: &mut Node,
) -> Result<u64, SqlError> {
    let called = truncate.shard.get(parameters);
    let Some(cut) = truncate.range.to.iter().map(|bound| bound.get(parameters)).min().flatten() else {
        return Ok(0);
    };
    // The bound is the last row to go.
    let cut = cut.saturating_add(1);
    // Compared with NULL, no row is to go.
    let mut from = truncate.range.from.iter().map(|bound| bound.get(parameters));
    let Some(begins) = from.try_fold(0, |begins, bound| Some(bound?.max(begins))) else { return Ok(0) };
    let (stays, from) = &truncate.stays;
    if begins > 0 || stays.get(parameters) != called || from.get(parameters) != Some(cut) {
        return Err(SqlError::unsupported(
            "a DELETE must remove a shard's oldest entries, and use EXISTS to check that a later one remains",
        ));
    }
    let Some(shard) = called.and_then(|called| namespace.shard(called)) else { return Ok(0) };
    let cut = seqno_of(cut).unwrap_or(Seqno::ZERO);
    match node.ask(Request::Truncate { shard, cut, commit: None }).await? {
        Response::Truncated { removed, .. } => Ok(removed),
        Response::Error(Error::UnknownShard | Error::CutAboveHead { .. }) => Ok(0),
        other => unreachable!("unexpected response to a truncation: {other:?}"),
    }
}

fn null(column: &str) -> SqlError {
    SqlError::new(
        sqlstate::NOT_NULL,
        format!("null value in column \"{column}\" violates not-null constraint"),
    )
}

fn duplicate(append: &Append, shard: &[u8], seqno: i64) -> SqlError {
    let constraint = format!("{}_pkey", append.table.name);
    SqlError::new(
        sqlstate::UNIQUE,
        format!("duplicate key value violates unique constraint \"{constraint}\""),
    )
    .detail(format!(
        "Key (shard, sequence_number)=({}, {seqno}) already exists.",
        Name(&String::from_utf8_lossy(shard))
    ))
}

fn hole(shard: &[u8], seqno: i64, why: &str) -> SqlError {
    let shard = Name(&String::from_utf8_lossy(shard)).to_string();
    SqlError::new(sqlstate::CHECK, format!("entry {seqno} of {shard} would leave a gap: {why}"))
        .detail("A shard's sequence numbers are consecutive; each write must add the next one.")
}
