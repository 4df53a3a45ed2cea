//! The records of log format 4 that earlier embedded replicas can ignore. They are framed like a [receipt](super::receipt)
//! without a write, and start with a code that no receipt has.
//!
//! An expiry of tombstones (T6) has, for each: the u16 lengths of its name and its scope, its u64 head, and its name.
//! An erasure (X1) has nothing more, and padding has zeros.

use bytes::{Buf, BufMut};
use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{Step, StepKind};

use super::{Prepared, Record};

const EXPIRY: u8 = 128;
const ERASURE: u8 = 129;
const PADDING: u8 = 130;
const TOMBSTONE_BYTES: usize = 2 + 2 + 8;

impl Prepared {
    /// Encodes steps that all expire tombstones. The record must be appended at `start`, in a log of format 4.
    pub fn expiry(steps: &[Step], start: Lsn) -> Prepared {
        let bytes: usize = steps.iter().map(|step| TOMBSTONE_BYTES + step.shard.as_str().len()).sum();
        let encode = |out: &mut &mut [u8]| {
            out.put_u8(EXPIRY);
            for Step { kind, shard, last, data: scope, .. } in steps {
                assert_eq!(*kind, StepKind::Expire);
                out.put_u16_le(shard.as_str().len() as u16);
                out.put_u16_le(scope.len() as u16);
                out.put_u64_le(last.get());
                out.put_slice(shard.as_str().as_bytes());
            }
        };
        Prepared::wrapping(1 + bytes, encode, &[], start)
    }

    /// Like [`Prepared::expiry`], for an erasure.
    pub fn erasure(start: Lsn) -> Prepared {
        Prepared::wrapping(1, |out| out.put_u8(ERASURE), &[], start)
    }

    /// Like [`Prepared::expiry`], for a record of more than `bytes` that is read as an empty commit.
    pub fn padding(bytes: usize, start: Lsn) -> Prepared {
        let encode = |out: &mut &mut [u8]| {
            out.put_u8(PADDING);
            out.put_bytes(0, bytes);
        };
        Prepared::wrapping(1 + bytes, encode, &[], start)
    }
}

/// `None` if the bytes are no notice.
pub(super) fn decode(bytes: &[u8]) -> Option<Record> {
    match bytes {
        [EXPIRY, tombstones @ ..] => expiry(tombstones).map(Record::Commit),
        [ERASURE] => Some(Record::Erasure),
        [PADDING, ..] => Some(Record::Commit(Vec::new())),
        _ => None,
    }
}

fn expiry(mut bytes: &[u8]) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    while !bytes.is_empty() && steps.len() < COMMIT_OPERATIONS_MAX {
        let [name_bytes, scope_bytes] =
            [bytes.try_get_u16_le().ok()?, bytes.try_get_u16_le().ok()?].map(usize::from);
        let head = Seqno::new(bytes.try_get_u64_le().ok()?).ok().filter(|_| scope_bytes <= name_bytes)?;
        steps.push(Step::expiring(
            ShardName::from_bytes(bytes.split_off(..name_bytes)?).ok()?,
            head,
            scope_bytes,
        ));
    }
    bytes.is_empty().then_some(steps)
}
