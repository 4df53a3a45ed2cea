//! Reads and writes protocol messages on a client's socket.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use headwater_node::Stop;
use headwater_node::memory::{Account, BufferCharge};
use pgwire::messages::{DecodeContext, PgWireBackendMessage, PgWireFrontendMessage, ProtocolVersion};
use pgwire::tokio::server::MaybeTls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::error::{SqlError, sqlstate};

/// Grace period for sending the final messages of a closing connection.
pub(crate) const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// Room made before each read.
const READ_BYTES: usize = 16 << 10;
/// Bytes of answers that are put together before they are sent.
pub(crate) const OUT_BYTES: usize = 64 << 10;
/// Room that is kept between two messages or answers.
const KEPT_BYTES: usize = 4 * OUT_BYTES;
/// How long a client may take nothing at all of what waits for it; once the node stops, all of it must be taken within [`FAREWELL_MAX`].
const STALL_MAX: Duration = Duration::from_secs(60);

/// Somebody from whom nothing has come for so long has nothing under way.
const QUIET: Duration = Duration::from_millis(50);

/// A message's type and its length, which counts itself.
const HEADER_BYTES: usize = 5;

/// A client's socket.
///
/// Bytes are read before what they announce is believed: `input` grows with what has come, never with what is said to come.
pub(crate) struct Wire {
    socket: MaybeTls,
    input: BytesMut,
    /// It has more room than is kept.
    has_grown: bool,
    pub(crate) out: BytesMut,
    context: DecodeContext,
    /// Bytes that a message may have.
    pub(crate) message_bytes_max: usize,
    /// Bytes still to come of a message that was too long.
    pass_over: usize,
    /// Covers a large message from its arrival until it has been processed.
    charge: BufferCharge,
    pub(crate) account: Account,
    /// The node's.
    stop: Stop,
}

/// What comes from a client.
pub(crate) enum Incoming {
    /// A message, and how long it was.
    Message(PgWireFrontendMessage, usize),
    /// A message of that type that is too long, or for which the node has no memory. It is skipped.
    Refused(u8, SqlError),
    /// Bytes that are no message: nothing that follows can be read.
    Garbled(String),
}

impl Wire {
    pub(crate) fn new(
        socket: MaybeTls,
        input: BytesMut,
        message_bytes_max: usize,
        stop: Stop,
        account: Account,
    ) -> Wire {
        // The first message has no type; encryption is agreed on before this.
        let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        context.awaiting_frontend_ssl = false;
        let (has_grown, out) = (false, BytesMut::new());
        Wire {
            socket,
            input,
            has_grown,
            out,
            context,
            message_bytes_max,
            pass_over: 0,
            charge: account.charge(),
            account,
            stop,
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        matches!(self.socket, MaybeTls::Tls(_))
    }

    /// The messages after the first have types.
    pub(crate) fn has_started(&mut self) {
        self.context.awaiting_frontend_startup = false;
    }

    /// The next message, if all of it has come.
    pub(crate) fn take(&mut self) -> Option<Incoming> {
        let passed = self.pass_over.min(self.input.len());
        self.input.advance(passed);
        self.pass_over -= passed;
        let mut bytes = 0;
        if !self.context.awaiting_frontend_startup {
            if self.input.len() < HEADER_BYTES {
                return None;
            }
            let (kind, length) = (self.input[0], (&self.input[1..]).get_u32() as usize);
            if let Err(why) = self.admit(length) {
                self.pass_over = length + 1;
                return Some(Incoming::Refused(kind, why));
            }
            bytes = length;
        }
        match PgWireFrontendMessage::decode(&mut self.input, &self.context) {
            Ok(message) => message.map(|message| Incoming::Message(message, bytes)),
            Err(error) => Some(Incoming::Garbled(error.to_string())),
        }
    }

    /// Checks the next message's length, and charges the part of it that has arrived.
    fn admit(&mut self, length: usize) -> Result<(), SqlError> {
        if length > self.message_bytes_max {
            let why = format!("message exceeds the limit of {} bytes", self.message_bytes_max);
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, why));
        }
        let arrived = length.min(self.input.len());
        if arrived > KEPT_BYTES {
            // The input buffer has up to twice its size, and decoding copies it twice.
            self.charge.raise_to(4 * arrived as u64)?;
        }
        Ok(())
    }

    /// Reads what there is; false at the end.
    pub(crate) async fn read(&mut self) -> io::Result<bool> {
        if self.has_grown && self.input.is_empty() {
            (self.input, self.has_grown) = (BytesMut::new(), false);
            self.charge.release();
        }
        self.input.reserve(READ_BYTES);
        // Once something is taken off it, it does not say any more how much it holds.
        self.has_grown |= self.input.capacity() > KEPT_BYTES;
        let is_large = self.input.len() > KEPT_BYTES;
        let read = self.socket.read_buf(&mut self.input);
        // A large message that stalls would keep others out.
        Ok(if is_large { timeout(STALL_MAX, read).await?? } else { read.await? } > 0)
    }

    /// Whether the next message that can fail or execute anything is `Sync`. It consumes nothing.
    ///
    /// It waits for input, except after a `Flush`: until then the client can expect no response.
    pub(crate) async fn sync_follows(&mut self) -> io::Result<bool> {
        let (mut at, mut may_wait) = (0, true);
        while at < READ_BYTES {
            match self.input.get(at..at + HEADER_BYTES) {
                Some([b'S', ..]) => return Ok(true),
                Some([kind @ (b'C' | b'H'), length @ ..]) => {
                    may_wait &= *kind == b'C';
                    at += 1 + { length }.get_u32() as usize;
                }
                None if may_wait => {
                    let stop = self.stop.clone();
                    tokio::select! {
                        more = self.read() => may_wait = more?,
                        () = stop.stopped() => break,
                    }
                }
                _ => break,
            }
        }
        Ok(false)
    }

    /// Waits for the next message; none at the end.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Incoming>> {
        loop {
            if let Some(incoming) = self.take() {
                return Ok(Some(incoming));
            }
            if !self.read().await? {
                return Ok(None);
            }
        }
    }

    /// Puts a message to those that wait.
    pub(crate) fn put(&mut self, message: PgWireBackendMessage) {
        let start = self.out.len();
        if let Err(error) = message.encode(&mut self.out) {
            // Only texts can be too long, and those that quote a client are cut.
            tracing::error!(%error, "cannot encode a PostgreSQL message");
            self.out.truncate(start);
        }
    }

    /// Sends what waits, unless the client takes nothing for too long, or the node stops and he does not take all of it soon.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        let sends = async {
            while self.out.has_remaining() {
                if timeout(STALL_MAX, self.socket.write_buf(&mut self.out)).await?? == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
            }
            // Encrypted, some of it may not be sent yet.
            timeout(STALL_MAX, self.socket.flush()).await?
        };
        let leaves = async {
            self.stop.stopped().await;
            sleep(FAREWELL_MAX).await;
        };
        tokio::select! {
            biased;
            sent = sends => sent?,
            () = leaves => return Err(io::ErrorKind::TimedOut.into()),
        }
        if self.out.capacity() > KEPT_BYTES {
            self.out = BytesMut::new();
        }
        Ok(())
    }

    /// Says why the connection ends, and ends it. What still comes is read, as a connection that is closed over it could take the answer with it.
    pub(crate) async fn end(mut self, why: SqlError, patience: Duration) -> io::Result<()> {
        self.put(PgWireBackendMessage::ErrorResponse(why.response(true)));
        let farewell = async {
            self.flush().await?;
            self.socket.shutdown().await?;
            while let Ok(read) = timeout(QUIET, self.read()).await {
                self.input.clear();
                if !read? {
                    break;
                }
            }
            Ok(())
        };
        timeout(patience, farewell).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }
}

