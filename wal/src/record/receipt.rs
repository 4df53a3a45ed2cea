//! A commit record with a receipt (I1), or with another [notice](super::notice) in its place.
//!
//! Its first two steps recreate the shard [`SHARD`] with the receipt as its entry, and delete it again. The entry's seqno
//! is the record's start LSN. The other steps, if any, are the write.
//!
//! Nodes do not apply those two steps. They have this form because the embedded replicas of version 0.1.1 reject any new
//! kind of record. Such a replica applies them to a tombstone that the RW adds to its copy of the state.

use bytes::{Buf, BufMut};
use headwater_protocol::Lsn;
use headwater_protocol::receipt::{Receipt, SHARD};
use headwater_shard_log::{Step, StepKind};

use super::{Kind, Prepared, Record, commit, notice, spare_body};

// A step's kind, and the length of its name.
const RECREATE: &[u8] = &[StepKind::Recreate as u8, SHARD.len() as u8, 0];
const DELETE: &[u8] = &[StepKind::Delete as u8, 0, 0];

impl Prepared {
    /// Encodes a write and its receipt. The record must be appended at `start`, in a log of format 4.
    pub fn with_receipt(receipt: &Receipt, steps: &[Step], start: Lsn) -> Prepared {
        Prepared::wrapping(receipt.bytes(), |out| receipt.encode(out), steps, start)
    }

    /// `encode` writes the `bytes` of the entry.
    #[inline]
    pub(super) fn wrapping(
        bytes: usize,
        encode: impl FnOnce(&mut &mut [u8]),
        steps: &[Step],
        start: Lsn,
    ) -> Prepared {
        let framing = commit::ADDING_BYTES + SHARD.len() + commit::REMOVING_BYTES;
        let body_bytes = framing + bytes + commit::bytes(steps);
        let mut body = spare_body(body_bytes);
        let mut out: &mut [u8] = bytemuck::cast_slice_mut(&mut body);
        out.put_slice(RECREATE);
        out.put_slice(SHARD.as_bytes());
        out.put_u64_le(start.get());
        out.put_u32_le(bytes as u32);
        encode(&mut out);
        out.put_slice(DELETE);
        out.put_u64_le(start.get());
        out.put_u64_le(start.get());
        commit::encode(steps, out);
        Prepared::of(Kind::Commit, 0, body_bytes, body)
    }
}

/// Decodes the body of the commit record at `start`, with or without a receipt.
pub(super) fn decode(bytes: &[u8], start: Lsn) -> Option<Record> {
    let parts = split(bytes, start);
    let Some((receipt, steps)) = parts.and_then(|(entry, steps)| Some((Receipt::decode(entry)?, steps)))
    else {
        let notice = parts.filter(|(_, steps)| steps.is_empty()).and_then(|(entry, _)| notice::decode(entry));
        return notice.or_else(|| commit::decode(bytes).map(Record::Commit));
    };
    let mut rest = steps;
    let write = match commit::step(&mut rest, None) {
        Some(step) if rest.is_empty() => match step.into_change() {
            Ok(change) => Record::Change(change),
            Err(step) => Record::Commit(vec![step]),
        },
        Some(first) => Record::Commit(commit::decode_after(vec![first], rest)?),
        None => steps.is_empty().then_some(Record::Commit(Vec::new()))?,
    };
    Some(Record::WithReceipt(Box::new((receipt, write))))
}

/// The entry of the first two steps and the other steps, if the body starts with those.
fn split(bytes: &[u8], start: Lsn) -> Option<(&[u8], &[u8])> {
    let seqno = &start.get().to_le_bytes();
    let mut bytes = bytes.strip_prefix(RECREATE)?.strip_prefix(SHARD.as_bytes())?.strip_prefix(seqno)?;
    let length = bytes.try_get_u32_le().ok()? as usize;
    let entry = bytes.split_off(..length)?;
    Some((entry, bytes.strip_prefix(DELETE)?.strip_prefix(seqno)?.strip_prefix(seqno)?))
}

#[cfg(test)]
mod tests;
