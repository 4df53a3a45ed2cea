//! A session's input buffer: splits it into frames, and charges it once it is large.

use std::io;
use std::time::Instant;

use bytes::{Buf, BufMut, BytesMut};
use headwater_protocol::frame::{self, Frame};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::{Error, Malformed};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::memory::{Account, BufferCharge};

/// The capacity reserved before a socket read, and the most bytes that one read may return.
const READ_BYTES: usize = 16 << 10;
const READ_BYTES_MAX: usize = 256 << 10;
/// The buffer capacity that a session may keep between requests, without a charge to its account.
const KEPT_BYTES: usize = 32 << 10;

pub(super) struct Input {
    bytes: BytesMut,
    /// The time after the last socket read, so no buffered request arrived later (R1).
    arrival: Instant,
    /// The bytes that are still to come of a rejected frame.
    skipped: usize,
    /// Whether the buffer's allocation exceeds [`KEPT_BYTES`].
    has_grown: bool,
    charge: BufferCharge,
    /// The frame at which the session paused to change lanes. It is returned before those in `bytes`.
    put_back: Option<Frame>,
}

/// The start of the input.
pub(super) enum Next {
    Frame(Frame),
    /// A frame with this id that is too large. It is skipped.
    Rejected(u64, Error),
    Incomplete,
}

impl Input {
    pub(super) fn new(account: &Account) -> Input {
        Input {
            bytes: BytesMut::new(),
            arrival: Instant::now(),
            skipped: 0,
            has_grown: false,
            charge: account.charge(),
            put_back: None,
        }
    }

    pub(super) fn arrival(&self) -> Instant {
        self.arrival
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn is_large(&self) -> bool {
        self.has_grown
    }

    /// The buffered bytes, if the next frame starts there. Otherwise none.
    #[inline]
    pub(super) fn frames(&self) -> &[u8] {
        if self.skipped == 0 && self.put_back.is_none() { &self.bytes } else { &[] }
    }

    /// Removes whole frames from the start of [`Input::frames`].
    pub(super) fn consume(&mut self, bytes: usize) {
        self.bytes.advance(bytes);
    }

    /// Makes `frame` the next frame again.
    pub(super) fn put_back(&mut self, frame: Frame) {
        self.put_back = Some(frame);
    }

    pub(super) fn has_put_back(&self) -> bool {
        self.put_back.is_some()
    }

    pub(super) async fn read_some(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        // Reserve less after a partial frame, so that the rest of a small frame does not double the buffer.
        self.bytes.reserve(if self.bytes.is_empty() { READ_BYTES } else { READ_BYTES / 2 });
        self.has_grown |= self.bytes.capacity() > KEPT_BYTES;
        let read = reader.read_buf(&mut (&mut self.bytes).limit(READ_BYTES_MAX)).await?;
        self.arrival = Instant::now();
        Ok(read)
    }

    /// Takes the next frame. The previous one must have been dropped, because its charge may end now.
    #[inline]
    pub(super) fn next(&mut self, frame_bytes_max: usize) -> Result<Next, Malformed> {
        if let Some(frame) = self.put_back.take() {
            return Ok(Next::Frame(frame));
        }
        let skipped = self.skipped.min(self.bytes.len());
        self.bytes.advance(skipped);
        self.skipped -= skipped;
        if self.has_grown
            && frame::oversized(&self.bytes, KEPT_BYTES / 2).is_none()
            && self.bytes.len() <= READ_BYTES
        {
            self.shrink();
        }
        if let Some((id, bytes)) = frame::oversized(&self.bytes, frame_bytes_max) {
            let why = format!(
                "the request has {bytes} bytes, but this node's limit is {frame_bytes_max}; see entry_bytes_max"
            );
            self.skipped = bytes;
            return Ok(Next::Rejected(id, Error::InvalidArgument(why)));
        }
        if let Some((id, bytes)) = frame::oversized(&self.bytes, KEPT_BYTES / 2)
            && let Err(error) = self.make_room(bytes)
        {
            self.skipped = bytes;
            return Ok(Next::Rejected(id, error));
        }
        Ok(frame::split(&mut self.bytes, FRAME_BYTES_MAX)?.map_or(Next::Incomplete, Next::Frame))
    }

    /// Charges the buffer for a large frame of `frame_bytes`, as it grows by doubling. Once it is complete, decoding
    /// copies the frame twice: into its entries, and into its log record.
    #[cold]
    fn make_room(&mut self, frame_bytes: usize) -> Result<(), Error> {
        let arrived = self.bytes.len();
        // Stay 1 MiB ahead at first, as `frame::split` does. Once 1 MiB has arrived, allocate for the whole frame,
        // because copying a larger buffer to grow it would delay other sessions.
        let wanted = if arrived < 1 << 20 { frame_bytes.min(arrived + (1 << 20)) } else { frame_bytes };
        let capacity = match self.bytes.capacity() {
            capacity if capacity >= wanted => capacity,
            capacity => (2 * capacity).max(wanted).min(frame_bytes + READ_BYTES),
        };
        let copies = if arrived >= frame_bytes { 2 * frame_bytes } else { 0 };
        self.charge.raise_to((capacity + copies) as u64)?;
        self.has_grown = true;
        if capacity > self.bytes.capacity() {
            let mut grown = Vec::from(std::mem::take(&mut self.bytes));
            grown.reserve_exact(capacity - arrived);
            self.bytes = bytes::Bytes::from(grown).into();
        }
        Ok(())
    }

    /// Frees the buffer of a large frame that has not arrived completely, and skips that frame. Returns its id.
    pub(super) fn skip_incomplete(&mut self) -> Option<u64> {
        let (id, bytes) = frame::oversized(&self.bytes, KEPT_BYTES / 2).filter(|_| self.skipped == 0)?;
        self.skipped = bytes.checked_sub(self.bytes.len())?;
        self.bytes.clear();
        self.shrink();
        Some(id)
    }

    #[cold]
    fn shrink(&mut self) {
        (self.bytes, self.has_grown) = (BytesMut::from(&self.bytes[..]), false);
        self.charge.release();
    }
}
