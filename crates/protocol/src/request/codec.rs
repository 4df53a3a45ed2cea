//! The encoding of requests.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::{Request, RequestFrame};
use crate::commit::{Commit, Condition, Operation};
use crate::feed::codec as feed;
use crate::forwarding::Hop;
use crate::frame::put_frame_start;
use crate::limits::{COMMIT_CONDITIONS_MAX, COMMIT_OPERATIONS_MAX, HEADS_MAX};
use crate::request_id::WriteAttempt;
use crate::response::count;
use crate::retention::RetentionPolicy;
use crate::shard_write::ShardWrite;
use crate::wire::{Fields, put_name, put_optional_seqno, put_text};
use crate::{CommitMode, Consistency, Lsn, Malformed};

pub(super) const HEAD: u8 = 1;
pub(super) const SCAN: u8 = 2;
const SHARDS: u8 = 3;
const COMPARE_AND_SET: u8 = 4;
const BEGIN: u8 = 5;
const TRUNCATE: u8 = 6;
const WATCH: u8 = 7;
const UNWATCH: u8 = 8;
const STATUS: u8 = 9;
const ORDER: u8 = 10;
const COMMIT: u8 = 11;
const HEADS: u8 = 12;
const TAIL: u8 = 13;
const LIST: u8 = 14;
const WATCH_PREFIX: u8 = 15;
const FEED: u8 = 16;
const SET_RETENTION: u8 = 17;
const REMOVE_RETENTION: u8 = 18;
const RETENTION: u8 = 19;
const WRITE_SHARD: u8 = 20;
const WITH_ID: u8 = 21;
const LOG_END: u8 = 22;
const VIEW: u8 = 23;
const SYNC: u8 = 24;
const FORWARDED: u8 = 25;
/// The bit that requests entry metadata.
pub(super) const WITH_META: u8 = 64;

impl RequestFrame {
    /// Creates a frame.
    pub fn new(id: u64, deadline_ms: u32, request: Request) -> RequestFrame {
        RequestFrame { id, deadline_ms, request }
    }

    /// The kind of the request that a [`Request::WithMeta`] of this kind wraps. Other kinds are unchanged.
    pub const fn plain_kind(kind: u8) -> u8 {
        if matches!(kind ^ WITH_META, 1..=RETENTION) { kind ^ WITH_META } else { kind }
    }

    /// Appends the frame to `out`. The caller must have checked the request's limits.
    pub fn encode(&self, out: &mut BytesMut) {
        encode(&self.request, self.id, self.deadline_ms, out);
    }

    /// Encodes the request as a [`Request::WithId`] of it.
    pub fn encode_with_id(&self, attempt: &WriteAttempt, out: &mut BytesMut) {
        let start = out.len();
        self.encode(out);
        wrap(out, start, WITH_ID, |out| attempt.put(out));
    }

    /// Whether a frame can have long lists, which take far longer to decode than one entry of their size.
    pub fn has_lists(mut kind: u8, mut body: &[u8]) -> bool {
        for wrapper in [FORWARDED, WITH_ID] {
            if kind == wrapper
                && let Ok((inner, at)) = find_trailer(body)
            {
                kind = inner;
                body = &body[..at];
            }
        }
        matches!(RequestFrame::plain_kind(kind), COMMIT..=RETENTION)
    }

    /// Decodes a [`Request::WithId`] or a [`Request::Forwarded`].
    #[inline(never)]
    fn decode_wrapped(wrapper: u8, id: u64, mut body: Bytes) -> Result<RequestFrame, Malformed> {
        let (kind, at) = find_trailer(&body)?;
        // This bounds the recursion: only a forwarded request can contain another wrapper.
        if kind == wrapper || kind == FORWARDED {
            let what = if wrapper == WITH_ID { "request with an id" } else { "forwarded request" };
            return Err(Malformed::Unknown { what, code: kind.into() });
        }
        body.truncate(body.len() - TRAILER_END_BYTES);
        let mut f = Fields(body.split_off(at));
        let plain = RequestFrame::decode(kind, id, body)?;
        let request = if wrapper == WITH_ID {
            Request::WithId(Box::new((WriteAttempt::take(&mut f)?, plain.request)))
        } else {
            Request::Forwarded(Box::new((Hop::take(&mut f)?, plain.request)))
        };
        f.end()?;
        Ok(RequestFrame { request, ..plain })
    }

