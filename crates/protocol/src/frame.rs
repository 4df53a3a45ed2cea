//! Framing: a connection's preamble, and the frames that follow.
//!
//! Clients and ROs share one port, and the preamble selects the protocol. A replication port would be one
//! more address to advertise and to open in firewalls.
//!
//! ```text
//! preamble, both ways   8 bytes  which protocol: CLIENT or REPLICATION
//!                       u16      the newest supported version
//!                       u16      the oldest supported version; 0 means the newest
//!                       u8       flags: LOGIN, TLS_ONLY
//!                       3 bytes  zero
//! login                 if both set LOGIN: SCRAM-SHA-256 (RFC 7677), each message prefixed by a u16 length
//!                       the client's first message starts with the user name and a zero byte
//! frame                 u32      bytes that follow this word
//!                       u8       kind
//!                       u64      request id
//!                       ...      body
//! ```

use std::collections::VecDeque;
use std::fmt;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};

use crate::Malformed;
use crate::limits::FRAME_BYTES_MAX;

/// The size of the preamble.
pub const OPENING_BYTES: usize = 16;
/// The preamble's first bytes on a client connection.
pub const CLIENT: [u8; 8] = *b"HDWTRCLI";
/// The preamble's first bytes on a replication connection.
pub const REPLICATION: [u8; 8] = *b"HDWTRREP";
/// The versions of both protocols that this program supports.
pub const VERSIONS: Versions = Versions { oldest: 4, newest: 4 };

/// Preamble flag: a client will authenticate, or a node requires authentication.
pub const LOGIN: u8 = 1;
/// Preamble flag: the node requires TLS, except from its own host.
pub const TLS_ONLY: u8 = 2;
/// The maximum size of an authentication message.
pub const LOGIN_BYTES_MAX: usize = 1024;

/// A range of supported protocol versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    /// The oldest.
    pub oldest: u16,
    /// The newest.
    pub newest: u16,
}

impl Versions {
    /// The newest version that both sides support.
    pub fn common(self, other: Versions) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "version {}", self.newest)
        } else {
            write!(f, "versions {} to {}", self.oldest, self.newest)
        }
    }
}

/// Bytes of kind and id, which the length word counts.
const FRAME_FIXED_BYTES: usize = 1 + 8;

/// The preamble for a protocol, with no flags set in byte [`FLAGS_AT`].
pub fn opening(protocol: [u8; 8]) -> [u8; OPENING_BYTES] {
    let mut bytes = [0; OPENING_BYTES];
    bytes[..8].copy_from_slice(&protocol);
    bytes[8..10].copy_from_slice(&VERSIONS.newest.to_le_bytes());
    bytes[10..12].copy_from_slice(&VERSIONS.oldest.to_le_bytes());
    bytes
}

/// The offset of the flags in the preamble.
pub const FLAGS_AT: usize = 12;

/// Decodes the protocol and versions of a preamble.
pub fn read_opening(bytes: &[u8; OPENING_BYTES]) -> ([u8; 8], Versions) {
    let [p0, p1, p2, p3, p4, p5, p6, p7, n0, n1, o0, o1, ..] = *bytes;
    let newest = u16::from_le_bytes([n0, n1]);
    let oldest = match u16::from_le_bytes([o0, o1]) {
        0 => newest,
        oldest => oldest.min(newest),
    };
    ([p0, p1, p2, p3, p4, p5, p6, p7], Versions { oldest, newest })
}

/// A frame split off a connection's bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Frame {
    /// The message kind.
    pub kind: u8,
    /// The request's id.
    pub id: u64,
    /// The message body.
    pub body: Bytes,
}

/// Splits the first frame off `bytes`, or returns `None` if it is incomplete. A frame longer than
/// `frame_bytes_max` is an error.
pub fn split(bytes: &mut BytesMut, frame_bytes_max: usize) -> Result<Option<Frame>, Malformed> {
    let Some(length) = bytes.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length < FRAME_FIXED_BYTES || length > frame_bytes_max.min(FRAME_BYTES_MAX) {
        return Err(Malformed::FrameBytes(length as u64));
    }
    if bytes.len() < 4 + length {
        // The whole frame's room at once; a bounded step for what only claims to be long.
        bytes.reserve((4 + length - bytes.len()).min(1 << 20));
        return Ok(None);
    }
    bytes.advance(4);
    let mut frame = bytes.split_to(length).freeze();
    Ok(Some(Frame { kind: frame.get_u8(), id: frame.get_u64_le(), body: frame }))
}

