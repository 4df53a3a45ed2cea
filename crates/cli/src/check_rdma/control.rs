//! The control connection, which keeps the two hosts in lockstep. Each message is one line of JSON.

use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;

const MESSAGE_BYTES_MAX: usize = 16 << 10;

pub(super) struct Control {
    stream: BufReader<TcpStream>,
    pub(super) local: SocketAddr,
    pub(super) peer: SocketAddr,
    /// The limit for receiving one message.
    pub(super) timeout: Duration,
}

impl Control {
    pub(super) fn new(stream: TcpStream, timeout: Duration) -> io::Result<Control> {
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(timeout))?;
        // A dual-stack socket reports IPv4 addresses in IPv6 form.
        let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        let (local, peer) = (canonical(stream.local_addr()?), canonical(stream.peer_addr()?));
        Ok(Control { stream: BufReader::new(stream), local, peer, timeout })
    }

    pub(super) fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        self.stream.get_mut().write_all(&line)
    }

    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let deadline = Instant::now() + self.timeout;
        let mut line = Vec::new();
        while line.last() != Some(&b'\n') {
            if line.len() > MESSAGE_BYTES_MAX {
                return Err(io::Error::new(ErrorKind::InvalidData, "the message is too long"));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let message = format!("no response within {}", humantime::format_duration(self.timeout));
                return Err(io::Error::new(ErrorKind::TimedOut, message));
            }
            self.stream.get_ref().set_read_timeout(Some(left))?;
            let bytes = match self.stream.fill_buf() {
                Ok([]) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the peer disconnected")),
                Ok(bytes) => bytes,
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => continue,
                Err(e) => return Err(e),
            };
            let used = bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |end| end + 1);
            line.extend_from_slice(&bytes[..used]);
            self.stream.consume(used);
        }
        serde_json::from_slice(&line)
            .map_err(|error| io::Error::new(ErrorKind::InvalidData, format!("invalid message: {error}")))
    }

    /// Sends `ours`, and receives the peer's message of the same type.
    pub(super) fn exchange<T: Serialize + DeserializeOwned>(&mut self, ours: &T) -> io::Result<T> {
        self.send(ours)?;
        self.receive()
    }
}
