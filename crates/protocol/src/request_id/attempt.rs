//! What a write with a request id carries beside its operation, and its encoding.

use bytes::{BufMut, BytesMut};

use crate::request_id::RequestId;
use crate::wire::{Fields, put_name, put_text};
use crate::{Lsn, Malformed};

/// One attempt of a write that has an id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WriteAttempt {
    /// The id.
    pub id: RequestId,
    /// An LSN that the log had reached before this call's first attempt was sent (I3), if the sender knows one.
    pub since: Option<Lsn>,
    /// Whether an earlier attempt of this call has an unknown outcome. A generated id must not be resent without it.
    pub is_retry: bool,
}

impl WriteAttempt {
    /// A call's first attempt.
    pub fn first(id: RequestId) -> WriteAttempt {
        WriteAttempt { id, since: None, is_retry: false }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        match &self.id {
            RequestId::Generated(number) => {
                out.put_u8(1);
                out.put_u128_le(*number);
            }
            RequestId::Chosen { text, user } => {
                out.put_u8(if user.is_some() { 3 } else { 2 });
                put_text(out, text);
                user.iter().for_each(|user| put_text(out, user));
            }
            RequestId::Producer { shard, sequence } => {
                out.put_u8(4);
                put_name(out, shard);
                out.put_u64_le(sequence.get());
            }
        }
        out.put_u64_le(self.since.map_or(u64::MAX, Lsn::get));
        out.put_u8(self.is_retry.into());
    }

    pub(crate) fn take(f: &mut Fields) -> Result<WriteAttempt, Malformed> {
        let id = match f.u8()? {
            1 => RequestId::Generated(u128::from(f.u64()?) | u128::from(f.u64()?) << 64),
            2 => RequestId::Chosen { text: f.text()?, user: None },
            3 => RequestId::Chosen { text: f.text()?, user: Some(f.text()?) },
            4 => RequestId::Producer { shard: f.name()?, sequence: f.seqno()? },
            code => return Err(Malformed::Unknown { what: "request id", code: code.into() }),
        };
        Ok(WriteAttempt {
            id,
            since: Some(f.lsn()?).filter(|lsn| lsn.get() != u64::MAX),
            is_retry: f.flag()?,
        })
    }
}
