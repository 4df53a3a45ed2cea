//! Executes the peer's frames on this side's regions.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Shared;
use super::frame::{FRAME_WORDS_MAX, Frame, HEADER_WORDS};
use crate::closing::Closing;
use crate::error::{CloseReason, LinkError, Violation};
use crate::export::{Export, RegionId};
use crate::memory::{self, WORD_BYTES};
use crate::place::place;

/// The smallest write that is received straight into a region. Smaller ones are cheaper to receive in batches.
const DIRECT_WORDS_MIN: usize = 2048;
/// The call that receives a write straight into a region also buffers up to this many of the following words: enough
/// for a few small frames and the next write's header.
const LOOKAHEAD_WORDS: usize = 32;

/// Received bytes that complete no frame yet.
pub(super) struct Frames {
    /// It starts with a frame's header and the largest frame fits, so a full buffer completes a frame.
    buffer: Vec<u64>,
    filled_bytes: usize,
    responses: Vec<u64>,
}

impl Frames {
    pub(super) fn new() -> Frames {
        Frames { buffer: vec![0; HEADER_WORDS + FRAME_WORDS_MAX], filled_bytes: 0, responses: Vec::new() }
    }

    pub(super) fn unfilled(&mut self) -> &mut [u8] {
        &mut bytemuck::cast_slice_mut(&mut self.buffer)[self.filled_bytes..]
    }

    /// Executes the frames that a read of `bytes` into [`Frames::unfilled`] has completed. Returns their responses.
    pub(super) fn execute(&mut self, shared: &Shared, bytes: usize) -> Result<&[u64], CloseReason> {
        self.filled_bytes += bytes;
        self.responses.clear();
        let received = &self.buffer[..self.filled_bytes / WORD_BYTES];
        let used_words = execute_all(&shared.closing, received, &mut self.responses)?;
        self.buffer.copy_within(used_words..self.filled_bytes.div_ceil(WORD_BYTES), 0);
        self.filled_bytes -= used_words * WORD_BYTES;
        Ok(&self.responses)
    }
}

/// Executes the peer's frames on this thread until the link ends, and returns the reason.
pub(super) fn run(shared: &Shared) -> CloseReason {
    let mut frames = Frames::new();
    loop {
        let buffered = std::mem::take(&mut frames.filled_bytes);
        let received = receive(shared, &mut frames.buffer, buffered);
        let responses = match received.and_then(|bytes| frames.execute(shared, bytes)) {
            Ok(responses) => responses,
            Err(why) => return why,
        };
        if let Err(e) = (&shared.agent).write_all(bytemuck::cast_slice(responses)) {
            return CloseReason::of_io(e, CloseReason::Stuck(shared.silence_max));
        }
    }
}

/// Receives more of the frame that starts in the first `filled_bytes` of `buffer`. Returns the bytes now in `buffer`.
fn receive(shared: &Shared, buffer: &mut [u64], filled_bytes: usize) -> Result<usize, CloseReason> {
    if let Some(socket) = shared.agent.plaintext_socket()
        && let Some(to) = direct_destination(shared.closing.exports(), &buffer[..filled_bytes / WORD_BYTES])
    {
        return receive_direct(shared, socket, to, buffer, filled_bytes - HEADER_WORDS * WORD_BYTES);
    }
    let unfilled = &mut bytemuck::cast_slice_mut(buffer)[filled_bytes..];
    debug_assert!(!unfilled.is_empty(), "a full buffer holds a complete frame");
    Ok(filled_bytes + received_bytes(shared, (&shared.agent).read(unfilled))?)
}

/// The destination of the frame that `words` start, if it is a large, allowed write into a bulk area.
fn direct_destination<'a>(exports: &'a [Export], words: &[u64]) -> Option<&'a [AtomicU64]> {
    let Ok(Frame::Write { region, at_word, count }) = Frame::decode(*words.first_chunk()?) else {
        return None;
    };
    let export = find(exports, region).ok()?;
    export.extent().allows_write(at_word, count).ok()?;
    (count >= DIRECT_WORDS_MIN && export.region.is_bulk(at_word))
        .then(|| &export.region.words()[at_word..at_word + count])
}

/// Completes a write into `to`, of which `buffer` holds the header and `done` bytes. Returns how many bytes of the
/// following frames are then in `buffer`.
fn receive_direct(
    shared: &Shared,
    socket: &TcpStream,
    to: &[AtomicU64],
    buffer: &mut [u64],
    mut done: usize,
) -> Result<usize, CloseReason> {
    let check_open = || if shared.closing.closed() { Err(CloseReason::Here) } else { Ok(()) };
    check_open()?;
    // The last buffered word may be incomplete. `memory::receive` below overwrites its missing bytes.
    let words = done.div_ceil(WORD_BYTES);
    place(&to[..words], &buffer[HEADER_WORDS..][..words]);
    while done < size_of_val(to) {
        check_open()?;
        done += received_bytes(shared, memory::receive(socket, to, done, &mut buffer[..LOOKAHEAD_WORDS]))?;
    }
    Ok(done - size_of_val(to))
}

/// Interprets the result of one read. An interrupted read has received nothing.
pub(super) fn received_bytes(shared: &Shared, result: io::Result<usize>) -> Result<usize, CloseReason> {
    match result {
        Ok(0) => Err(CloseReason::PeerGone),
        Ok(bytes) => Ok(bytes),
        Err(e) if e.kind() == io::ErrorKind::Interrupted => Ok(0),
        Err(e) => Err(CloseReason::of_io(e, CloseReason::Silent(shared.silence_max))),
    }
}

/// Executes the complete frames in `words`, and returns their total length in words.
fn execute_all(closing: &Closing, words: &[u64], responses: &mut Vec<u64>) -> Result<usize, CloseReason> {
    let mut used = 0;
    while let Some((header, rest)) = words[used..].split_first_chunk() {
        let frame = Frame::decode(*header)?;
        let Some(payload) = rest.get(..frame.payload_words()) else { break };
        // Closing revokes the peer's access, even for frames that are already buffered.
        if closing.closed() {
            return Err(CloseReason::Here);
        }
        execute(closing.exports(), frame, payload, responses)
            .map_err(|refused| Violation::Access(Box::new(refused)))?;
        used += HEADER_WORDS + payload.len();
    }
    Ok(used)
}

/// Executes one frame, if the exports allow it.
///
/// A write starts with a release fence ([`place`]), and a doorbell is a release increment. A thread that acquires the
/// effect of one frame therefore sees the effects of all earlier frames.
fn execute(
    exports: &[Export],
    frame: Frame,
    payload: &[u64],
    responses: &mut Vec<u64>,
) -> Result<(), LinkError> {
    match frame {
        Frame::Write { region, at_word, count } => {
            let export = find(exports, region)?;
            export.extent().allows_write(at_word, count)?;
            place(&export.region.words()[at_word..at_word + count], payload);
        }
        Frame::Ring { region } => {
            let export = find(exports, region)?;
            export.extent().allows_ring()?;
            export.region.ring();
        }
        Frame::Read { region, word } => {
            let export = find(exports, region)?;
            export.extent().allows_read(word)?;
            responses.push(export.region.words()[word].load(Ordering::SeqCst));
        }
    }
    Ok(())
}

fn find(exports: &[Export], id: RegionId) -> Result<&Export, LinkError> {
    exports.iter().find(|export| export.id == id).ok_or(LinkError::NoSuchRegion { region: id })
}
