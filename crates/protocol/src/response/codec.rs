//! The encoding of responses.

use bytes::{BufMut, Bytes, BytesMut};

use super::meta::{self, MetaEnvelope};
use super::{Reflects, Response};
use crate::commit::{Effect, Outcome};
use crate::feed::codec as feed;
use crate::frame::{Envelope, Outgoing};
use crate::retention::RetentionPolicy;
use crate::wire::{Fields, put_name, put_optional_seqno, put_text};
use crate::{Entry, Error, Malformed, Seqno, Served, ShardInfo};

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

const HEAD: u8 = 129;
const SCAN: u8 = 130;
const SHARDS: u8 = 131;
const COMMITTED: u8 = 132;
const MISMATCH: u8 = 133;
const TRUNCATED: u8 = 134;
const WATCHED: u8 = 135;
const WATCH_ENDED: u8 = 136;
const STATUS: u8 = 137;
const OBEYED: u8 = 138;
const COMMIT: u8 = 139;
const CONFLICT: u8 = 140;
const HEADS: u8 = 141;
const LIST: u8 = 142;
const CHANGED: u8 = 143;
pub(super) const WITH_META: u8 = 144;
const FEED: u8 = 145;
const RETENTION: u8 = 146;
const RECORDED: u8 = 147;
const MARK: u8 = 148;
const ERROR: u8 = 255;

// The states of an encoded shard.
const UNWRITTEN: u8 = 0;
const TOMBSTONE: u8 = 1;
const BOUNDS: u8 = 2;
const BOUNDS_AND_DATA: u8 = 3;

