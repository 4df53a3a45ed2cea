//! Opens links between the two hosts. The client always connects, so only the listener needs open ports.

use std::error::Error;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use headwater_attach::RdmaFault;
use headwater_protocol::rdma_fallback::RdmaFallback;
use headwater_rdma::verbs::{self, Request, Side, resolve_route};
use headwater_rdma::{Export, Link, tcp};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use uuid::Uuid;

use super::side::Limits;
use super::{Host, Transport};

/// How long a new connection may take to present the token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type SetupError = Box<dyn Error>;

/// Every connection presents the client's random token, so the listener serves no other peer.
pub(super) struct Links {
    token: [u8; verbs::TOKEN_BYTES],
    tcp: Tcp,
    /// Set once the hosts have chosen their devices.
    pub(super) rdma: Option<Rdma>,
}

enum Tcp {
    Connect(SocketAddr),
    Accept { listener: TcpListener, control: TcpStream },
}

/// This host's end of the RDMA connections.
pub(super) enum Rdma {
    Connect { from: IpAddr, to: SocketAddr, tos: Option<u8>, peer_mtu: Option<u32> },
    Accept(verbs::Listener),
}

impl Links {
    pub(super) fn client(listener: SocketAddr, token: Uuid) -> Links {
        Links { token: token.into_bytes(), tcp: Tcp::Connect(listener), rdma: None }
    }

    /// `listener` must be non-blocking. `control` is the control connection, which closes if the client exits.
    pub(super) fn listener(listener: TcpListener, control: TcpStream, token: Uuid) -> Links {
        Links { token: token.into_bytes(), tcp: Tcp::Accept { listener, control }, rdma: None }
    }

    pub(super) fn host(&self) -> Host {
        match self.tcp {
            Tcp::Connect(_) => Host::Client,
            Tcp::Accept { .. } => Host::Listener,
        }
    }

    /// Opens a link. Both hosts call this.
    pub(super) fn open(
        &self,
        transport: Transport,
        exports: Vec<Export>,
        limits: Limits,
    ) -> Result<Arc<dyn Link>, SetupError> {
        let first = self.stream(limits.timeout)?;
        if transport == Transport::Tcp {
            let (out, agent) = self.host().order(first, self.stream(limits.timeout)?);
            // One side of a check may send nothing until its end.
            return Ok(tcp::link(out, agent, exports, limits.duration + 2 * limits.timeout)?);
        }
        let side = match self.rdma.as_ref().ok_or("no RDMA device was chosen")? {
            Rdma::Connect { from, to, tos, peer_mtu } => {
                let route = resolve_route(*to, Some(*from), *tos, *peer_mtu, limits.timeout / 2)
                    .map_err(|error| RdmaFault::of_route(&error))?;
                Side::Connecting(route, self.token)
            }
            Rdma::Accept(listener) => Side::Accepting(self.request(listener, &first, limits.timeout)?),
        };
        // The longest lease lets the device use all its retransmissions, so a check fails on no link that nodes can use.
        // The client gives up first, so that a timeout on its side names the cause.
        let timeout = if self.host() == Host::Client { limits.timeout / 2 } else { limits.timeout };
        verbs::link_with_lease(side, first, exports, timeout, Duration::MAX).map_err(|error| {
            match RdmaFault::of_setup(&error) {
                // Its remedy is for nodes.
                RdmaFault { cause: RdmaFallback::Other, .. } => error.into(),
                fault => fault.into(),
            }
        })
    }

    fn stream(&self, timeout: Duration) -> io::Result<TcpStream> {
        let (listener, control) = match &self.tcp {
            Tcp::Accept { listener, control } => (listener, control),
            Tcp::Connect(address) => {
                let mut stream = TcpStream::connect_timeout(address, timeout)?;
                stream.set_nodelay(true)?;
                return stream.write_all(&self.token).map(|()| stream);
            }
        };
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline && !is_closed(control) {
            let Some((mut stream, _)) = accept(listener, Instant::now() + POLL_INTERVAL)? else { continue };
            let mut token = [0; verbs::TOKEN_BYTES];
            stream.set_read_timeout(Some(TOKEN_TIMEOUT))?;
            if stream.read_exact(&mut token).is_ok() && token == self.token {
                return stream.set_nodelay(true).map(|()| stream);
            }
        }
        Err(io::Error::other("the client opened no TCP connection"))
    }

    /// Waits for the client's RDMA connection request, until the client closes `stream` or `timeout` passes.
    fn request(
        &self,
        listener: &verbs::Listener,
        stream: &TcpStream,
        timeout: Duration,
    ) -> Result<Request, SetupError> {
        let deadline = Instant::now() + timeout;
        let (accepting, ended) = mpsc::channel::<()>();
        thread::scope(|scope| -> Result<Request, SetupError> {
            scope.spawn(move || {
                while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if Instant::now() >= deadline || is_closed(stream) {
                        // Stopping is permanent, but a failed setup ends the run anyway.
                        return listener.stop();
                    }
                }
            });
            let _accepting = accepting;
            loop {
                let request = listener.accept()?.ok_or("no RDMA connection request arrived")?;
                if request.token == self.token {
                    return Ok(request);
                }
            }
        })
    }
}

fn is_closed(stream: &TcpStream) -> bool {
    poll(&mut [PollFd::new(stream, PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
}

/// The next connection to a non-blocking listener, or `None` at the deadline.
pub(super) fn accept(
    listener: &TcpListener,
    deadline: Instant,
) -> io::Result<Option<(TcpStream, SocketAddr)>> {
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        let left = Timespec::try_from(left).map_err(io::Error::other)?;
        match poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&left)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        match listener.accept() {
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::ConnectionAborted) => {}
            accepted => return accepted.map(Some),
        }
    }
    Ok(None)
}
