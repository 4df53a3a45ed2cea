//! The feed's parts of requests and responses.

use bytes::{BufMut, Bytes, BytesMut};

use super::{ChangeKind, FeedBatch, FeedChange, FeedGap, FeedPosition, FeedStart};
use crate::frame::Outgoing;
use crate::request::put_data;
use crate::response::count;
use crate::wire::{Fields, put_name};
use crate::{Malformed, PackedMeta};

/// Data from this size on is queued without a copy. Smaller pieces would make the socket's writes short.
pub const SHARED_BYTES_MIN: usize = 16 << 10;

pub(crate) fn put_start(out: &mut BytesMut, start: &FeedStart) {
    match start {
        FeedStart::Beginning => out.put_u8(0),
        FeedStart::Now => out.put_u8(1),
        FeedStart::After(position) => {
            out.put_u8(2);
            put_data(out, &Bytes::from(position.to_wire()));
        }
        FeedStart::AfterLsn(lsn) => {
            out.put_u8(3);
            out.put_u64_le(lsn.get());
        }
        FeedStart::Since(time_ms) => {
            out.put_u8(4);
            out.put_u64_le(*time_ms);
        }
    }
}

pub(crate) fn start(f: &mut Fields) -> Result<FeedStart, Malformed> {
    Ok(match f.u8()? {
        0 => FeedStart::Beginning,
        1 => FeedStart::Now,
        2 => FeedStart::After(position(f)?),
        3 => FeedStart::AfterLsn(f.lsn()?),
        4 => FeedStart::Since(f.u64()?),
        code => return Err(Malformed::Unknown { what: "feed start", code: code.into() }),
    })
}

fn position(f: &mut Fields) -> Result<FeedPosition, Malformed> {
    let bytes = f.data()?;
    FeedPosition::from_bytes(&bytes)
        .filter(|position| position.prefix == 0)
        .ok_or(Malformed::Unknown { what: "feed position of length", code: bytes.len() as u64 })
}

/// Writes a response. `begin` starts its frame, given the body's size.
pub(crate) fn put_batch(
    out: &mut Outgoing,
    gap: Option<&FeedGap>,
    batch: &FeedBatch,
    begin: impl FnOnce(&mut Outgoing, usize),
) {
    let mut head = BytesMut::with_capacity(64);
    head.put_u8(gap.is_some().into());
    if let Some(gap) = gap {
        head.put_u8(gap.is_certain.into());
        head.put_u64_le(gap.shard_count);
        head.put_u32_le(count(gap.shards.len()));
        for (shard, last) in &gap.shards {
            put_name(&mut head, shard);
            head.put_u64_le(last.get());
        }
    }
    put_data(&mut head, &Bytes::from(batch.position.to_wire()));
    head.put_u8(batch.caught_up.into());
    head.put_u64_le(batch.seen.get());
    head.put_u64_le(batch.accepted.get());
    head.put_u32_le(count(batch.changes.len()));
    let size = |change: &FeedChange| 15 + PackedMeta::BYTES + change.shard.as_str().len() + change.data.len();
    let bytes = head.len() + batch.changes.iter().map(size).sum::<usize>();
    let shared =
        batch.changes.iter().map(|change| change.data.len()).filter(|bytes| *bytes >= SHARED_BYTES_MIN);
    begin(out, bytes);
    out.buffer().reserve(bytes - shared.sum::<usize>());
    out.buffer().extend_from_slice(&head);
    for FeedChange { kind, shard, seqno, data, meta } in &batch.changes {
        let buffer = out.buffer();
        buffer.extend_from_slice(&[*kind as u8]);
        put_name(buffer, shard);
        buffer.extend_from_slice(&seqno.get().to_le_bytes());
        buffer.extend_from_slice(&meta.map_or(PackedMeta::NONE, Into::into).to_bytes());
        buffer.extend_from_slice(&count(data.len()).to_le_bytes());
        if data.len() < SHARED_BYTES_MIN {
            buffer.extend_from_slice(data);
        } else {
            out.data(data);
        }
    }
}

pub(crate) fn gap(f: &mut Fields) -> Result<FeedGap, Malformed> {
    Ok(FeedGap {
        is_certain: f.flag()?,
        shard_count: f.u64()?,
        shards: f.list(|f| Ok((f.name()?, f.seqno()?)))?,
    })
}

pub(crate) fn batch(f: &mut Fields) -> Result<FeedBatch, Malformed> {
    Ok(FeedBatch {
        position: position(f)?,
        caught_up: f.flag()?,
        seen: f.lsn()?,
        accepted: f.lsn()?,
        changes: f.list(change)?,
    })
}

fn change(f: &mut Fields) -> Result<FeedChange, Malformed> {
    let kind = match f.u8()? {
        1 => ChangeKind::Append,
        2 => ChangeKind::Truncate,
        3 => ChangeKind::Delete,
        code => return Err(Malformed::Unknown { what: "change", code: code.into() }),
    };
    Ok(FeedChange { kind, shard: f.name()?, seqno: f.seqno()?, meta: f.meta()?.get(), data: f.data()? })
}
