//! The feed, with one event per commit.

use std::io;

use headwater_client::{FeedBatch, FeedPosition, FeedStart, Lsn};
use headwater_json::{ChangeJson, GapJson};
use headwater_node::{Operation, Reply};
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::fields::{self, yes};
use crate::api::call::Call;
use crate::api::error::{ApiError, Result};
use crate::api::events::{Events, Producer, last_event_id, write_event};
use crate::api::output::{Buffer, ITEM_BYTES, estimate};

/// Streams the changes of all shards with a prefix, in commit order. By default it starts with the oldest.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Feed {
    /// The prefix of the names; empty for all that the user can access.
    #[serde(default)]
    #[schemars(length(max = SHARD_NAME_BYTES_MAX))]
    prefix: String,
    /// Start after this position: an event's id.
    #[schemars(with = "Option<String>", pattern("^([0-9a-f]{2})+$"))]
    after: Option<FeedPosition>,
    /// Start after the LSN of a write or a read.
    after_lsn: Option<u64>,
    /// Start at an RFC 3339 time, or with the next change for `now`.
    #[schemars(example = &"now", extend("anyOf" = [{ "type": "string", "const": "now" }, { "type": "string", "format": "date-time" }]))]
    since: Option<String>,
    /// Send a `gap` event and continue if entries were removed before the feed reached them, instead of failing.
    #[serde(default)]
    skip_gaps: bool,
    /// False ends the stream after `caught-up`.
    #[serde(default = "yes")]
    follow: bool,
    /// Send a `heartbeat` event after 5 idle seconds, instead of a comment that an `EventSource` does not report.
    #[serde(default)]
    heartbeat: bool,
}

/// The changes of one commit.
#[derive(Serialize, JsonSchema)]
pub(super) struct Changes {
    #[schemars(length(min = 1))]
    changes: Vec<ChangeJson>,
}

impl Feed {
    fn start(&self) -> Result<FeedStart> {
        Ok(match (&self.after, self.after_lsn, self.since.as_deref()) {
            (None, None, None) => FeedStart::Beginning,
            (Some(position), None, None) => FeedStart::After(position.clone()),
            (None, Some(lsn), None) => FeedStart::AfterLsn(Lsn::new(lsn)),
            (None, None, Some("now")) => FeedStart::Now,
            (None, None, Some(time)) => {
                let unix_ms =
                    time.parse::<Timestamp>().ok().and_then(|time| time.as_millisecond().try_into().ok());
                let expected = "`since` must be `now` or a time from 1970 on, such as 2026-12-31T23:59:59Z; write + as %2B";
                FeedStart::Since(unix_ms.ok_or_else(|| ApiError::invalid(expected))?)
            }
            _ => return Err(ApiError::invalid("give at most one of `after`, `after_lsn` and `since`")),
        })
    }
}

pub(super) async fn feed(call: Call, query: Feed, (): ()) -> Result<Events<Changes>> {
    let start = last_event_id(&call)?.map_or(query.start()?, FeedStart::After);
    start.check_prefix(&query.prefix)?;
    let operation = Operation::Feed {
        prefix: fields::prefix(query.prefix.clone())?.into(),
        start: start.into(),
        consistency: call.consistency,
    };
    Ok(Events::start(call, query.heartbeat, |producer| produce(producer, operation, query)))
}

async fn produce(mut producer: Producer, operation: Operation, query: Feed) -> Result<()> {
    let (mut replies, mut has_caught_up) = (producer.open(operation).await?, false);
    let mut position = None;
    while query.follow || !has_caught_up {
        let (Reply::Feed { gap, mut batch }, _) = producer.next(&mut replies).await? else {
            return Err(ApiError::unexpected_reply());
        };
        if let Some(gap) = gap.as_ref().filter(|_| !query.skip_gaps) {
            return Err(ApiError::gap(gap));
        }
        let catches_up = batch.caught_up && !has_caught_up;
        has_caught_up |= catches_up;
        let is_empty = batch.changes.is_empty() && gap.is_none() && !catches_up;
        let has_moved = position.replace(batch.position.lsn()) < Some(batch.position.lsn());
        // While nothing has been sent, an error can still be the response's status.
        if is_empty && !(has_caught_up && has_moved) {
            continue;
        }
        batch.position.set_prefix(&query.prefix);
        let sizes =
            batch.changes.iter().map(|change| ITEM_BYTES + change.shard.as_str().len() + change.data.len());
        let write = |out: &mut Buffer| {
            if is_empty {
                // O6: a client keeps the id, and dispatches no event.
                return io::Write::write_all(out, format!("id: {}\n\n", batch.position).as_bytes());
            }
            if let Some(gap) = &gap {
                let id = batch.changes.is_empty().then_some(&batch.position as _);
                write_event(out, "gap", id, &GapJson::from(gap))?;
            }
            write_commits(out, &batch)?;
            if catches_up { write_event(out, "caught-up", Some(&batch.position), &json!({})) } else { Ok(()) }
        };
        producer.send(estimate(sizes), write).await?;
    }
    Ok(())
}

/// A client dispatches only complete events, so a lost connection never splits a commit.
fn write_commits(out: &mut Buffer, batch: &FeedBatch) -> io::Result<()> {
    let mut commits = batch.commits().peekable();
    while let Some(commit @ [.., last]) = commits.next() {
        let position =
            if commits.peek().is_some() { batch.position_after_commit(last) } else { batch.position.clone() };
        let changes = commit.iter().map(|change| out.deferred.take(change.into())).collect();
        write_event(out, "message", Some(&position), &Changes { changes })?;
    }
    Ok(())
}
