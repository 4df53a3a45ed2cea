//! Reads and writes protocol messages on a client's socket.

mod input;

pub(crate) use input::Incoming;

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use headwater_node::Stop;
use headwater_node::memory::{Account, BufferCharge, SocketMeter};
use headwater_node::pace;
use headwater_protocol::Error;
use pgwire::messages::PgWireBackendMessage;
use pgwire::tokio::server::MaybeTls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::error::{SqlError, sqlstate};
use input::{BUFFER_BYTES, HEADER_BYTES, Input, STEP_BYTES};

/// Grace period for sending the final messages of a closing connection.
pub(crate) const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// The output that is batched before it is sent.
pub(crate) const OUT_BYTES: usize = 64 << 10;
/// The largest output buffer that is kept after a flush.
const KEPT_BYTES: usize = 4 * OUT_BYTES;
/// The largest output buffer that an idle connection keeps.
const IDLE_BYTES: usize = 16 << 10;
/// The largest output buffer that the connection's fixed share covers.
const UNCHARGED_BYTES: usize = 4 << 10;
/// How long a client may make no progress in reading a response, or in sending a large message.
const STALL_MAX: Duration = Duration::from_secs(60);
/// After this long without input, a closing connection assumes that none is in flight.
const QUIET: Duration = Duration::from_millis(50);

/// A client's socket and its buffers.
///
/// Invariant: every wait for the client is in [`Wire::read`] or [`Wire::flush`], and ends if the account is shed.
pub(crate) struct Wire {
    meter: SocketMeter,
    socket: MaybeTls,
    input: Input,
    pub(crate) out: BytesMut,
    /// Where the output that can still be withdrawn starts in `out`. A flush resets it.
    provisional: Option<usize>,
    /// The size of the allocation of `out`, if it exceeds [`UNCHARGED_BYTES`].
    out_charge: BufferCharge,
    /// The size limit of a message.
    pub(crate) message_bytes_max: usize,
    pub(crate) account: Account,
    /// The node's shutdown signal.
    stop: Stop,
}

/// If a read failed because the account was shed, the error for the client.
pub(crate) fn shed_error(error: &io::Error) -> Option<SqlError> {
    let why = error.get_ref()?.downcast_ref::<Error>()?;
    Some(SqlError::new(sqlstate::OUT_OF_MEMORY, why.to_string()))
}