    /// Reads the frame of that kind, id and body (see [`frame::split`](crate::frame::split)).
    ///
    /// It stops one item past a limit on conditions, operations or shards, so that an oversized request costs
    /// little and is still recognizably oversized. The receiver must check those limits.
    pub fn decode(kind: u8, id: u64, body: Bytes) -> Result<RequestFrame, Malformed> {
        if RequestFrame::plain_kind(kind) != kind {
            let plain = RequestFrame::decode(RequestFrame::plain_kind(kind), id, body)?;
            return Ok(RequestFrame { request: Request::WithMeta(Box::new(plain.request)), ..plain });
        }
        if matches!(kind, WITH_ID | FORWARDED) {
            return RequestFrame::decode_wrapped(kind, id, body);
        }
        let mut f = Fields(body);
        let deadline_ms = f.u32()?;
        let request = match kind {
            HEAD => {
                let consistency = consistency(&mut f)?;
                Request::Head { shard: f.name()?, consistency }
            }
            SCAN => {
                let consistency = consistency(&mut f)?;
                Request::Scan {
                    shard: f.name()?,
                    from: f.seqno()?,
                    limit: f.u32()?,
                    bytes_max: f.u32()?,
                    consistency,
                }
            }
            SHARDS => {
                let consistency = consistency(&mut f)?;
                Request::Shards { prefix: f.text()?, after: f.text()?, limit: f.u32()?, consistency }
            }
            COMPARE_AND_SET => {
                let commit = commit_mode(&mut f)?;
                let (shard, expected, data) = (f.name()?, f.optional_seqno()?, own(&f.data()?));
                Request::CompareAndSet { shard, expected, data, commit }
            }
            BEGIN => {
                let commit = commit_mode(&mut f)?;
                Request::Begin { shard: f.name()?, seqno: f.seqno()?, data: own(&f.data()?), commit }
            }
            TRUNCATE => {
                let commit = commit_mode(&mut f)?;
                Request::Truncate { shard: f.name()?, cut: f.seqno()?, commit }
            }
            WATCH => Request::Watch { shard: f.name()?, from: f.seqno()? },
            UNWATCH => Request::Unwatch { watch: f.u64()? },
            STATUS => Request::Status,
            ORDER => Request::Order(own(&f.data()?)),
            COMMIT => {
                let mode = commit_mode(&mut f)?;
                let conditions = items(&mut f, COMMIT_CONDITIONS_MAX, condition)?;
                let operations = if conditions.len() > COMMIT_CONDITIONS_MAX {
                    Vec::new()
                } else {
                    items(&mut f, COMMIT_OPERATIONS_MAX, operation)?
                };
                Request::Commit { commit: Commit { conditions, operations }, mode }
            }
            HEADS => {
                let (consistency, with_data) = (consistency(&mut f)?, f.flag()?);
                Request::Heads { shards: items(&mut f, HEADS_MAX, Fields::name)?, with_data, consistency }
            }
            TAIL => {
                let consistency = consistency(&mut f)?;
                Request::Tail { shard: f.name()?, limit: f.u32()?, bytes_max: f.u32()?, consistency }
            }
            LIST => {
                let consistency = consistency(&mut f)?;
                let (prefix, after) = (f.text()?, f.text()?);
                Request::List { prefix, after, limit: f.u32()?, with_deleted: f.flag()?, consistency }
            }
            FEED => Request::Feed {
                consistency: consistency(&mut f)?,
                prefix: f.text()?,
                start: feed::start(&mut f)?.into(),
            },
            SET_RETENTION => Request::SetRetention {
                mode: commit_mode(&mut f)?,
                policy: RetentionPolicy::take(&mut f)?.into(),
            },
            REMOVE_RETENTION => Request::RemoveRetention { mode: commit_mode(&mut f)?, prefix: f.text()? },
            RETENTION => Request::Retention { consistency: consistency(&mut f)? },
            WRITE_SHARD => {
                Request::WriteShard { mode: commit_mode(&mut f)?, write: ShardWrite::take(&mut f)? }
            }
            LOG_END => Request::LogEnd,
            VIEW => Request::View {
                consistency: consistency(&mut f)?,
                prefix: f.text()?,
                start: f.flag()?.then(|| feed::start(&mut f)).transpose()?.map(Box::new),
            },
            SYNC => Request::Sync { consistency: consistency(&mut f)?, floor: f.lsn()? },
            WATCH_PREFIX => Request::WatchPrefix { prefix: f.text()? },
            code => return Err(Malformed::Unknown { what: "request", code: code.into() }),
        };
        f.end()?;
        Ok(RequestFrame { id, deadline_ms, request })
    }
}

