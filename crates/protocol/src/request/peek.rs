//! Inspects a head or scan request in its buffer, without allocating.

use super::codec::{HEAD, SCAN, WITH_META, consistency_of};
use crate::Consistency;
use crate::limits::SHARD_NAME_BYTES_MAX;

/// A complete frame that decodes as a head or scan, with or without metadata, unless its name or seqno is invalid.
#[derive(Clone, Copy, Debug)]
pub struct PeekedRead<'a> {
    /// The frame, with its length word.
    pub frame: &'a [u8],
    /// The request's id.
    pub id: u64,
    /// See [`RequestFrame`](super::RequestFrame).
    pub deadline_ms: u32,
    /// The read's consistency level.
    pub consistency: Consistency,
    /// The shard's name, which may be invalid.
    pub name: &'a [u8],
    is_head: bool,
}

impl<'a> PeekedRead<'a> {
    /// The first frame of `bytes`, if it is such a read.
    #[inline]
    pub fn of(bytes: &'a [u8]) -> Option<PeekedRead<'a>> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (&kind, rest) = rest.split_first()?;
        let bytes_after_name = match kind & !WITH_META {
            HEAD => 0,
            SCAN => 16,
            _ => return None,
        };
        let (id, rest) = rest.split_first_chunk()?;
        let (deadline_ms, rest) = rest.split_first_chunk()?;
        let (&[code, number @ ..], rest) = rest.split_first_chunk::<9>()?;
        let (name_bytes, rest) = rest.split_first_chunk()?;
        let (name, rest) = rest.split_at_checked(u16::from_le_bytes(*name_bytes).into())?;
        let frame = bytes.get(..bytes.len() - rest.len() + bytes_after_name)?;
        if frame.len() - 4 != u32::from_le_bytes(*length) as usize
            || !(1..=SHARD_NAME_BYTES_MAX).contains(&name.len())
        {
            return None;
        }
        let (id, deadline_ms) = (u64::from_le_bytes(*id), u32::from_le_bytes(*deadline_ms));
        let consistency = consistency_of(code, u64::from_le_bytes(number)).ok()?;
        Some(PeekedRead { frame, id, deadline_ms, consistency, name, is_head: kind == HEAD })
    }

    /// Such reads at the start of `bytes`.
    #[inline]
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = PeekedRead<'a>> {
        std::iter::from_fn(move || PeekedRead::of(bytes).inspect(|read| bytes = &bytes[read.frame.len()..]))
    }

    /// The shard, if this is a valid head request without metadata.
    #[inline]
    pub fn head(&self) -> Option<&'a str> {
        std::str::from_utf8(self.name).ok().filter(|_| self.is_head)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::request::{Request, RequestFrame};
    use crate::{Seqno, ShardName, frame};

    fn assert_agrees_with_decoding(bytes: &[u8]) {
        let frame = frame::split(&mut bytes.into(), 4096).ok().flatten();
        let is_plain = frame.as_ref().is_some_and(|frame| RequestFrame::plain_kind(frame.kind) == frame.kind);
        let decoded = frame
            .map(|frame| RequestFrame::decode(RequestFrame::plain_kind(frame.kind), frame.id, frame.body));
        let peeked =
            PeekedRead::of(bytes).map(|read| (read.id, read.deadline_ms, read.consistency, read.head()));
        match decoded {
            Some(Ok(RequestFrame { id, deadline_ms, request: Request::Head { shard, consistency } })) => {
                assert_eq!(peeked, Some((id, deadline_ms, consistency, is_plain.then_some(shard.as_str()))));
            }
            Some(Ok(RequestFrame { id, deadline_ms, request: Request::Scan { consistency, .. } })) => {
                assert_eq!(peeked, Some((id, deadline_ms, consistency, None)));
            }
            Some(Err(error)) if error.is_argument() => assert_eq!(peeked.and_then(|read| read.3), None),
            _ => assert_eq!(peeked, None, "{bytes:?}"),
        }
    }

    #[test]
    fn peeking_agrees_with_decoding_on_every_truncation_and_changed_byte() {
        let (shard, consistency) = (ShardName::new("name").unwrap(), Consistency::Strong);
        let scan =
            Request::Scan { shard: shard.clone(), from: Seqno::ZERO, limit: 1, bytes_max: 2, consistency };
        for request in [Request::Head { shard, consistency }, scan] {
            let mut bytes = BytesMut::new();
            RequestFrame { id: 7, deadline_ms: 9, request }.encode(&mut bytes);
            assert_eq!(PeekedRead::all(&bytes.repeat(3)).count(), 3);
            for at in 0..bytes.len() {
                assert_agrees_with_decoding(&bytes[..at]);
                for value in 0..=u8::MAX {
                    let mut changed = bytes.repeat(2);
                    changed[at] = value;
                    assert_agrees_with_decoding(&changed);
                }
            }
        }
    }
}
