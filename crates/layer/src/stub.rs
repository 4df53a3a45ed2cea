//! A *stub*: the local copy of the index of a layer whose row groups are elsewhere.
//!
//! It is the layer's bytes from its first leaf to its trailer, then a tail that declares an empty footer, then the offset
//! of those bytes in the layer. It needs no checksum of its own, because a [`Cursor`](crate::Cursor) verifies all that it reads.

use std::io;
use std::ops::Range;

use bytes::{Buf, Bytes};
use headwater_protocol::Lsn;

use crate::{Index, ReadAt, corrupt};

const TAIL: [u8; 8] = *b"\0\0\0\0STUB";
const OFFSET_BYTES: u64 = 8;
const PART_BYTES: u64 = 1 << 20;

/// Passes the stub of the `layer` of `range` to `write`, in parts. The stub opens only once it has the last part.
pub fn write_stub(
    layer: impl ReadAt,
    range: &Range<Lsn>,
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let index = Index::read(&layer, range)?.place;
    for at in index.clone().step_by(PART_BYTES as usize) {
        write(&layer.read_range(at..index.end.min(at + PART_BYTES))?)?;
    }
    write(&[TAIL, index.start.to_le_bytes()].concat())
}

/// A layer as a [`Cursor`](crate::Cursor) needs it: the index comes from its stub, and only row groups from the layer itself.
pub struct Stubbed<S, L> {
    stub: S,
    layer: L,
    /// What the stub provides.
    index: Range<u64>,
}

impl<S: ReadAt, L: ReadAt> Stubbed<S, L> {
    /// Reads only the stub.
    pub fn open(stub: S, layer: L) -> io::Result<Stubbed<S, L>> {
        let incomplete = || corrupt("its stub is incomplete");
        let bytes = stub.size()?.checked_sub(OFFSET_BYTES).ok_or_else(incomplete)?;
        let tail = bytes.checked_sub(TAIL.len() as u64).ok_or_else(incomplete)?;
        let mut end = stub.read_range(tail..bytes + OFFSET_BYTES)?;
        let (is_complete, start) = (end.split_to(TAIL.len()) == TAIL[..], end.get_u64_le());
        let index = start..start.checked_add(bytes).filter(|_| is_complete).ok_or_else(incomplete)?;
        Ok(Stubbed { stub, layer, index })
    }

    /// Where the row groups are.
    pub fn layer(&self) -> &L {
        &self.layer
    }
}

impl<S: ReadAt, L: ReadAt> ReadAt for Stubbed<S, L> {
    fn size(&self) -> io::Result<u64> {
        Ok(self.index.end)
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        let start = self.index.start;
        if range.start >= start {
            self.stub.read_range(range.start - start..range.end - start)
        } else if range.end <= self.layer.size()? {
            self.layer.read_range(range)
        } else {
            Err(corrupt("it is incomplete"))
        }
    }
}
