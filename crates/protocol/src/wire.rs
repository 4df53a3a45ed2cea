//! The primitives of frames: little-endian integers, and length-prefixed strings and bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::{InvalidCommitMode, InvalidName, InvalidSeqno, Lsn, PackedMeta, Seqno, ShardName};

/// A malformed frame. The connection must be closed, unless only an [argument](Malformed::is_argument) is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Malformed {
    /// The frame ends before its fields do.
    #[error("the frame ends {0} bytes too early")]
    Short(usize),
    /// The frame goes on after its last field.
    #[error("{0} bytes follow the frame's last field")]
    Long(usize),
    /// A length word beyond [`FRAME_BYTES_MAX`](crate::limits::FRAME_BYTES_MAX) or below the frame's fixed part.
    #[error("invalid frame length: {0} bytes")]
    FrameBytes(u64),
    /// A kind or code that this version does not know.
    #[error("unknown {what} {code}")]
    Unknown {
        /// What the code stands for.
        what: &'static str,
        /// The code.
        code: u64,
    },
    /// A shard's name out of bounds.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// A seqno out of bounds.
    #[error(transparent)]
    Seqno(#[from] InvalidSeqno),
    /// A commit mode out of bounds.
    #[error(transparent)]
    CommitMode(#[from] InvalidCommitMode),
    /// Text that is not UTF-8.
    #[error("a text field is not UTF-8")]
    NotUtf8,
}

impl Malformed {
    /// Whether the framing is intact, so that only this request is rejected and the connection stays open.
    pub fn is_argument(&self) -> bool {
        matches!(self, Malformed::Name(_) | Malformed::Seqno(_) | Malformed::CommitMode(_))
    }
}

/// Reads fields off the front of a frame's body.
pub(crate) struct Fields(pub(crate) Bytes);

impl Fields {
    fn need(&self, bytes: usize) -> Result<(), Malformed> {
        match bytes.checked_sub(self.0.len()) {
            None | Some(0) => Ok(()),
            Some(missing) => Err(Malformed::Short(missing)),
        }
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        self.need(1)?;
        Ok(self.0.get_u8())
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Malformed> {
        self.need(2)?;
        Ok(self.0.get_u16_le())
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        self.need(4)?;
        Ok(self.0.get_u32_le())
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        self.need(8)?;
        Ok(self.0.get_u64_le())
    }

    /// One byte, 0 or 1.
    pub(crate) fn flag(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            code => Err(Malformed::Unknown { what: "flag", code: code.into() }),
        }
    }

    pub(crate) fn lsn(&mut self) -> Result<Lsn, Malformed> {
        Ok(Lsn::new(self.u64()?))
    }

    pub(crate) fn seqno(&mut self) -> Result<Seqno, Malformed> {
        Ok(Seqno::new(self.u64()?)?)
    }

    /// A seqno, or none as `u64::MAX`.
    pub(crate) fn optional_seqno(&mut self) -> Result<Option<Seqno>, Malformed> {
        match self.u64()? {
            u64::MAX => Ok(None),
            number => Ok(Some(Seqno::new(number)?)),
        }
    }

    pub(crate) fn meta(&mut self) -> Result<PackedMeta, Malformed> {
        self.need(PackedMeta::BYTES)?;
        PackedMeta::from_bytes(self.0.get_u128_le().to_le_bytes())
            .ok_or(Malformed::Unknown { what: "entry LSN", code: 0 })
    }

    fn run(&mut self, bytes: usize) -> Result<Bytes, Malformed> {
        self.need(bytes)?;
        Ok(self.0.split_to(bytes))
    }

    /// Bytes behind a u32: a slice of the frame, not a copy.
    pub(crate) fn data(&mut self) -> Result<Bytes, Malformed> {
        let bytes = self.u32()? as usize;
        self.run(bytes)
    }

    /// Text behind a u16.
    pub(crate) fn text(&mut self) -> Result<String, Malformed> {
        let bytes = usize::from(self.u16()?);
        String::from_utf8(self.run(bytes)?.to_vec()).map_err(|_| Malformed::NotUtf8)
    }

    pub(crate) fn name(&mut self) -> Result<ShardName, Malformed> {
        let bytes = usize::from(self.u16()?);
        self.need(bytes)?;
        let name = ShardName::from_bytes(&self.0[..bytes])?;
        self.0.advance(bytes);
        Ok(name)
    }

    /// Reads a counted list without trusting the count before the bytes have arrived.
    pub(crate) fn list<T>(
        &mut self,
        item: fn(&mut Fields) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        (0..self.u32()?).map(|_| item(self)).collect()
    }

    pub(crate) fn end(self) -> Result<(), Malformed> {
        match self.0.len() {
            0 => Ok(()),
            left => Err(Malformed::Long(left)),
        }
    }
}

/// Writes text behind a u16. Text longer than that holds is cut at a character's border: only messages for people can be.
pub(crate) fn put_text(out: &mut BytesMut, text: &str) {
    let end = text.floor_char_boundary(usize::from(u16::MAX));
    // The cut keeps it within u16.
    out.put_u16_le(end as u16);
    out.put_slice(&text.as_bytes()[..end]);
}

pub(crate) fn put_name(out: &mut BytesMut, name: &ShardName) {
    put_text(out, name.as_str());
}

pub(crate) fn put_optional_seqno(out: &mut BytesMut, seqno: Option<Seqno>) {
    out.put_u64_le(seqno.map_or(u64::MAX, Seqno::get));
}
