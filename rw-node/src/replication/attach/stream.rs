//! The connection of a replication handshake.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::replication::{STEP_MAX, receive};
use headwater_security::{Access, Wire};
use serde::de::DeserializeOwned;

/// How long an RO may take to allocate its ring buffer.
const RING_ALLOCATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Its kind limits the transports that the peer can request.
pub(crate) enum Stream {
    Tcp(Wire),
    Unix(UnixStream),
    /// From an embedded replica, with the socket on which it may continue over shared memory.
    Embedded(Wire, Option<UnixListener>),
}

impl Stream {
    /// The rights of the connection's user, if they can be revoked.
    pub(super) fn access(&self) -> Option<Arc<Access>> {
        match self {
            Stream::Tcp(wire) | Stream::Embedded(wire, _) => wire.access(),
            Stream::Unix(_) => None,
        }
    }

    pub(super) fn set_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) | Stream::Embedded(stream, _) => {
                stream.socket().set_read_timeout(timeout)?;
                stream.socket().set_write_timeout(timeout)
            }
            Stream::Unix(stream) => {
                stream.set_read_timeout(timeout)?;
                stream.set_write_timeout(timeout)
            }
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) | Stream::Embedded(stream, _) => stream.read(buffer),
            Stream::Unix(stream) => stream.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) | Stream::Embedded(stream, _) => stream.write(bytes),
            Stream::Unix(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The message after the welcome, of up to `bytes_max`. `None` if the peer only wanted the welcome.
pub(super) fn next_request<M: DeserializeOwned>(
    stream: &mut Stream,
    bytes_max: u64,
) -> io::Result<Option<M>> {
    // The peer first allocates its ring buffer, which can have many GiB.
    stream.set_timeout(Some(RING_ALLOCATION_TIMEOUT))?;
    let request = receive(&mut stream.take(bytes_max));
    stream.set_timeout(Some(STEP_MAX))?;
    match request {
        Err(error) if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::WouldBlock) => {
            Ok(None)
        }
        request => request.map(Some),
    }
}