/// The id and total length of the first frame in `bytes`, if its length is valid for the protocol but exceeds
/// `frame_bytes_max`. The receiver can then reject that request and skip the frame.
#[inline]
pub fn oversized(bytes: &[u8], frame_bytes_max: usize) -> Option<(u64, usize)> {
    let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    let id = u64::from_le_bytes(*bytes.get(5..)?.first_chunk()?);
    (length > frame_bytes_max && length <= FRAME_BYTES_MAX).then_some((id, 4 + length))
}

pub(crate) fn put_frame_start(out: &mut BytesMut, kind: u8, id: u64, body_bytes: usize) {
    let length = FRAME_FIXED_BYTES + body_bytes;
    debug_assert!(length <= FRAME_BYTES_MAX);
    out.extend_from_slice(
        &u32::try_from(length).expect("a frame is bounded by FRAME_BYTES_MAX").to_le_bytes(),
    );
    out.extend_from_slice(&[kind]);
    out.extend_from_slice(&id.to_le_bytes());
}

/// Data of at least this many bytes goes out as it is; below it a copy costs less than another entry in the list of buffers.
const UNCOPIED_BYTES_MIN: usize = 1024;
/// Room that is kept for short things that are to come.
const KEPT_BYTES: usize = 256 << 10;

/// A connection's output queue. Small items are copied into one buffer, and large ones are shared.
#[derive(Default)]
pub struct Outgoing {
    /// What goes first.
    chunks: VecDeque<Bytes>,
    /// What goes last.
    tail: BytesMut,
    /// Bytes in `chunks`.
    chunk_bytes: usize,
}

/// What precedes a response's body. For a plain response, that is just the frame's start with this request id.
pub(crate) trait Envelope: Copy {
    fn put(self, out: &mut BytesMut, kind: u8, body_bytes: usize);
}

impl Envelope for u64 {
    #[inline]
    fn put(self, out: &mut BytesMut, kind: u8, body_bytes: usize) {
        put_frame_start(out, kind, self, body_bytes);
    }
}

impl Outgoing {
    pub(crate) fn frame(&mut self, kind: u8, envelope: impl Envelope, body_bytes: usize) {
        envelope.put(&mut self.tail, kind, body_bytes);
    }

    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    pub(crate) fn data(&mut self, data: &Bytes) {
        if data.len() < UNCOPIED_BYTES_MIN {
            self.tail.extend_from_slice(data);
        } else {
            self.end_tail();
            self.push(data.clone());
        }
    }

    /// Puts what comes from now on behind `tail`. Room that has grown large goes with what is in it: whoever has nothing to send keeps little.
    fn end_tail(&mut self) {
        let is_large = self.tail.capacity() > KEPT_BYTES;
        let before = if is_large { std::mem::take(&mut self.tail) } else { self.tail.split() };
        self.push(before.freeze());
    }

    fn push(&mut self, chunk: Bytes) {
        self.chunk_bytes += chunk.len();
        self.chunks.push_back(chunk);
    }
}

impl Buf for Outgoing {
    #[inline]
    fn remaining(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&self.tail, |chunk| chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let chunks = self.chunks.iter().map(|chunk| &chunk[..]).chain([&self.tail[..]]);
        slices
            .iter_mut()
            .zip(chunks.filter(|chunk| !chunk.is_empty()))
            .map(|(slice, chunk)| *slice = IoSlice::new(chunk))
            .count()
    }

    fn advance(&mut self, mut bytes: usize) {
        if self.tail.capacity() > KEPT_BYTES {
            self.end_tail();
        }
        while let Some(chunk) = self.chunks.front_mut() {
            let step = bytes.min(chunk.len());
            chunk.advance(step);
            self.chunk_bytes -= step;
            bytes -= step;
            if !chunk.is_empty() {
                return;
            }
            self.chunks.pop_front();
        }
        self.tail.advance(bytes);
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    #[test]
    fn room_for_a_large_answer_is_not_kept() {
        let data = Bytes::from(vec![1; UNCOPIED_BYTES_MIN]);
        for (ends_with_data, step) in [(false, 1000), (false, 2 << 20), (true, 1000)] {
            let mut out = Outgoing::default();
            out.buffer().put_bytes(0, 1 << 20);
            if ends_with_data {
                out.data(&data);
            }
            while out.has_remaining() {
                out.advance(step.min(out.remaining()));
            }
            // What was written last shares no room with what comes next.
            out.buffer().reserve(1);
            assert!(out.tail.capacity() <= KEPT_BYTES, "{} bytes", out.tail.capacity());
        }
    }
}
