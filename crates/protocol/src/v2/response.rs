//! Responses of protocol version 2.

use bytes::{BufMut, Bytes, BytesMut};

use super::meta::{self, MetaEnvelope};
use crate::commit::{Effect, Outcome};
use crate::feed::{FeedBatch, FeedGap, codec as feed};
use crate::frame::{Envelope, Outgoing};
use crate::response::{self as v1, REFLECTS_BYTES, Reflects, count, put_data, put_reflects, reflects};
use crate::retention::RetentionPolicy;
use crate::wire::{Fields, put_name, put_optional_seqno};
use crate::{Error, Lsn, Malformed, PackedMeta, ShardInfo};

/// Any response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// A response of version 1, with the same encoding. This includes all errors.
    V1(v1::Response),
    /// The result of an atomic commit.
    Commit(Outcome),
    /// The state of several shards.
    Heads {
        /// One per requested shard, in order; none for a shard that was never written.
        shards: Vec<Option<ShardInfo>>,
        /// The shards have exactly these states at this LSN.
        reflects: Reflects,
    },
    /// One page of a listing.
    List {
        /// The shards in name order, without data.
        shards: Vec<ShardInfo>,
        /// Whether more shards follow.
        more: bool,
        /// The shards of this page have exactly these states at this LSN.
        reflects: Reflects,
    },
    /// The next states of a prefix watch, tombstones included. A shard's later state replaces its earlier one.
    Changed {
        /// The shards. Small heads come with their data.
        shards: Vec<ShardInfo>,
        /// If false, the states received so far are those of the whole prefix at `lsn`.
        more: bool,
        /// No state received so far is later than this LSN.
        lsn: Lsn,
    },
    /// A plain response, and the metadata of each of its entries, or of each shard's head. Only a
    /// [`Request::WithMeta`](super::Request::WithMeta) gets it, and only if some entry has metadata.
    WithMeta(Box<Response>, Vec<PackedMeta>),
    /// The next part of a feed.
    Feed {
        /// Entries that this and later batches lack. The batch's positions accept that loss.
        gap: Option<FeedGap>,
        /// The changes.
        batch: Box<FeedBatch>,
    },
    /// Retention policies.
    Retention {
        /// The policies, sorted by prefix.
        policies: Vec<RetentionPolicy>,
        /// The state that they come from.
        reflects: Reflects,
    },
    /// The result of a write with a request id, if it holds for all attempts with that id, even as an error (I2).
    Recorded {
        /// Whether it is the result of an earlier attempt.
        repeated: bool,
        /// A plain response.
        response: Box<Response>,
    },
    /// A view's responses so far give exactly the state of its prefix at an LSN (V2).
    Mark {
        /// That LSN.
        lsn: Lsn,
        /// Whether it completes the [sync](super::Request::Sync) in flight.
        synced: bool,
    },
}

/// Precedes the plain response of a [`Response::Recorded`].
#[derive(Clone, Copy)]
struct RecordedEnvelope {
    id: u64,
    repeated: bool,
}

impl Envelope for RecordedEnvelope {
    fn put(self, out: &mut BytesMut, kind: u8, body_bytes: usize) {
        self.id.put(out, RECORDED, 2 + body_bytes);
        out.put_slice(&[self.repeated.into(), kind]);
    }
}

const COMMITTED: u8 = 139;
const CONFLICT: u8 = 140;
const HEADS: u8 = 141;
const LIST: u8 = 142;
const CHANGED: u8 = 143;
pub(super) const WITH_META: u8 = 144;
const FEED: u8 = 145;
const RETENTION: u8 = 146;
const RECORDED: u8 = 147;
const MARK: u8 = 148;

// The states of an encoded shard.
const UNWRITTEN: u8 = 0;
const TOMBSTONE: u8 = 1;
const BOUNDS: u8 = 2;
const BOUNDS_AND_DATA: u8 = 3;

impl From<v1::Response> for Response {
    fn from(response: v1::Response) -> Response {
        Response::V1(response)
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Response {
        Response::V1(v1::Response::Error(error))
    }
}

impl Response {
    /// The error, if this is one.
    pub fn error(&self) -> Option<&Error> {
        match self {
            Response::V1(v1::Response::Error(error)) => Some(error),
            _ => None,
        }
    }

