//! The bytes that a non-blocking socket has not accepted yet.

use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use headwater_security::Wire;
use rustix::io::Errno;
use rustix::net::{SendFlags, send};

use crate::memory::WORD_BYTES;

/// A queue of bytes for one socket. Its owner bounds it, by adding no large payload until it is empty.
#[derive(Default)]
pub(super) struct Backlog {
    /// Empty once all of them are sent.
    bytes: Vec<u8>,
    sent: usize,
    /// Since when the socket has accepted none of them.
    stalled_since: Option<Instant>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds `parts`, encrypted if `wire` has TLS.
    pub(super) fn push(&mut self, wire: &Wire, parts: &[IoSlice<'_>]) -> io::Result<()> {
        wire.encode(parts, &mut self.bytes)
    }

    /// Adds plaintext `words`, of which the socket has already taken `sent` bytes. That is 0 unless this is empty.
    pub(super) fn push_words(&mut self, words: impl Iterator<Item = u64>, sent: usize) {
        debug_assert!(sent == 0 || self.is_empty(), "nothing overtakes the backlog");
        self.sent += sent % WORD_BYTES;
        words.skip(sent / WORD_BYTES).for_each(|word| self.bytes.extend_from_slice(&word.to_le_bytes()));
    }

    /// Sends as much as `socket` accepts, and returns whether that was all. Fails with `TimedOut` once it has accepted
    /// nothing for `timeout`.
    pub(super) fn flush(&mut self, socket: &TcpStream, timeout: Duration) -> io::Result<bool> {
        while self.sent < self.bytes.len() {
            match send(socket, &self.bytes[self.sent..], SendFlags::NOSIGNAL) {
                Ok(sent) => {
                    self.sent += sent;
                    self.stalled_since = None;
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN)
                    if self.stalled_since.get_or_insert_with(Instant::now).elapsed() < timeout =>
                {
                    return Ok(false);
                }
                Err(Errno::AGAIN) => return Err(io::ErrorKind::TimedOut.into()),
                Err(error) => return Err(error.into()),
            }
        }
        self.bytes.clear();
        self.sent = 0;
        Ok(true)
    }
}
