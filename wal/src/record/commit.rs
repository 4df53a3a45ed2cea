//! The body of a commit record: its steps, one after the other.
//!
//! | size | field |
//! | --- | --- |
//! | 1 | kind: 1 append, 2 truncate, 3 delete, 4 recreate |
//! | 2 | bytes of the shard's name; 0 if it is that of the previous step |
//! | … | name |
//! | 8 | the added seqno, or the first removed one |
//! | 4, … | append and recreate: the data's length, and the data |
//! | 8 | truncate and delete: the last removed seqno |

use bytes::{Buf, BufMut, Bytes};
use headwater_protocol::limits::{COMMIT_OPERATIONS_MAX, ENTRY_BYTES_MAX};
use headwater_protocol::{Seqno, ShardName};
use headwater_shard_log::{Step, StepKind};

pub(super) const ADDING_BYTES: usize = 1 + 2 + 8 + 4;
pub(super) const REMOVING_BYTES: usize = 1 + 2 + 8 + 8;

/// An upper bound on the body of a commit that is within the protocol's limits. It leaves room for a receipt, because
/// the limit on a commit's size already counts 16 bytes per step.
pub(super) const BYTES_MAX: usize = ENTRY_BYTES_MAX + COMMIT_OPERATIONS_MAX * REMOVING_BYTES;

/// Each step with the name to write for it.
fn named(steps: &[Step]) -> impl Iterator<Item = (&Step, &str)> {
    steps.iter().enumerate().map(|(i, step)| {
        let repeats = i > 0 && steps[i - 1].shard == step.shard;
        (step, if repeats { "" } else { step.shard.as_str() })
    })
}

pub(super) fn bytes(steps: &[Step]) -> usize {
    let fixed = |step: &Step| if step.kind.adds() { ADDING_BYTES } else { REMOVING_BYTES };
    named(steps).map(|(step, name)| fixed(step) + name.len() + step.data.len()).sum()
}

/// Writes the steps to `out`, which must have room for their [`bytes`].
pub(super) fn encode(steps: &[Step], mut out: &mut [u8]) {
    for (step, name) in named(steps) {
        out.put_u8(step.kind as u8);
        out.put_u16_le(name.len() as u16);
        out.put_slice(name.as_bytes());
        out.put_u64_le(step.first.get());
        if step.kind.adds() {
            out.put_u32_le(step.data.len() as u32);
            out.put_slice(&step.data);
        } else {
            out.put_u64_le(step.last.get());
        }
    }
}

/// `None` if the bytes are not the encoding of at most [`COMMIT_OPERATIONS_MAX`] steps.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<Step>> {
    decode_after(Vec::new(), bytes)
}

/// Like [`decode`], for the bytes that follow `steps`.
pub(super) fn decode_after(mut steps: Vec<Step>, mut bytes: &[u8]) -> Option<Vec<Step>> {
    while !bytes.is_empty() && steps.len() < COMMIT_OPERATIONS_MAX {
        steps.push(step(&mut bytes, steps.last().map(|step| &step.shard))?);
    }
    bytes.is_empty().then_some(steps)
}

#[inline]
pub(super) fn step(bytes: &mut &[u8], previous: Option<&ShardName>) -> Option<Step> {
    let kind = StepKind::from_code(bytes.try_get_u8().ok()?)?;
    let shard = match usize::from(bytes.try_get_u16_le().ok()?) {
        0 => previous?.clone(),
        length => {
            ShardName::from_bytes(bytes.split_off(..length)?).ok().filter(|name| Some(name) != previous)?
        }
    };
    let first = seqno(bytes)?;
    Some(if kind.adds() {
        let length = bytes.try_get_u32_le().ok()? as usize;
        Step::adding(kind, shard, first, Bytes::copy_from_slice(bytes.split_off(..length)?))
    } else {
        Step::removing(kind, shard, first, seqno(bytes).filter(|last| *last >= first)?)
    })
}

fn seqno(bytes: &mut &[u8]) -> Option<Seqno> {
    Seqno::new(bytes.try_get_u64_le().ok()?).ok()
}
