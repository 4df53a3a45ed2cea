//! The watch of one shard, with one event per entry.

use std::fmt;
use std::str::FromStr;

use axum::http::StatusCode;
use headwater_json::{EntryJson, SeqnoJson};
use headwater_node::{Operation, Read, Reply};
use headwater_protocol::{Consistency, EntryMeta, Error, Seqno};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::fields::yes;
use crate::api::call::Call;
use crate::api::error::{ApiError, Result};
use crate::api::events::{Events, Producer, last_event_id, write_event};
use crate::api::output::{Buffer, ITEM_BYTES, estimate};

/// Streams a shard's entries in order, until the shard is deleted.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Watch {
    /// The first seqno. By default it starts with the next append.
    #[schemars(example = 0)]
    from: Option<SeqnoJson>,
    /// False ends the stream after `caught-up`.
    #[serde(default = "yes")]
    follow: bool,
    /// Send a `heartbeat` event after 5 idle seconds, instead of a comment that an `EventSource` does not report.
    #[serde(default)]
    heartbeat: bool,
}

/// An event's id, written `NEXT-LSN` or `NEXT-LSN-TIME`. Clients store it, so the text must stay readable.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Position {
    /// The seqno of the next entry.
    next: u64,
    /// The LSN of the entry before it, or 0 if that is unknown. No failover reuses an LSN (E2).
    lsn: u64,
    /// That entry's time, if it is known, because a rollback does reuse LSNs (E6).
    time_ms: Option<u64>,
}

impl Position {
    fn after(seqno: Seqno, meta: Option<EntryMeta>) -> Position {
        let time_ms = meta.map(|meta| meta.time_ms);
        Position { next: seqno.get() + 1, lsn: meta.map_or(0, |meta| meta.lsn.get()), time_ms }
    }

    fn is_after(self, meta: EntryMeta) -> bool {
        self.lsn == meta.lsn.get() && self.time_ms.is_none_or(|time_ms| time_ms == meta.time_ms)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.next, self.lsn)?;
        self.time_ms.map_or(Ok(()), |time_ms| write!(f, "-{time_ms}"))
    }
}

impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> std::result::Result<Position, ()> {
        let mut numbers = text.splitn(3, '-').map(|number| number.parse().map_err(drop));
        let (next, lsn) = (numbers.next().ok_or(())??, numbers.next().ok_or(())??);
        Ok(Position { next, lsn, time_ms: numbers.next().transpose()? })
    }
}

pub(super) async fn watch(call: Call, query: Watch, (): ()) -> Result<Events<EntryJson>> {
    let from = query.from.map(|from| Position { next: Seqno::from(from).get(), ..Position::default() });
    let start = last_event_id(&call)?.or(from);
    Ok(Events::start(call, query.heartbeat, |producer| produce(producer, start, query.follow)))
}

async fn produce(mut producer: Producer, start: Option<Position>, follow: bool) -> Result<()> {
    let call = &producer.call;
    let end = end_of_shard(call).await?;
    // This node may lag, or hold an abandoned history. Only a strong read speaks for the cluster.
    if let Some(start) = start
        && is_lost(call, start, call.consistency).await?
        && is_lost(call, start, Consistency::Strong).await?
    {
        let why = "the last delivered entry was lost in a failover or rollback; read the shard again and start a new watch";
        return Err(ApiError::new(StatusCode::GONE, "history-changed", why));
    }
    // A start right after the head gets its LSN, so that a resumption can check it.
    let start = start.filter(|start| *start != Position { next: end.next, ..Position::default() });
    let (mut position, mut has_caught_up) = (start.unwrap_or(end), false);
    let from = Seqno::new(position.next).map_err(ApiError::invalid)?;
    let mut replies =
        producer.open(Operation::Watch { shard: call.shard().clone(), from, with_meta: true }).await?;
    loop {
        if !has_caught_up && position.next >= end.next {
            has_caught_up = true;
            producer
                .send(ITEM_BYTES, |out| write_event(out, "caught-up", Some(&position), &json!({})))
                .await?;
            if !follow {
                return Ok(());
            }
        }
        let (Reply::Watched { entries, .. }, metas) = producer.next(&mut replies).await? else {
            return Err(ApiError::unexpected_reply());
        };
        let write = |out: &mut Buffer| {
            entries.iter().enumerate().try_for_each(|(index, entry)| {
                position = Position::after(entry.seqno, metas.get(index));
                let entry = out.deferred.take(EntryJson::new(entry, metas.get(index)));
                write_event(out, "message", Some(&position), &entry)
            })
        };
        producer.send(estimate(entries.iter().map(|entry| entry.data.len())), write).await?;
    }
}

/// The position after the shard's head.
async fn end_of_shard(call: &Call) -> Result<Position> {
    let read = Read::HeadsWithMeta { shards: vec![call.shard().clone()], with_data: false };
    let (Reply::Heads { mut shards, .. }, metas) = call.read(read).await? else {
        return Err(ApiError::unexpected_reply());
    };
    match shards.pop().flatten() {
        Some(shard) if shard.deleted => Err(Error::shard_deleted(&shard.name, shard.head).into()),
        shard => Ok(shard.map(|shard| Position::after(shard.head, metas.get(0))).unwrap_or_default()),
    }
}

/// Whether the entry before `position` is missing or replaced. A truncated one cannot be checked.
async fn is_lost(call: &Call, position: Position, consistency: Consistency) -> Result<bool> {
    let Some(last) = position.next.checked_sub(1).filter(|_| position.lsn > 0) else { return Ok(false) };
    let from = Seqno::new(last).map_err(ApiError::invalid)?;
    let read = Read::Scan { shard: call.shard().clone(), from, limit: 1, bytes_max: 1, with_meta: true };
    let (Reply::Scan { entries, .. }, metas) = call.read_at(read, consistency).await? else {
        return Err(ApiError::unexpected_reply());
    };
    Ok(entries
        .first()
        .is_none_or(|entry| entry.seqno == from && !metas.get(0).is_some_and(|meta| position.is_after(meta))))
}
