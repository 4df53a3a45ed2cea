//! The socket to a node: connecting, the handshake with its version check and optional TLS, and framing.

mod progress;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use headwater_protocol::frame::{self, CLIENT, Frame, VERSIONS};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::text::Name;
use headwater_resolver::resolve;
use headwater_security::{HandshakeError, Identity, Stream, negotiate};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use self::progress::Reporting;
pub(crate) use self::progress::{Progress, Step, Watchdog};
use crate::ClientError;
use crate::timing::expiry;

/// A whole set-up may take this many step timeouts, which bounds a peer that trickles bytes. The lookup, TCP, TLS, the
/// preambles and authentication need at most seven.
const STEPS_MAX: u32 = 8;

/// How long one of a name's addresses may be silent before the next is tried as well.
const STAGGER_MAX: Duration = Duration::from_millis(250);

/// The TCP user timeout and keep-alive idle time. A host that loses power does not close its connections.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The capacity added to a full receive buffer.
const READ_BYTES: usize = 64 << 10;

/// A receive buffer that has grown beyond this capacity is replaced once it is nearly empty.
const KEPT_BYTES: usize = 256 << 10;

/// A socket after its handshake.
pub(crate) struct Opened {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    /// An estimate, from the handshake.
    pub(crate) round_trip: Duration,
}

/// Connects to `host:port` and performs the handshake. Each step may take `step_timeout`. Every error is determinate.
///
/// `host` selects one of the name's addresses; by default, the first that responds is used.
pub(crate) async fn open(
    address: &str,
    host: Option<SocketAddr>,
    identity: &Identity,
    step_timeout: Duration,
    progress: Progress,
) -> Result<Opened, ClientError> {
    if !address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok()) {
        return Err(ClientError::InvalidArgument(format!("expected host:port, found {}", Name(address))));
    }
    let steps = progress.subscribe();
    let set_up = async {
        let addresses = match host {
            Some(host) => vec![host],
            None => resolve(address).await?,
        };
        progress.send_replace(Step::Connect);
        let socket = connect_to_any(&addresses, step_timeout).await?;
        progress.send_replace(Step::Handshake(0));
        negotiate(Reporting { socket, progress: Some(progress) }, address, CLIENT, identity).await
    };
    let mut watchdog = Watchdog::new(step_timeout, expiry(step_timeout.saturating_mul(STEPS_MAX)));
    let stream = watchdog.guard(address, steps, set_up).await?.map_err(|error| match error {
        HandshakeError::Io(error) => ClientError::Unreachable { address: address.into(), why: error.to_string() },
        HandshakeError::NotAdmitted(why) => ClientError::NotAdmitted { address: address.into(), why },
        HandshakeError::Stranger(_) => ClientError::NotHeadwater {
            address: address.into(),
            why: format!("is not a Headwater node: {error}. Use a node's `listen` address, not its PostgreSQL or HTTP port"),
        },
        HandshakeError::Version(theirs) => {
            let why = format!(
                "supports protocol {theirs}, but this client supports {VERSIONS}; upgrade the older one"
            );
            ClientError::OtherVersion { address: address.into(), why }
        }
    })?;
    let (reader, writer) = match stream {
        Stream::Plain(stream) => {
            let (reader, writer) = stream.socket.into_split();
            (Reader::Plain(reader), Writer::Plain(writer))
        }
        Stream::Encrypted(mut stream) => {
            stream.get_mut().0.progress = None;
            let (reader, writer) = tokio::io::split(stream);
            (Reader::Encrypted(reader), Writer::Encrypted(writer.into()))
        }
    };
    Ok(Opened { reader, writer, round_trip: watchdog.slowest_step() })
}

type Encrypted = Box<TlsStream<Reporting>>;

pub(crate) enum Reader {
    Plain(OwnedReadHalf),
    Encrypted(ReadHalf<Encrypted>),
}

pub(crate) enum Writer {
    Plain(OwnedWriteHalf),
    /// Locked by the one task that writes.
    Encrypted(tokio::sync::Mutex<WriteHalf<Encrypted>>),
}

impl Writer {
    /// Writes what fits the socket buffer, without blocking. With TLS, it always returns `WouldBlock`.
    pub(crate) fn write_now(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Writer::Plain(socket) => socket.try_write(bytes),
            Writer::Encrypted(_) => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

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

/// The first connection that succeeds. A host that is down does not respond at all, so the attempts overlap: all start
/// within `step_timeout`, and none is cancelled for the next.
async fn connect_to_any(addresses: &[SocketAddr], step_timeout: Duration) -> io::Result<TcpStream> {
    let stagger = STAGGER_MAX.min(step_timeout / addresses.len().max(1) as u32);
    let (mut untried, mut attempts) = (addresses.iter().copied(), FuturesUnordered::new());
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    let stream = loop {
        attempts.extend(untried.next().map(TcpStream::connect));
        let ended = match untried.len() {
            0 => Ok(attempts.next().await),
            _ => timeout(stagger, attempts.next()).await,
        };
        match ended {
            Ok(Some(Ok(stream))) => break stream,
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    };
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
    /// Whether the buffer's allocation exceeds [`KEPT_BYTES`].
    has_grown: bool,
}

impl Frames {
    pub(crate) fn new(socket: Reader) -> Frames {
        Frames { socket, buffer: BytesMut::new(), has_grown: false }
    }

    /// Like [`Frames::next`]; none if no byte arrives during a period of `silence`. A large frame may take many
    /// periods.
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

    /// The next frame, or why the connection failed.
    pub(crate) async fn next(&mut self) -> Result<Frame, String> {
        loop {
            if let Some(frame) =
                frame::split(&mut self.buffer, FRAME_BYTES_MAX).map_err(|malformed| malformed.to_string())?
            {
                // Copy the remaining bytes, which would otherwise keep the large allocation alive.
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
