//! The socket to a node: connecting, the handshake with its version check and optional TLS, and framing.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use headwater_protocol::frame::{self, CLIENT, Frame, VERSIONS};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::text::Name;
use headwater_security::{GreetingError, Identity, Stream, negotiate};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsStream;

use crate::ClientError;

/// How long a host may be silent while it owes an acknowledgement, before the connection counts as lost: a host that lost
/// its power ends no connection.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Room made for the next read of the socket, bytes.
const READ_BYTES: usize = 64 << 10;

/// Room that is kept between two frames, bytes.
const KEPT_BYTES: usize = 256 << 10;

/// The moment `deadline` from now; a year for one that is further away.
pub(crate) fn expiry(deadline: Duration) -> Instant {
    Instant::now() + deadline.min(Duration::from_secs(365 * 86_400))
}

/// Connects to `host:port` and performs the handshake. Also returns the negotiated version. Every error is determinate.
pub(crate) async fn open(
    address: &str,
    identity: &Identity,
    expires: Instant,
) -> Result<(Reader, Writer, u16), ClientError> {
    if !address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok()) {
        return Err(ClientError::InvalidArgument(format!("expected host:port, found {}", Name(address))));
    }
    let unreachable = |why: String| ClientError::Unreachable { address: address.into(), why };
    let stream = timeout_at(expires, connect(address, expires))
        .await
        .map_err(|_| unreachable("the connection timed out".into()))?
        .map_err(|e| unreachable(e.to_string()))?;
    let greeted = timeout_at(expires, negotiate(stream, address, CLIENT, identity))
        .await
        .map_err(|_| unreachable("the handshake timed out".into()))?;
    let (stream, version) = greeted.map_err(|error| match error {
        GreetingError::Io(error) => unreachable(error.to_string()),
        GreetingError::NotAdmitted(why) => ClientError::NotAdmitted { address: address.into(), why },
        GreetingError::Stranger(_) => ClientError::NotHeadwater {
            address: address.into(),
            why: format!("is not a Headwater node: {error}. Use a node's `listen` address, not its PostgreSQL or HTTP port"),
        },
        GreetingError::Version(theirs) => {
            let why = format!(
                "supports protocol {theirs}, but this client supports {VERSIONS}; upgrade the older one"
            );
            ClientError::NotHeadwater { address: address.into(), why }
        }
    })?;
    Ok(match stream {
        Stream::Plain(stream) => {
            let (reader, writer) = stream.into_split();
            (Reader::Plain(reader), Writer::Plain(writer), version)
        }
        Stream::Encrypted(stream) => {
            let (reader, writer) = tokio::io::split(stream);
            (Reader::Encrypted(reader), Writer::Encrypted(writer.into()), version)
        }
    })
}

type Encrypted = Box<TlsStream<TcpStream>>;

/// The half of a connection on which answers come.
pub(crate) enum Reader {
    Plain(OwnedReadHalf),
    Encrypted(ReadHalf<Encrypted>),
}

/// The half on which requests go.
pub(crate) enum Writer {
    Plain(OwnedWriteHalf),
    /// Locked by the one task that writes.
    Encrypted(tokio::sync::Mutex<WriteHalf<Encrypted>>),
}

impl Writer {
    /// Writes what the socket takes at once; by TLS nothing, as that is left to [`Writer::write_all`].
    pub(crate) fn write_now(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Writer::Plain(socket) => socket.try_write(bytes),
            Writer::Encrypted(_) => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Writes all of it.
    pub(crate) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        let socket = match self {
            Writer::Plain(socket) => socket,
            Writer::Encrypted(stream) => {
                let mut stream = stream.lock().await;
                stream.write_all(bytes).await?;
                return stream.flush().await;
            }
        };
        while !bytes.is_empty() {
            socket.writable().await?;
            match socket.try_write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

async fn connect(address: &str, expires: Instant) -> io::Result<TcpStream> {
    let addresses: Vec<_> = lookup_host(address).await?.collect();
    connect_to_any(&addresses, expires).await
}

/// Each address gets its share of the time, because a host that is down does not respond at all.
async fn connect_to_any(addresses: &[SocketAddr], expires: Instant) -> io::Result<TcpStream> {
    let mut connected = Err(io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address"));
    for (tried, address) in addresses.iter().enumerate() {
        let left = expires.saturating_duration_since(Instant::now());
        let share = left / (addresses.len() - tried) as u32;
        connected = match timeout(share, TcpStream::connect(address)).await {
            Ok(connected) => connected,
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the connection timed out")),
        };
        if connected.is_ok() {
            break;
        }
    }
    let stream = connected?;
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    socket.set_tcp_user_timeout(Some(SILENCE_MAX))?;
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(SILENCE_MAX).with_interval(SILENCE_MAX / 4).with_retries(4),
    )?;
    Ok(stream)
}

/// The frames that a node sends.
pub(crate) struct Frames {
    socket: Reader,
    buffer: BytesMut,
    /// It has more room than is kept.
    has_grown: bool,
}

impl Frames {
    pub(crate) fn new(socket: Reader) -> Frames {
        Frames { socket, buffer: BytesMut::new(), has_grown: false }
    }

    /// Like [`Frames::next`]; none if no byte arrives during a period of `silence`. A large frame may take many periods.
    pub(crate) async fn next_unless_silent(&mut self, silence: Duration) -> Option<Result<Frame, String>> {
        loop {
            let received = self.buffer.len();
            match timeout(silence, self.next()).await {
                Ok(frame) => return Some(frame),
                Err(_) if self.buffer.len() == received => return None,
                Err(_) => {}
            }
        }
    }

    /// The next frame; or why there is none any more.
    pub(crate) async fn next(&mut self) -> Result<Frame, String> {
        loop {
            if let Some(frame) =
                frame::split(&mut self.buffer, FRAME_BYTES_MAX).map_err(|malformed| malformed.to_string())?
            {
                // What is left would hold all of it.
                if self.has_grown && self.buffer.len() < READ_BYTES {
                    (self.buffer, self.has_grown) = (BytesMut::from(&self.buffer[..]), false);
                }
                return Ok(frame);
            }
            if self.buffer.capacity() == self.buffer.len() {
                self.buffer.reserve(READ_BYTES);
            }
            self.has_grown |= self.buffer.capacity() > KEPT_BYTES;
            let read = match &mut self.socket {
                Reader::Plain(socket) => socket.read_buf(&mut self.buffer).await,
                Reader::Encrypted(stream) => stream.read_buf(&mut self.buffer).await,
            };
            if read.map_err(|e| e.to_string())? == 0 {
                return Err("the node closed it".into());
            }
        }
    }
}

#[cfg(test)]
mod tests;
