//! A session's responses that wait for the client: bounded, and charged once they are large.

use std::io;

use bytes::Buf;
use headwater_protocol::Error;
use headwater_protocol::frame::Outgoing;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::Reply;
use crate::memory::{Account, BufferCharge};
use crate::native::codec::{self, Size};

/// While this many bytes are unsent, the session neither reads nor starts requests.
const BYTES_MAX: usize = 1 << 20;
/// The most bytes passed to one socket write.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// Output up to this size is not charged to the memory budget for clients (C4).
const UNCHARGED_BYTES: usize = 16 << 10;
/// The most buffer memory that a session keeps while it has nothing to send.
const KEPT_BYTES: u64 = 64 << 10;
/// The most response bytes that [`Output::push_run`] queues before it charges them.
const RUN_BYTES_MAX: u64 = 64 << 10;
/// A response of up to this size is never rejected for lack of memory.
const SMALL_BYTES: usize = 8 << 10;

pub(super) struct Output {
    frames: Outgoing,
    account: Account,
    /// Invariant: it covers `frames`, or they take at most [`UNCHARGED_BYTES`].
    charge: BufferCharge,
    /// Memory was short, so nothing is added until the client has read everything.
    is_throttled: bool,
}

impl Output {
    pub(super) fn new(account: &Account) -> Output {
        Output {
            frames: Outgoing::default(),
            account: account.clone(),
            charge: account.charge(),
            is_throttled: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.frames.has_remaining()
    }

    pub(super) fn is_large(&self) -> bool {
        self.charge.bytes() > KEPT_BYTES
    }

    pub(super) fn has_room(&self) -> bool {
        !self.is_throttled && self.frames.remaining() < BYTES_MAX
    }

    /// Charges a response before it is pushed. Fails only for a large one, and only if it `may_fail`.
    #[inline]
    pub(super) fn reserve(&mut self, size: Size, may_fail: bool) -> Result<(), Error> {
        // Copied bytes count twice, because the buffer grows by doubling.
        let bytes = 2 * (self.frames.remaining().min(BYTES_MAX) + size.copied) + size.shared;
        if bytes <= UNCHARGED_BYTES {
            return Ok(());
        }
        if let Err(error) = self.charge.raise_to(bytes as u64) {
            if may_fail && size.copied + size.shared > SMALL_BYTES {
                return Err(error);
            }
            self.charge.set(bytes as u64);
        }
        self.is_throttled = self.account.room() <= UNCHARGED_BYTES as u64;
        Ok(())
    }

    #[inline]
    pub(super) fn push(&mut self, id: u64, reply: Reply) {
        codec::encode(reply, id, &mut self.frames);
    }

    /// Calls `encode` with the output buffer and the number of bytes that it may append, then charges what it appended.
    pub(super) fn push_run<R>(&mut self, encode: impl FnOnce(&mut Outgoing, usize) -> R) -> R {
        let result = encode(&mut self.frames, (self.account.room() / 4).min(RUN_BYTES_MAX) as usize);
        let _ = self.reserve(Size::default(), false);
        result
    }

    /// Writes some of the frames, or flushes if there are none. Returns the bytes written.
    pub(super) async fn write_some(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<usize> {
        let frames = &mut self.frames;
        let written = if !frames.has_remaining() {
            return writer.flush().await.map(|()| 0);
        } else if frames.chunk().len() == frames.remaining() && frames.remaining() <= WRITE_BYTES_MAX {
            // One run of bytes needs no vectored write.
            let written = writer.write(frames.chunk()).await?;
            frames.advance(written);
            written
        } else {
            writer.write_buf(&mut frames.take(WRITE_BYTES_MAX)).await?
        };
        if self.is_empty()
            && (self.is_large() || self.is_throttled || self.charge.bytes() > 0 && self.account.is_short())
        {
            (self.frames, self.is_throttled) = (Outgoing::default(), false);
            self.charge.release();
        }
        if written == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(written) }
    }
}