fn encode(request: &Request, id: u64, deadline_ms: u32, out: &mut BytesMut) {
    let start = out.len();
    let begin = |out: &mut BytesMut, kind: u8| {
        put_frame_start(out, kind, id, 0);
        out.put_u32_le(deadline_ms);
    };
    match request {
        Request::Head { shard, consistency } => {
            begin(out, HEAD);
            put_consistency(out, *consistency);
            put_name(out, shard);
        }
        Request::Scan { shard, from, limit, bytes_max, consistency } => {
            begin(out, SCAN);
            put_consistency(out, *consistency);
            put_name(out, shard);
            out.put_u64_le(from.get());
            out.put_u32_le(*limit);
            out.put_u32_le(*bytes_max);
        }
        Request::Shards { prefix, after, limit, consistency } => {
            begin(out, SHARDS);
            put_consistency(out, *consistency);
            put_text(out, prefix);
            put_text(out, after);
            out.put_u32_le(*limit);
        }
        Request::CompareAndSet { shard, expected, data, commit } => {
            begin(out, COMPARE_AND_SET);
            put_commit_mode(out, *commit);
            put_name(out, shard);
            put_optional_seqno(out, *expected);
            put_data(out, data);
        }
        Request::Begin { shard, seqno, data, commit } => {
            begin(out, BEGIN);
            put_commit_mode(out, *commit);
            put_name(out, shard);
            out.put_u64_le(seqno.get());
            put_data(out, data);
        }
        Request::Truncate { shard, cut, commit } => {
            begin(out, TRUNCATE);
            put_commit_mode(out, *commit);
            put_name(out, shard);
            out.put_u64_le(cut.get());
        }
        Request::Watch { shard, from } => {
            begin(out, WATCH);
            put_name(out, shard);
            out.put_u64_le(from.get());
        }
        Request::Unwatch { watch } => {
            begin(out, UNWATCH);
            out.put_u64_le(*watch);
        }
        Request::Status => begin(out, STATUS),
        Request::Order(json) => {
            begin(out, ORDER);
            put_data(out, json);
        }
        Request::LogEnd => begin(out, LOG_END),
        Request::WriteShard { write, mode } => {
            begin(out, WRITE_SHARD);
            put_commit_mode(out, *mode);
            write.put(out);
        }
        Request::Commit { commit, mode } => {
            begin(out, COMMIT);
            put_commit_mode(out, *mode);
            out.reserve(commit.bytes());
            out.put_u32_le(count(commit.conditions.len()));
            commit.conditions.iter().for_each(|condition| put_condition(out, condition));
            out.put_u32_le(count(commit.operations.len()));
            commit.operations.iter().for_each(|operation| put_operation(out, operation));
        }
        Request::Heads { shards, with_data, consistency } => {
            begin(out, HEADS);
            put_consistency(out, *consistency);
            out.put_u8(u8::from(*with_data));
            out.put_u32_le(count(shards.len()));
            shards.iter().for_each(|shard| put_name(out, shard));
        }
        Request::Tail { shard, limit, bytes_max, consistency } => {
            begin(out, TAIL);
            put_consistency(out, *consistency);
            put_name(out, shard);
            out.put_u32_le(*limit);
            out.put_u32_le(*bytes_max);
        }
        Request::List { prefix, after, limit, with_deleted, consistency } => {
            begin(out, LIST);
            put_consistency(out, *consistency);
            put_text(out, prefix);
            put_text(out, after);
            out.put_u32_le(*limit);
            out.put_u8(u8::from(*with_deleted));
        }
        Request::Feed { prefix, start, consistency } => {
            begin(out, FEED);
            put_consistency(out, *consistency);
            put_text(out, prefix);
            feed::put_start(out, start);
        }
        Request::View { prefix, start, consistency } => {
            begin(out, VIEW);
            put_consistency(out, *consistency);
            put_text(out, prefix);
            out.put_u8(start.is_some().into());
            start.iter().for_each(|start| feed::put_start(out, start));
        }
        Request::Sync { consistency, floor } => {
            begin(out, SYNC);
            put_consistency(out, *consistency);
            out.put_u64_le(floor.get());
        }
        Request::SetRetention { policy, mode } => {
            begin(out, SET_RETENTION);
            put_commit_mode(out, *mode);
            policy.put(out);
        }
        Request::RemoveRetention { prefix, mode } => {
            begin(out, REMOVE_RETENTION);
            put_commit_mode(out, *mode);
            put_text(out, prefix);
        }
        Request::Retention { consistency } => {
            begin(out, RETENTION);
            put_consistency(out, *consistency);
        }
        Request::WatchPrefix { prefix } => {
            begin(out, WATCH_PREFIX);
            put_text(out, prefix);
        }
        Request::WithMeta(request) => {
            encode(request, id, deadline_ms, out);
            out[start + 4] |= WITH_META;
        }
        Request::WithId(parts) => {
            let (attempt, request) = &**parts;
            encode(request, id, deadline_ms, out);
            wrap(out, start, WITH_ID, |out| attempt.put(out));
        }
        Request::Forwarded(parts) => {
            let (hop, request) = &**parts;
            encode(request, id, deadline_ms, out);
            wrap(out, start, FORWARDED, |out| hop.put(out));
        }
    }
    set_length(out, start);
}

