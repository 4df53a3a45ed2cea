//! A socket that follows its connection to the session threads, and fails if the connection is shed.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, FutureExt};
use headwater_node::memory::SocketMeter;
use headwater_protocol::Error;
use headwater_security::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::peer::Peer;

pub(super) struct Socket {
    /// Set once the session threads' runtime drives the socket.
    meter: Option<SocketMeter>,
    stream: Stream<TcpStream>,
    peer: Arc<Peer>,
    /// Set while a write is blocked (C4).
    shed: Option<BoxFuture<'static, Error>>,
}

impl Socket {
    pub(super) fn new(stream: Stream<TcpStream>, peer: Arc<Peer>) -> Socket {
        Socket { meter: None, stream, peer, shed: None }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut Stream<TcpStream>>> {
        if self.meter.is_none() && self.peer.has_moved() {
            let is_encrypted = matches!(self.stream, Stream::Encrypted(_));
            let socket = match &mut self.stream {
                Stream::Plain(socket) => socket,
                Stream::Encrypted(tls) => tls.get_mut().0,
            };
            // The duplicate registers with the current runtime.
            *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
            self.meter = self.peer.account().map(|account| SocketMeter::new(socket, is_encrypted, account));
        }
        Ok(Pin::new(&mut self.stream))
    }

    /// Hyper writes or flushes whenever its task runs, so both call this.
    fn poll_meter(&mut self, cx: &mut Context<'_>, written: usize) -> io::Result<()> {
        let Some(meter) = &mut self.meter else { return Ok(()) };
        meter.wrote(written);
        if let Poll::Ready(error) = meter.poll_stalled(cx) { Err(error) } else { Ok(()) }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = match self.stream()?.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, parts),
            Stream::Encrypted(tls) => Pin::new(tls).poll_write_vectored(cx, parts),
        };
        self.poll_meter(cx, if let Poll::Ready(Ok(bytes)) = written { bytes } else { 0 })?;
        let Some(account) = self.peer.account().filter(|_| written.is_pending()).cloned() else {
            self.shed = None;
            return written;
        };
        let shed =
            self.shed.get_or_insert_with(|| async move { account.until_shed(true).await }.fuse().boxed());
        shed.poll_unpin(cx).map(|error| Err(io::Error::other(error)))
    }

    /// Otherwise Hyper would copy each body into a buffer that is not charged and never shrinks.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_meter(cx, 0)?;
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
    }
}