    /// Appends the frame to `out`. Large entries are shared, not copied.
    pub fn encode(&self, id: u64, out: &mut Outgoing) {
        match self {
            Response::WithMeta(response, metas) => response.encode_in(MetaEnvelope { id, metas }, out),
            Response::Recorded { repeated, response } => {
                response.encode_in(RecordedEnvelope { id, repeated: *repeated }, out)
            }
            plain => plain.encode_in(id, out),
        }
    }

    fn encode_in(&self, envelope: impl Envelope, out: &mut Outgoing) {
        match self {
            Response::V1(response) => response.encode_in(envelope, out),
            Response::WithMeta(response, _) | Response::Recorded { response, .. } => {
                response.encode_in(envelope, out)
            }
            Response::Feed { gap, batch } => {
                feed::put_batch(out, gap.as_ref(), batch, |out, bytes| out.frame(FEED, envelope, bytes));
            }
            Response::Mark { lsn, synced } => {
                out.frame(MARK, envelope, 8 + 1);
                out.buffer().put_u64_le(lsn.get());
                out.buffer().put_u8(u8::from(*synced));
            }
            Response::Retention { policies, reflects } => {
                let mut list = BytesMut::new();
                list.put_u32_le(count(policies.len()));
                policies.iter().for_each(|policy| policy.put(&mut list));
                out.frame(RETENTION, envelope, REFLECTS_BYTES + list.len());
                put_reflects(out, *reflects);
                out.buffer().put_slice(&list);
            }
            Response::Commit(Outcome::Committed { lsn, effects }) => {
                out.frame(COMMITTED, envelope, 8 + 4 + 9 * effects.len());
                let buffer = out.buffer();
                buffer.put_u64_le(lsn.get());
                buffer.put_u32_le(count(effects.len()));
                effects.iter().for_each(|effect| put_effect(buffer, *effect));
            }
            Response::Commit(Outcome::Conflict { condition, head, deleted, lsn }) => {
                out.frame(CONFLICT, envelope, 4 + 8 + 1 + 8);
                let buffer = out.buffer();
                buffer.put_u32_le(*condition);
                put_optional_seqno(buffer, *head);
                buffer.put_u8(u8::from(*deleted));
                buffer.put_u64_le(lsn.get());
            }
            Response::Heads { shards, reflects } => {
                let shards = shards.iter().map(Option::as_ref);
                out.frame(HEADS, envelope, REFLECTS_BYTES + shards_bytes(shards.clone()));
                put_reflects(out, *reflects);
                put_shards(out, shards);
            }
            Response::List { shards, more, reflects } => {
                out.frame(LIST, envelope, REFLECTS_BYTES + 1 + shards_bytes(shards.iter().map(Some)));
                put_reflects(out, *reflects);
                out.buffer().put_u8(u8::from(*more));
                put_shards(out, shards.iter().map(Some));
            }
            Response::Changed { shards, more, lsn } => {
                out.frame(CHANGED, envelope, 8 + 1 + shards_bytes(shards.iter().map(Some)));
                out.buffer().put_u64_le(lsn.get());
                out.buffer().put_u8(u8::from(*more));
                put_shards(out, shards.iter().map(Some));
            }
        }
    }