#[cfg(test)]
mod tests {
    use headwater_node::memory::Memory;
    use std::sync::Arc;

    use bytes::BufMut;
    use futures_util::FutureExt;
    use rustls::crypto::aws_lc_rs::default_provider;
    use rustls::pki_types::{PrivateKeyDer, ServerName};
    use rustls::{ClientConfig, RootCertStore, ServerConfig};
    use tokio::net::{TcpListener, TcpStream};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    /// Two ends of an encrypted connection: the node's, and its client's.
    async fn encrypted() -> (MaybeTls, tokio_rustls::client::TlsStream<TcpStream>) {
        let rcgen::CertifiedKey { cert, signing_key } =
            rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (provider, mut roots) = (Arc::new(default_provider()), RootCertStore::empty());
        roots.add(cert.der().clone()).unwrap();
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![cert.der().clone()],
                PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap(),
            )
            .unwrap();
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (from, _) = listener.accept().await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let (server, client) = tokio::join!(
            TlsAcceptor::from(Arc::new(server)).accept(from),
            TlsConnector::from(Arc::new(client)).connect(name, to)
        );
        (MaybeTls::Tls(Box::new(server.unwrap())), client.unwrap())
    }

    #[tokio::test]
    async fn an_idle_session_does_not_keep_the_room_of_its_largest_message() {
        const STATEMENT_BYTES: usize = 4 << 20;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let mut wire = Wire::new(
            MaybeTls::Plain(socket),
            BytesMut::new(),
            2 * STATEMENT_BYTES,
            Stop::default(),
            Memory::default().reserved_account(),
        );
        wire.has_started();
        let sends = async {
            client.write_u8(b'Q').await.unwrap();
            client.write_u32(STATEMENT_BYTES as u32 + 5).await.unwrap();
            client.write_all(&vec![b' '; STATEMENT_BYTES]).await.unwrap();
            client.write_u8(0).await.unwrap();
        };
        let (message, ()) = tokio::join!(wire.next(), sends);
        assert!(matches!(message.unwrap(), Some(Incoming::Message(PgWireFrontendMessage::Query(_), _))));
        assert!(wire.next().now_or_never().is_none());
        // What a buffer has left behind it counts again once it is wanted.
        wire.input.reserve(READ_BYTES + 1);
        assert!(wire.input.capacity() <= KEPT_BYTES, "{}", wire.input.capacity());
    }

    /// What is encrypted is taken at once and held back: only the flush finds out that nobody takes it.
    #[tokio::test]
    async fn a_node_that_stops_leaves_whoever_takes_nothing() {
        let (socket, _client) = encrypted().await;
        let stop = Stop::default();
        stop.stop();
        let mut wire = Wire::new(socket, BytesMut::new(), 0, stop, Memory::default().reserved_account());
        let left = loop {
            wire.out.put_bytes(0, READ_BYTES);
            if let Err(error) = wire.flush().await {
                break error;
            }
        };
        assert_eq!(left.kind(), io::ErrorKind::TimedOut);
    }
}