impl Response {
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
            Response::Head { entry, reflects } => {
                put_head(envelope, entry.as_ref().map(|entry| (entry.seqno, &entry.data)), *reflects, out);
            }
            Response::Scan { entries, more, reflects } => {
                out.frame(SCAN, envelope, REFLECTS_BYTES + 1 + entries_bytes(entries));
                put_reflects(out, *reflects);
                out.buffer().put_u8(u8::from(*more));
                put_entries(out, entries);
            }
            Response::Shards { names, more, reflects } => {
                let names_bytes: usize = names.iter().map(|name| 2 + name.as_str().len()).sum();
                out.frame(SHARDS, envelope, REFLECTS_BYTES + 1 + 4 + names_bytes);
                put_reflects(out, *reflects);
                let buffer = out.buffer();
                buffer.put_u8(u8::from(*more));
                buffer.put_u32_le(count(names.len()));
                names.iter().for_each(|name| put_name(buffer, name));
            }
            Response::Committed { seqno, lsn } => {
                out.frame(COMMITTED, envelope, 16);
                out.buffer().put_u64_le(seqno.get());
                out.buffer().put_u64_le(lsn.get());
            }
            Response::Mismatch { head, lsn } => {
                out.frame(MISMATCH, envelope, 16);
                put_optional_seqno(out.buffer(), *head);
                out.buffer().put_u64_le(lsn.get());
            }
            Response::Truncated { removed, lsn } => {
                out.frame(TRUNCATED, envelope, 16);
                out.buffer().put_u64_le(*removed);
                out.buffer().put_u64_le(lsn.get());
            }
            Response::Watched { entries, lsn } => {
                out.frame(WATCHED, envelope, 8 + entries_bytes(entries));
                out.buffer().put_u64_le(lsn.get());
                put_entries(out, entries);
            }
            Response::WatchEnded => out.frame(WATCH_ENDED, envelope, 0),
            Response::Status(json) | Response::Obeyed(json) => {
                let kind = if matches!(self, Response::Status(_)) { STATUS } else { OBEYED };
                out.frame(kind, envelope, 4 + json.len());
                put_data(out, json);
            }
            Response::Error(error) => {
                let (number, text) = error.parts();
                let mut body = BytesMut::new();
                body.put_u16_le(error.code().0);
                body.put_u64_le(number);
                put_text(&mut body, &text);
                out.frame(ERROR, envelope, body.len());
                out.buffer().put_slice(&body);
            }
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
                out.frame(COMMIT, envelope, 8 + 4 + 9 * effects.len());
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
        let mut f = Fields(body);
        let response = match kind {
            HEAD => {
                let reflects = reflects(&mut f)?;
                let mut entries = entries(&mut f)?;
                if entries.len() > 1 {
                    return Err(Malformed::Unknown { what: "number of heads", code: entries.len() as u64 });
                }
                Response::Head { entry: entries.pop(), reflects }
            }
            SCAN => {
                let (reflects, more) = (reflects(&mut f)?, f.flag()?);
                Response::Scan { entries: entries(&mut f)?, more, reflects }
            }
            SHARDS => {
                let (reflects, more, count) = (reflects(&mut f)?, f.flag()?, f.u32()?);
                let names = (0..count).map(|_| f.name()).collect::<Result<_, _>>()?;
                Response::Shards { names, more, reflects }
            }
            COMMITTED => Response::Committed { seqno: f.seqno()?, lsn: f.lsn()? },
            MISMATCH => Response::Mismatch { head: f.optional_seqno()?, lsn: f.lsn()? },
            TRUNCATED => Response::Truncated { removed: f.u64()?, lsn: f.lsn()? },
            WATCHED => {
                let lsn = f.lsn()?;
                Response::Watched { entries: entries(&mut f)?, lsn }
            }
            WATCH_ENDED => Response::WatchEnded,
            STATUS => Response::Status(f.data()?),
            OBEYED => Response::Obeyed(f.data()?),
            ERROR => {
                let (code, number, text) = (f.u16()?, f.u64()?, f.text()?);
                let unknown = Malformed::Unknown { what: "error", code: code.into() };
                Response::Error(Error::from_parts(code, number, text).ok_or(unknown)?)
            }
            COMMIT => Response::Commit(Outcome::Committed { lsn: f.lsn()?, effects: f.list(effect)? }),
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
            CHANGED => Response::Changed { lsn: f.lsn()?, more: f.flag()?, shards: f.list(written_shard)? },
            code => return Err(Malformed::Unknown { what: "response", code: code.into() }),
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

/// Encodes a [`Response::Head`] from a borrowed entry.
pub fn encode_head(id: u64, entry: Option<(Seqno, &Bytes)>, reflects: Reflects, out: &mut Outgoing) {
    put_head(id, entry, reflects, out);
}

fn put_head(envelope: impl Envelope, entry: Option<(Seqno, &Bytes)>, reflects: Reflects, out: &mut Outgoing) {
    out.frame(HEAD, envelope, REFLECTS_BYTES + 4 + entry.map_or(0, |(_, data)| 8 + 4 + data.len()));
    put_reflects(out, reflects);
    out.buffer().extend_from_slice(&u32::from(entry.is_some()).to_le_bytes());
    if let Some((seqno, data)) = entry {
        out.buffer().extend_from_slice(&seqno.get().to_le_bytes());
        put_data(out, data);
    }
}

const REFLECTS_BYTES: usize = 9;

fn put_reflects(out: &mut Outgoing, reflects: Reflects) {
    out.buffer().extend_from_slice(&reflects.lsn.get().to_le_bytes());
    out.buffer().extend_from_slice(&[reflects.served as u8]);
}

fn reflects(f: &mut Fields) -> Result<Reflects, Malformed> {
    let (lsn, code) = (f.lsn()?, f.u8()?);
    let served =
        Served::from_code(code).ok_or(Malformed::Unknown { what: "read path", code: code.into() })?;
    Ok(Reflects { lsn, served })
}

fn entries_bytes(entries: &[Entry]) -> usize {
    4 + entries.iter().map(|entry| 8 + 4 + entry.data.len()).sum::<usize>()
}

fn put_entries(out: &mut Outgoing, entries: &[Entry]) {
    out.buffer().extend_from_slice(&count(entries.len()).to_le_bytes());
    for entry in entries {
        out.buffer().extend_from_slice(&entry.seqno.get().to_le_bytes());
        put_data(out, &entry.data);
    }
}

pub(crate) fn put_data(out: &mut Outgoing, data: &Bytes) {
    out.buffer().extend_from_slice(&count(data.len()).to_le_bytes());
    out.data(data);
}

pub(crate) fn count(items: usize) -> u32 {
    u32::try_from(items).expect("a response is bounded by FRAME_BYTES_MAX")
}

fn entries(f: &mut Fields) -> Result<Vec<Entry>, Malformed> {
    let count = f.u32()?;
    // Collected one by one: the count is not believed before the bytes are there.
    (0..count).map(|_| Ok(Entry { seqno: f.seqno()?, data: f.data()? })).collect()
}