/// A trailer ends with the length of its fields, and the kind of the request that it wraps.
const TRAILER_END_BYTES: usize = 5;

/// Gives the frame that begins at `start` the kind `wrapper`, and a trailer with the fields that `put` appends.
fn wrap(out: &mut BytesMut, start: usize, wrapper: u8, put: impl FnOnce(&mut BytesMut)) {
    let kind = std::mem::replace(&mut out[start + 4], wrapper);
    let body_end = out.len();
    put(out);
    out.put_u32_le(count(out.len() - body_end));
    out.put_u8(kind);
    set_length(out, start);
}

/// The kind of the request that `body` wraps, and where the trailer starts.
fn find_trailer(body: &[u8]) -> Result<(u8, usize), Malformed> {
    let (rest, &[length @ .., kind]) = body
        .split_last_chunk::<TRAILER_END_BYTES>()
        .ok_or_else(|| Malformed::Short(TRAILER_END_BYTES - body.len()))?;
    let length = u32::from_le_bytes(length) as usize;
    Ok((kind, rest.len().checked_sub(length).ok_or_else(|| Malformed::Short(length - rest.len()))?))
}

/// Completes the frame that begins at `start` and ends with `out`.
fn set_length(out: &mut BytesMut, start: usize) {
    let length = count(out.len() - start - 4);
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Reads a counted list. If it has more than `max` items, reads `max + 1` and discards the rest of the frame.
fn items<T>(
    f: &mut Fields,
    max: usize,
    item: impl Fn(&mut Fields) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let count = (f.u32()? as usize).min(max + 1);
    // The count is not trusted with a large allocation.
    let mut items = Vec::with_capacity(count.min(64));
    for _ in 0..count {
        items.push(item(f)?);
    }
    if count > max {
        f.0.clear();
    }
    Ok(items)
}

fn put_condition(out: &mut BytesMut, condition: &Condition) {
    out.put_u8(match condition {
        Condition::Head { .. } => 1,
        Condition::Version { .. } => 2,
        Condition::PrefixUnchanged { .. } => 3,
    });
    put_text(out, condition.name());
    match condition {
        Condition::Head { expected, .. } => put_optional_seqno(out, *expected),
        Condition::Version { lsn, .. } | Condition::PrefixUnchanged { since: lsn, .. } => {
            out.put_u64_le(lsn.get());
        }
    }
}

fn condition(f: &mut Fields) -> Result<Condition, Malformed> {
    Ok(match f.u8()? {
        1 => Condition::Head { shard: f.name()?, expected: f.optional_seqno()? },
        2 => Condition::Version { shard: f.name()?, lsn: f.lsn()? },
        3 => Condition::PrefixUnchanged { prefix: f.text()?, since: f.lsn()? },
        code => return Err(Malformed::Unknown { what: "condition", code: code.into() }),
    })
}

fn put_operation(out: &mut BytesMut, operation: &Operation) {
    let (code, seqno, data) = match operation {
        Operation::Append { data, .. } => (1, None, Some(data)),
        Operation::Begin { seqno, data, .. } => (2, Some(seqno), Some(data)),
        Operation::Truncate { cut, .. } => (3, Some(cut), None),
        Operation::Delete { .. } => (4, None, None),
        Operation::Recreate { seqno, data, .. } => (5, Some(seqno), Some(data)),
    };
    out.put_u8(code);
    put_name(out, operation.shard());
    if let Some(seqno) = seqno {
        out.put_u64_le(seqno.get());
    }
    if let Some(data) = data {
        put_data(out, data);
    }
}

fn operation(f: &mut Fields) -> Result<Operation, Malformed> {
    Ok(match f.u8()? {
        1 => Operation::Append { shard: f.name()?, data: own(&f.data()?) },
        2 => Operation::Begin { shard: f.name()?, seqno: f.seqno()?, data: own(&f.data()?) },
        3 => Operation::Truncate { shard: f.name()?, cut: f.seqno()? },
        4 => Operation::Delete { shard: f.name()? },
        5 => Operation::Recreate { shard: f.name()?, seqno: f.seqno()?, data: own(&f.data()?) },
        code => return Err(Malformed::Unknown { what: "operation", code: code.into() }),
    })
}

/// An allocation of its own: an entry lives long and must not pin the connection's read buffer.
pub(crate) fn own(data: &Bytes) -> Bytes {
    Bytes::copy_from_slice(data)
}

pub(crate) fn put_data(out: &mut BytesMut, data: &Bytes) {
    out.put_u32_le(
        u32::try_from(data.len()).expect("an entry is checked against its bound before it is sent"),
    );
    out.put_slice(data);
}

fn put_consistency(out: &mut BytesMut, consistency: Consistency) {
    let (code, number) = match consistency {
        Consistency::Strong => (0, 0),
        Consistency::AtLeast(lsn) => (1, lsn.get()),
        Consistency::Bounded(age) => (2, u64::try_from(age.as_micros()).unwrap_or(u64::MAX)),
        Consistency::Eventual => (3, 0),
    };
    out.put_u8(code);
    out.put_u64_le(number);
}

fn consistency(f: &mut Fields) -> Result<Consistency, Malformed> {
    consistency_of(f.u8()?, f.u64()?)
}

#[inline]
pub(super) fn consistency_of(code: u8, number: u64) -> Result<Consistency, Malformed> {
    Ok(match code {
        0 if number == 0 => Consistency::Strong,
        1 => Consistency::AtLeast(Lsn::new(number)),
        2 => Consistency::Bounded(Duration::from_micros(number)),
        3 if number == 0 => Consistency::Eventual,
        code => return Err(Malformed::Unknown { what: "consistency", code: code.into() }),
    })
}

fn put_commit_mode(out: &mut BytesMut, commit: Option<CommitMode>) {
    let kind = match commit {
        None => 0,
        Some(CommitMode::Local) => 1,
        Some(CommitMode::Received(_)) => 2,
        Some(CommitMode::Flushed(_)) => 3,
        Some(CommitMode::Applied(_)) => 4,
    };
    out.put_u8(kind);
    out.put_u8(commit.unwrap_or_default().replicas());
}

fn commit_mode(f: &mut Fields) -> Result<Option<CommitMode>, Malformed> {
    let mode = match (f.u8()?, f.u8()?) {
        (0, 0) => return Ok(None),
        (1, 0) => CommitMode::Local,
        (2, replicas) => CommitMode::Received(replicas),
        (3, replicas) => CommitMode::Flushed(replicas),
        (4, replicas) => CommitMode::Applied(replicas),
        (kind, _) => return Err(Malformed::Unknown { what: "commit mode", code: kind.into() }),
    };
    Ok(Some(mode.checked()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forwarding::Author;
    use crate::frame;
    use crate::request_id::RequestId;

    #[test]
    fn a_forwarded_request_can_have_an_id_but_cannot_be_nested() {
        let forwarded = |hop: &Hop, request| Request::Forwarded(Box::new((hop.clone(), request)));
        let with_id =
            |request| Request::WithId(Box::new((WriteAttempt::first(RequestId::Generated(7)), request)));
        let commit = || Request::Commit { commit: Commit::new(), mode: None };
        for hop in [Hop::ToAnyNode, Hop::ToRw(Author { user: "ann".into(), is_sql: true })] {
            for (request, is_valid, has_lists) in [
                (forwarded(&hop, Request::LogEnd), true, false),
                (forwarded(&hop, commit()), true, true),
                (forwarded(&hop, with_id(commit())), true, true),
                (forwarded(&hop, forwarded(&hop, commit())), false, false),
                (with_id(forwarded(&hop, commit())), false, false),
            ] {
                let sent = RequestFrame::new(1, 2, request);
                let mut bytes = BytesMut::new();
                sent.clone().encode(&mut bytes);
                let frame = frame::split(&mut bytes, usize::MAX).unwrap().unwrap();
                assert_eq!(RequestFrame::has_lists(frame.kind, &frame.body), has_lists, "{sent:?}");
                let decoded = RequestFrame::decode(frame.kind, frame.id, frame.body);
                assert_eq!(decoded.ok(), is_valid.then_some(sent));
            }
        }
    }
}