impl Wire {
    pub(crate) fn new(
        socket: MaybeTls,
        input: BytesMut,
        message_bytes_max: usize,
        stop: Stop,
        account: Account,
    ) -> Wire {
        let (input, out_charge) = (Input::new(input, &account), account.charge());
        let meter = match &socket {
            MaybeTls::Plain(socket) => SocketMeter::new(socket, false, &account),
            MaybeTls::Tls(tls) => SocketMeter::new(tls.get_ref().0, true, &account),
            _ => unreachable!("the listener accepts only TCP"),
        };
        Wire {
            meter,
            socket,
            input,
            out: BytesMut::new(),
            provisional: None,
            out_charge,
            message_bytes_max,
            account,
            stop,
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        matches!(self.socket, MaybeTls::Tls(_))
    }

    /// The messages after the first have types.
    pub(crate) fn has_started(&mut self) {
        self.input.has_started();
    }

    /// The next message, if all of it has arrived.
    pub(crate) async fn take(&mut self) -> Option<Incoming> {
        self.input.take(self.message_bytes_max, &self.account).await
    }

    /// Waits for more input. Returns false at its end. Cancel-safe.
    pub(crate) async fn read(&mut self) -> io::Result<bool> {
        if self.out.is_empty() && self.out_charge.bytes() > 0 {
            self.shrink_out(if self.account.is_short() { 0 } else { IDLE_BYTES });
        }
        let is_large = self.input.is_within_long();
        if is_large {
            pace().await;
        }
        let (room, bytes) = self.input.room();
        let mut room = room.limit(bytes);
        tokio::select! {
            biased;
            read = self.socket.read_buf(&mut room) => Ok(read? > 0),
            error = self.meter.stalled() => Err(error),
            why = self.account.until_shed(false) => Err(io::Error::other(why)),
            () = async { sleep(STALL_MAX).await }, if is_large => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Whether the next message that can fail or execute anything is `Sync`. It consumes nothing.
    ///
    /// It waits for input, except after a `Flush`: until then the client can expect no response.
    pub(crate) async fn sync_follows(&mut self) -> io::Result<bool> {
        let (mut at, mut may_wait) = (0, true);
        while at < BUFFER_BYTES {
            match self.input.pending().get(at..at + HEADER_BYTES) {
                Some([b'S', ..]) => return Ok(true),
                Some([kind @ (b'C' | b'H'), length @ ..]) => {
                    may_wait &= *kind == b'C';
                    at += 1 + { length }.get_u32() as usize;
                }
                None if may_wait => may_wait = self.read_ahead().await?,
                _ => break,
            }
        }
        Ok(false)
    }

    /// Whether the next message other than `Describe` executes `portal`. It waits for input, and consumes nothing.
    pub(crate) async fn execute_follows(&mut self, portal: &str) -> io::Result<bool> {
        let mut at = 0;
        while at + portal.len() < BUFFER_BYTES {
            match self.input.pending().get(at..).and_then(<[u8]>::split_first_chunk::<HEADER_BYTES>) {
                Some(([b'D', length @ ..], _)) => at += 1 + length.as_slice().get_u32() as usize,
                Some(([b'E', length @ ..], body))
                    if HEADER_BYTES + body.len() > BUFFER_BYTES.min(length.as_slice().get_u32() as usize) =>
                {
                    return Ok(matches!(body.strip_prefix(portal.as_bytes()), Some([0, ..])));
                }
                Some(([b'E', ..], _)) | None => {
                    if !Box::pin(self.read_ahead()).await? {
                        break;
                    }
                }
                Some(_) => break,
            }
        }
        Ok(false)
    }

    /// Waits for more input. Returns false at its end, or if the node stops.
    async fn read_ahead(&mut self) -> io::Result<bool> {
        let stop = self.stop.clone();
        tokio::select! {
            more = self.read() => more,
            () = stop.stopped() => Ok(false),
        }
    }

    /// Waits for the next message; none at the end.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Incoming>> {
        loop {
            if let Some(incoming) = self.take().await {
                return Ok(Some(incoming));
            }
            if !self.read().await? {
                return Ok(None);
            }
        }
    }

    /// Queues a message.
    pub(crate) fn put(&mut self, message: PgWireBackendMessage) {
        let start = self.out.len();
        if let Err(error) = message.encode(&mut self.out) {
            // Only texts can be too long, and those that quote a client are cut.
            tracing::error!(%error, "cannot encode a PostgreSQL message");
            self.out.truncate(start);
        }
    }

    /// Makes the output from here on provisional, until the next flush or [`Wire::end_provisional`].
    pub(crate) fn start_provisional(&mut self) {
        self.provisional = Some(self.out.len());
    }

    /// Withdraws the provisional output, or makes it final.
    pub(crate) fn end_provisional(&mut self, withdraw: bool) {
        if let Some(start) = self.provisional.take()
            && withdraw
        {
            self.out.truncate(start);
        }
    }

    /// Frees the empty output buffer if it is larger than `kept`.
    fn shrink_out(&mut self, kept: usize) {
        if self.out_charge.bytes() > kept as u64 {
            self.out = BytesMut::new();
            self.out_charge.release();
        }
    }

    /// Sends the queued output. Fails if the client stalls for [`STALL_MAX`], or for [`FAREWELL_MAX`] after the node
    /// has begun to stop.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.provisional = None;
        // `capacity` omits the bytes that were sent, so the largest value seen is the allocation's size.
        if self.out.capacity() > UNCHARGED_BYTES {
            self.out_charge.set(self.out_charge.bytes().max(self.out.capacity() as u64));
        }
        let sends = async {
            while !self.out.is_empty() {
                let step = &self.out[..self.out.len().min(STEP_BYTES)];
                let sent = unless_stalled(&mut self.meter, self.socket.write(step)).await?;
                if sent == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                self.out.advance(sent);
                self.meter.wrote(sent);
                if !self.out.is_empty() {
                    pace().await;
                }
            }
            // TLS may still hold some of it.
            unless_stalled(&mut self.meter, self.socket.flush()).await
        };
        let leaves = async {
            self.stop.stopped().await;
            sleep(FAREWELL_MAX).await;
        };
        tokio::select! {
            biased;
            sent = sends => sent?,
            () = leaves => return Err(io::ErrorKind::TimedOut.into()),
            // The pending response may be that of a committed write, so no error may follow it.
            _ = self.account.until_shed(true) => return Err(io::ErrorKind::OutOfMemory.into()),
        }
        self.shrink_out(KEPT_BYTES);
        Ok(())
    }

    /// Sends a fatal error and closes the connection. It first drains the input, since closing a socket with
    /// unread input resets it, which could discard the error.
    pub(crate) async fn end(mut self, why: SqlError, grace: Duration) -> io::Result<()> {
        self.input.clear();
        self.put(PgWireBackendMessage::ErrorResponse(why.response(true)));
        let closes = async {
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
        timeout(grace, closes).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }
}

async fn unless_stalled<T>(
    meter: &mut SocketMeter,
    write: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::select! {
        biased;
        written = write => written,
        error = meter.stalled() => Err(error),
        () = async { sleep(STALL_MAX).await } => Err(io::ErrorKind::TimedOut.into()),
    }
}

#[cfg(test)]
mod tests {
    use headwater_node::memory::Memory;
    use std::sync::Arc;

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
    async fn an_idle_session_does_not_keep_the_buffer_of_its_largest_response() {
        let ((socket, mut client), memory) = (encrypted().await, Memory::default());
        let mut wire = Wire::new(socket, BytesMut::new(), 0, Stop::default(), memory.reserved_account());
        let (idle, mut received) = (memory.client_bytes().0, vec![0; OUT_BYTES]);
        wire.out.put_bytes(0, OUT_BYTES);
        tokio::try_join!(wire.flush(), client.read_exact(&mut received)).unwrap();
        assert!(memory.client_bytes().0 > idle);
        assert!(timeout(QUIET, wire.read()).await.is_err());
        // The kernel keeps the response until the client's acknowledgement, which can be delayed.
        while wire.meter.has_backlog() {
            assert!(timeout(QUIET, wire.read()).await.is_err());
        }
        assert_eq!(memory.client_bytes().0, idle);
        assert!(!wire.out.try_reclaim(IDLE_BYTES + 1));
    }

    /// What is encrypted is taken at once and held back: only the flush finds out that nobody takes it.
    #[tokio::test]
    async fn a_shutdown_disconnects_a_client_that_does_not_read() {
        let (socket, _client) = encrypted().await;
        let stop = Stop::default();
        stop.stop();
        let mut wire = Wire::new(socket, BytesMut::new(), 0, stop, Memory::default().reserved_account());
        let left = loop {
            wire.out.put_bytes(0, BUFFER_BYTES);
            if let Err(error) = wire.flush().await {
                break error;
            }
        };
        assert_eq!(left.kind(), io::ErrorKind::TimedOut);
    }
}