    /// Reads the frame of that kind and body (see [`frame::split`](crate::frame::split)). Entries are slices of the frame.
    pub fn decode(kind: u8, body: Bytes) -> Result<Response, Malformed> {
        if !matches!(kind, COMMITTED..=MARK) {
            return v1::Response::decode(kind, body).map(Response::V1);
        }
        let mut f = Fields(body);
        let response = match kind {
            COMMITTED => Response::Commit(Outcome::Committed { lsn: f.lsn()?, effects: f.list(effect)? }),
            CONFLICT => Response::Commit(Outcome::Conflict {
                condition: f.u32()?,
                head: f.optional_seqno()?,
                deleted: f.flag()?,
                lsn: f.lsn()?,
            }),
            WITH_META => return meta::decode(f),
            RECORDED => {
                return match (f.flag()?, f.u8()?) {
                    (_, kind @ (RECORDED | WITH_META)) => {
                        Err(Malformed::Unknown { what: "recorded response", code: kind.into() })
                    }
                    (repeated, kind) => {
                        Ok(Response::Recorded { repeated, response: Response::decode(kind, f.0)?.into() })
                    }
                };
            }
            FEED => Response::Feed {
                gap: f.flag()?.then(|| feed::gap(&mut f)).transpose()?,
                batch: feed::batch(&mut f)?.into(),
            },
            RETENTION => {
                Response::Retention { reflects: reflects(&mut f)?, policies: f.list(RetentionPolicy::take)? }
            }
            MARK => Response::Mark { lsn: f.lsn()?, synced: f.flag()? },
            HEADS => Response::Heads { reflects: reflects(&mut f)?, shards: f.list(shard)? },
            LIST => Response::List {
                reflects: reflects(&mut f)?,
                more: f.flag()?,
                shards: f.list(written_shard)?,
            },
            _ => Response::Changed { lsn: f.lsn()?, more: f.flag()?, shards: f.list(written_shard)? },
        };
        f.end()?;
        Ok(response)
    }
}

pub(crate) fn put_effect(out: &mut impl BufMut, effect: Effect) {
    let (code, number) = match effect {
        Effect::Appended(seqno) => (1, seqno.get()),
        Effect::Removed(entries) => (2, entries),
    };
    out.put_u8(code);
    out.put_u64_le(number);
}

pub(crate) fn effect(f: &mut Fields) -> Result<Effect, Malformed> {
    match f.u8()? {
        1 => Ok(Effect::Appended(f.seqno()?)),
        2 => Ok(Effect::Removed(f.u64()?)),
        code => Err(Malformed::Unknown { what: "effect", code: code.into() }),
    }
}

fn shards_bytes<'a>(shards: impl Iterator<Item = Option<&'a ShardInfo>>) -> usize {
    let written = |shard: &ShardInfo| {
        let live = 16 + shard.head_data.as_ref().map_or(0, |data| 4 + data.len());
        2 + shard.name.as_str().len() + 16 + if shard.deleted { 0 } else { live }
    };
    4 + shards.map(|shard| 1 + shard.map_or(0, written)).sum::<usize>()
}

fn put_shards<'a>(out: &mut Outgoing, shards: impl ExactSizeIterator<Item = Option<&'a ShardInfo>>) {
    out.buffer().put_u32_le(count(shards.len()));
    for shard in shards {
        let buffer = out.buffer();
        let Some(shard) = shard else {
            buffer.put_u8(UNWRITTEN);
            continue;
        };
        buffer.put_u8(match (shard.deleted, &shard.head_data) {
            (true, _) => TOMBSTONE,
            (false, None) => BOUNDS,
            (false, Some(_)) => BOUNDS_AND_DATA,
        });
        put_name(buffer, &shard.name);
        buffer.put_u64_le(shard.head.get());
        buffer.put_u64_le(shard.lsn.get());
        if !shard.deleted {
            buffer.put_u64_le(shard.lo.get());
            buffer.put_u64_le(shard.data_bytes);
            shard.head_data.iter().for_each(|data| put_data(out, data));
        }
    }
}

fn shard(f: &mut Fields) -> Result<Option<ShardInfo>, Malformed> {
    let state = match f.u8()? {
        UNWRITTEN => return Ok(None),
        state @ TOMBSTONE..=BOUNDS_AND_DATA => state,
        code => return Err(Malformed::Unknown { what: "shard state", code: code.into() }),
    };
    let (name, head, lsn) = (f.name()?, f.seqno()?, f.lsn()?);
    if state == TOMBSTONE {
        return Ok(Some(ShardInfo::tombstone(name, head, lsn)));
    }
    let mut shard = ShardInfo::new(name, f.seqno()?, head, lsn, f.u64()?);
    if state == BOUNDS_AND_DATA {
        shard.head_data = Some(f.data()?);
    }
    Ok(Some(shard))
}

fn written_shard(f: &mut Fields) -> Result<ShardInfo, Malformed> {
    shard(f)?.ok_or(Malformed::Unknown { what: "shard state", code: UNWRITTEN.into() })
}
