//! Encodes writes and doorbells as frames, and sends them with as few copies and system calls as possible.

use std::fs::File;
use std::io::{self, IoSlice, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::sockopt::set_tcp_cork;

use super::Shared;
use super::frame::{FRAME_WORDS_MAX, Frame, HEADER_WORDS};
use crate::error::{CloseReason, LinkError};
use crate::memory::{self, Span, WORD_BYTES};
use crate::transfer::unreadable;
use crate::{Post, Source, Transfer};

/// A payload of up to 8 KiB is copied, so that it is sent in one call with the frames around it.
const COPIED_WORDS_MAX: usize = 1024;
/// The most frames of a transfer that one call sends.
const GATHERED_FRAMES_MAX: usize = 16;

impl Shared {
    /// Fails unless the link is open and the peer allows all of `posts`.
    pub(super) fn check(&self, posts: &[Post<'_>]) -> Result<(), LinkError> {
        self.closing.check()?;
        posts.iter().try_for_each(|post| match *post {
            Post::Write { region, at_word, words } => self.region(region)?.allows_write(at_word, words.len()),
            Post::Ring { region } => self.region(region)?.allows_ring(),
        })
    }

    /// Sends operations that have passed [`Shared::check`]. `frames` is the buffer in the locked `posting` mutex.
    pub(super) fn send_posts<'a>(
        &self,
        frames: &mut Vec<u64>,
        posts: impl IntoIterator<Item = Post<'a>>,
    ) -> Result<(), LinkError> {
        self.encode(frames, posts, |frames, payload| self.send(frames, payload))?;
        self.send(frames, &[])
    }

    /// Appends the frames of `posts` to `frames`, but passes each large payload to `large`.
    fn encode<'a>(
        &self,
        frames: &mut Vec<u64>,
        posts: impl IntoIterator<Item = Post<'a>>,
        large: impl Fn(&mut Vec<u64>, &[u64]) -> Result<(), LinkError>,
    ) -> Result<(), LinkError> {
        for post in posts {
            match post {
                Post::Write { region, at_word, words } => {
                    for (i, payload) in words.chunks(FRAME_WORDS_MAX).enumerate() {
                        let at_word = at_word + i * FRAME_WORDS_MAX;
                        frames.extend(Frame::Write { region, at_word, count: payload.len() }.encode());
                        if payload.len() <= COPIED_WORDS_MAX {
                            self.stage(frames, payload);
                        } else {
                            large(frames, payload)?;
                        }
                    }
                }
                Post::Ring { region } => frames.extend(Frame::Ring { region }.encode()),
            }
        }
        Ok(())
    }

    /// Sends `frames` and then `payload`. `frames` is the buffer in the locked `posting` mutex.
    pub(super) fn send(&self, frames: &mut Vec<u64>, payload: &[u64]) -> Result<(), LinkError> {
        debug_assert!(self.posting.is_locked(), "frames are sent under the posting lock");
        self.closing.check()?;
        self.send_bytes([bytemuck::cast_slice(frames), bytemuck::cast_slice(payload)])?;
        frames.clear();
        Ok(())
    }

    /// Sends `transfer`, followed by `then`. The caller has checked both against the peer's exports.
    pub(super) fn send_transfer(
        &self,
        transfer: Transfer<'_>,
        then: &[Post<'_>],
        buffer: &mut Vec<u64>,
    ) -> Result<(), LinkError> {
        let Some(socket) = self.out.plaintext_socket() else {
            // TLS encrypts in user space and needs input that does not change, so copy the source first.
            let write = transfer.buffered(buffer)?;
            self.count_staged(transfer.source.words() * WORD_BYTES);
            return self
                .send_posts(&mut self.posting.lock(), [write].into_iter().chain(then.iter().copied()));
        };
        let mut frames = self.posting.lock();
        match transfer.source {
            Source::Memory(memory) => {
                self.encode(&mut frames, then.iter().copied(), |frames, payload| {
                    self.stage(frames, payload);
                    Ok(())
                })?;
                self.send_memory(socket, transfer, memory, &frames)?;
                frames.clear();
                Ok(())
            }
            Source::File { file, offset, words } => {
                // Without the cork, every header and every end of a frame would be a short packet.
                set_tcp_cork(socket, true).map_err(|error| self.fail(error.into()))?;
                for first in (0..words).step_by(FRAME_WORDS_MAX) {
                    let count = FRAME_WORDS_MAX.min(words - first);
                    self.send_bytes([bytemuck::cast_slice(&header(transfer, first, count))])?;
                    let offset = offset + (first * WORD_BYTES) as u64;
                    self.send_file(socket, file, offset, count * WORD_BYTES, buffer)?;
                }
                self.send_posts(&mut frames, then.iter().copied())?;
                set_tcp_cork(socket, false).map_err(|error| self.fail(error.into()))
            }
        }
    }

    /// Sends `memory` as frames and then `trailer`, in one call per [`GATHERED_FRAMES_MAX`] frames.
    fn send_memory(
        &self,
        socket: &TcpStream,
        transfer: Transfer<'_>,
        memory: &[AtomicU64],
        trailer: &[u64],
    ) -> Result<(), LinkError> {
        let mut sent = 0;
        loop {
            let first = sent;
            let end = memory.len().min(sent + GATHERED_FRAMES_MAX * FRAME_WORDS_MAX);
            let mut headers = [[0; HEADER_WORDS]; GATHERED_FRAMES_MAX];
            let mut spans = [Span::private(&[]); 2 * GATHERED_FRAMES_MAX + 1];
            let mut used = 0;
            for (slot, payload) in headers.iter_mut().zip(memory[sent..end].chunks(FRAME_WORDS_MAX)) {
                *slot = header(transfer, sent, payload.len());
                (spans[used], spans[used + 1]) = (Span::private(slot), Span::shared(payload));
                (sent, used) = (sent + payload.len(), used + 2);
            }
            let is_last = sent == memory.len();
            let trailer = if is_last { trailer } else { &[] };
            spans[used] = Span::private(trailer);
            let mut rest = &mut spans[..=used];
            Span::advance(&mut rest, 0);
            let mut backlog = self.backlog.as_ref().map(Mutex::lock);
            let mut accepted = 0;
            while !rest.is_empty() && backlog.as_ref().is_none_or(|backlog| backlog.is_empty()) {
                let Some(bytes) = self.attempt(|| memory::send(socket, rest))? else { break };
                Span::advance(&mut rest, bytes);
                accepted += bytes;
            }
            if let Some(backlog) = backlog.as_mut().filter(|_| !rest.is_empty()) {
                let words = framed(transfer, first, &memory[first..end]).chain(trailer.iter().copied());
                backlog.push_words(words, accepted);
                self.count_staged(size_of_val(&memory[first..end]).saturating_sub(accepted));
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Sends one frame's payload from the page cache.
    fn send_file(
        &self,
        socket: &TcpStream,
        file: &File,
        mut offset: u64,
        bytes: usize,
        buffer: &mut Vec<u64>,
    ) -> Result<(), LinkError> {
        let mut left = bytes;
        while left > 0 {
            let sent = if self.backlog.as_ref().is_none_or(|backlog| backlog.lock().is_empty()) {
                self.sends.fetch_add(1, Ordering::Relaxed);
                rustix::fs::sendfile(socket, file, Some(&mut offset), left)
            } else {
                Err(Errno::AGAIN)
            };
            match sent {
                Ok(sent @ 1..) => left -= sent,
                Err(Errno::INTR) => {}
                Err(error @ (Errno::AGAIN | Errno::TIMEDOUT)) if self.backlog.is_none() => {
                    return Err(self.fail(error.into()));
                }
                // Fall back to a read and a send. That works on a file system without `sendfile`, lets the backlog keep
                // what a full socket does not accept, and otherwise shows whether the file or the socket has failed.
                Ok(0) | Err(_) => {
                    buffer.resize(left.div_ceil(WORD_BYTES), 0);
                    let rest = &mut bytemuck::cast_slice_mut(buffer)[..left];
                    if let Err(error) = file.read_exact_at(rest, offset) {
                        // The frame's header is already sent, so the stream is unusable without the payload.
                        let (kind, error) = (error.kind(), unreadable(error));
                        self.close(CloseReason::Io(io::Error::new(kind, error.clone()).into()));
                        return Err(error);
                    }
                    self.count_staged(left);
                    return self.send_bytes([rest]);
                }
            }
        }
        Ok(())
    }

    fn send_bytes<const N: usize>(&self, parts: [&[u8]; N]) -> Result<(), LinkError> {
        let mut parts = parts.map(IoSlice::new);
        if let Some(backlog) = &self.backlog {
            backlog.lock().push(&self.out, &parts).map_err(|error| self.fail(error))?;
            return self.flush().map(drop);
        }
        let mut rest = &mut parts[..];
        while rest.iter().any(|part| !part.is_empty()) {
            let bytes = self.attempt(|| (&self.out).write_vectored(rest))?;
            IoSlice::advance_slices(&mut rest, bytes.unwrap_or_default());
        }
        Ok(())
    }

    /// See [`Link::flush`](crate::Link::flush).
    pub(super) fn flush(&self) -> Result<bool, LinkError> {
        self.closing.check()?;
        let backlog = self.backlog.as_ref().map(Mutex::lock);
        let Some(mut backlog) = backlog.filter(|backlog| !backlog.is_empty()) else { return Ok(true) };
        self.sends.fetch_add(1, Ordering::Relaxed);
        backlog.flush(self.out.socket(), self.silence_max).map_err(|error| self.fail(error))
    }

    /// Makes one send call, and returns the bytes that it sent, or `None` if a non-blocking socket is full. A failure
    /// closes the link.
    fn attempt(&self, send: impl FnOnce() -> io::Result<usize>) -> Result<Option<usize>, LinkError> {
        self.sends.fetch_add(1, Ordering::Relaxed);
        match send() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(Some(0)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && self.backlog.is_some() => Ok(None),
            sent => sent.map(Some).map_err(|error| self.fail(error)),
        }
    }

    fn fail(&self, error: io::Error) -> LinkError {
        self.close(CloseReason::of_io(error, CloseReason::Stuck(self.silence_max)))
    }

    fn stage(&self, frames: &mut Vec<u64>, payload: &[u64]) {
        frames.extend_from_slice(payload);
        self.count_staged(size_of_val(payload));
    }

    fn count_staged(&self, bytes: usize) {
        self.staged_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// The header of the frame that carries `count` words of `transfer`, from its word `first` on.
fn header(transfer: Transfer<'_>, first: usize, count: usize) -> [u64; HEADER_WORDS] {
    Frame::Write { region: transfer.region, at_word: transfer.at_word + first, count }.encode()
}

/// The frames that carry `memory`, which is the part of `transfer` from its word `first` on.
fn framed<'a>(
    transfer: Transfer<'a>,
    first: usize,
    memory: &'a [AtomicU64],
) -> impl Iterator<Item = u64> + 'a {
    memory.chunks(FRAME_WORDS_MAX).enumerate().flat_map(move |(frame, payload)| {
        let header = header(transfer, first + frame * FRAME_WORDS_MAX, payload.len());
        header.into_iter().chain(payload.iter().map(|word| word.load(Ordering::Relaxed)))
    })
}
