//! Receipts: the logged results of the writes that have a [request id](crate::request_id).
//!
//! `docs/internals/formats.md` has their encoding.

mod fingerprint;
pub mod producer;

use bytes::{Buf, BufMut, Bytes};

pub use self::fingerprint::Fingerprint;
use crate::commit::Effect;
use crate::response::{effect, put_effect};
use crate::wire::Fields;
use crate::{Error, Lsn, Malformed, Seqno};

/// The name under which a commit record holds its receipt. Clients cannot write to it.
pub const SHARD: &str = "@pg/.id";

/// The origin of an id. Each kind has its own memory, so that generated ids do not displace chosen ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IdKind {
    /// A client library.
    Generated = 0,
    /// An application.
    Chosen = 1,
}

impl IdKind {
    /// All kinds, in the order of their codes.
    pub const ALL: [IdKind; 2] = [IdKind::Generated, IdKind::Chosen];
}

/// A hash of a request id and its user.
pub type Key = [u8; 16];

/// The result of one write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Receipt {
    /// The kind of the write's id.
    pub kind: IdKind,
    /// The id and its user.
    pub key: Key,
    /// The write's contents.
    pub fingerprint: Fingerprint,
    /// Its result.
    pub result: WriteResult,
}

/// A write's response without the LSN, which is that of the receipt's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WriteResult {
    /// The effect of a write that is not an atomic commit.
    One(Effect),
    /// The effects of an atomic commit.
    Commit(Box<[Effect]>),
    /// The head that a compare-and-set found.
    Mismatch(Option<Seqno>),
    /// See [`Outcome::Conflict`](crate::commit::Outcome::Conflict).
    #[allow(missing_docs)]
    Conflict { condition: u32, head: Option<Seqno>, deleted: bool },
    /// The write did not fit its shard's state.
    Error(Box<Error>),
}

const ONE_APPENDED: u8 = 1;
const ONE_REMOVED: u8 = 2;
const COMMIT: u8 = 3;
const MISMATCH: u8 = 4;
const CONFLICT: u8 = 5;
const ERROR: u8 = 6;

impl Receipt {
    /// A receipt with these fields.
    pub fn new(kind: IdKind, key: Key, fingerprint: Fingerprint, result: WriteResult) -> Receipt {
        Receipt { kind, key, fingerprint, result }
    }

    /// The size of its encoding.
    pub fn bytes(&self) -> usize {
        let result = match &self.result {
            WriteResult::One(_) | WriteResult::Mismatch(_) => 8,
            WriteResult::Commit(effects) => 4 + 9 * effects.len(),
            WriteResult::Conflict { .. } => 13,
            WriteResult::Error(error) => 14 + error.parts().1.len(),
        };
        1 + size_of::<Key>() + 8 + 1 + result
    }

    /// Appends its encoding.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(self.kind as u8);
        out.put_slice(&self.key);
        out.put_u64_le(self.fingerprint.0);
        match &self.result {
            WriteResult::One(effect) => put_effect(out, *effect),
            WriteResult::Commit(effects) => {
                out.put_u8(COMMIT);
                out.put_u32_le(effects.len() as u32);
                effects.iter().for_each(|effect| put_effect(out, *effect));
            }
            WriteResult::Mismatch(head) => {
                out.put_u8(MISMATCH);
                out.put_u64_le(head.map_or(u64::MAX, Seqno::get));
            }
            WriteResult::Conflict { condition, head, deleted } => {
                out.put_u8(CONFLICT);
                out.put_u32_le(*condition);
                out.put_u64_le(head.map_or(u64::MAX, Seqno::get));
                out.put_u8((*deleted).into());
            }
            WriteResult::Error(error) => {
                let (number, text) = error.parts();
                out.put_u8(ERROR);
                out.put_u16_le(error.code().0);
                out.put_u64_le(number);
                out.put_u32_le(text.len() as u32);
                out.put_slice(text.as_bytes());
            }
        }
    }

    /// `None` unless `bytes` are exactly one receipt.
    pub fn decode(mut bytes: &[u8]) -> Option<Receipt> {
        let kind = *IdKind::ALL.get(usize::from(bytes.try_get_u8().ok()?))?;
        let key = bytes.split_off(..size_of::<Key>())?.try_into().ok()?;
        let fingerprint = Fingerprint(bytes.try_get_u64_le().ok()?);
        let code = bytes.try_get_u8().ok()?;
        let number = || bytes.try_into().ok().map(u64::from_le_bytes);
        let result = match code {
            ONE_APPENDED => WriteResult::One(Effect::Appended(Seqno::new(number()?).ok()?)),
            ONE_REMOVED => WriteResult::One(Effect::Removed(number()?)),
            _ => WriteResult::take(code, Fields(Bytes::copy_from_slice(bytes))).ok()?,
        };
        Some(Receipt { kind, key, fingerprint, result })
    }
}

impl WriteResult {
    /// An upper bound on the memory of its allocations.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        const ALLOCATION_BYTES: usize = 24;
        match self {
            WriteResult::Commit(effects) => ALLOCATION_BYTES + size_of_val(&**effects),
            WriteResult::Error(error) => 2 * ALLOCATION_BYTES + size_of::<Error>() + error.parts().1.len(),
            _ => 0,
        }
    }

    fn take(code: u8, mut f: Fields) -> Result<WriteResult, Malformed> {
        let unknown = Malformed::Unknown { what: "result", code: code.into() };
        let result = match code {
            COMMIT => WriteResult::Commit(f.list(effect)?.into()),
            MISMATCH => WriteResult::Mismatch(f.optional_seqno()?),
            CONFLICT => {
                WriteResult::Conflict { condition: f.u32()?, head: f.optional_seqno()?, deleted: f.flag()? }
            }
            ERROR => {
                let (code, number, text) = (f.u16()?, f.u64()?, f.data()?);
                let text = str::from_utf8(&text).map_err(|_| Malformed::NotUtf8)?;
                let error = Error::from_parts(code, number, text.into());
                WriteResult::Error(
                    error.filter(|error| error.parts() == (number, text.into())).ok_or(unknown)?.into(),
                )
            }
            _ => return Err(unknown),
        };
        f.end().map(|()| result)
    }

    /// The error for another write with the request id of this result, whose receipt is at `lsn`.
    pub fn id_reused(&self, lsn: Lsn) -> Error {
        Error::IdReused(match self {
            WriteResult::One(_) | WriteResult::Commit(_) => {
                format!("The other one committed at LSN {lsn}; use a new id only to write again")
            }
            _ => "The other one failed and wrote nothing; use a new id to try again".into(),
        })
    }
}
