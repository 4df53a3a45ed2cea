//! RDMA connection setup: one side listens, and the other connects with a token that it received over the
//! control connection.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, poll};

use super::cm::{Event, Id, Incoming, PRIVATE_BYTES, ReadDepth};
use super::device::{bound_device, is_infiniband};
use super::{fork, path};
use crate::announce::MAGIC;
use crate::error::{CloseReason, LinkError};

/// The size of a token.
pub const TOKEN_BYTES: usize = 16;

/// The maximum number of pending connection requests. Further ones are rejected.
const REQUESTS_MAX: usize = 16;

/// The timeout of one resolution attempt. The kernel can miss a neighbour's reply (seen on Linux 6.1) and then waits
/// for the whole timeout, so attempts are short and repeated.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(200);

/// A connection request's private data: the magic, the token, then zeros.
pub(super) fn private_data(token: [u8; TOKEN_BYTES]) -> [u8; PRIVATE_BYTES] {
    let mut private = [0; PRIVATE_BYTES];
    private[..8].copy_from_slice(&MAGIC.to_le_bytes());
    private[8..8 + TOKEN_BYTES].copy_from_slice(&token);
    private
}

/// The token, or `None` for another protocol's request.
fn token(private: &[u8; PRIVATE_BYTES]) -> Option<[u8; TOKEN_BYTES]> {
    let token = private[8..8 + TOKEN_BYTES].try_into().ok()?;
    (*private == private_data(token)).then_some(token)
}

/// A listener for RDMA connection requests.
pub struct Listener {
    id: Id,
    /// The only device on which it accepts requests, if any.
    device: Option<String>,
    stopped: OwnedFd,
    /// The number of live [`Request`]s.
    pending: Arc<AtomicUsize>,
}

impl Listener {
    /// Listens at `address`: a device's address, or a wildcard for all devices. With port 0 the system
    /// chooses one. The ports belong to rdma_cm, not TCP.
    ///
    /// Errors: [`LinkError::Io`]. If there are no devices, [`Unavailable`](super::Unavailable) gives a more
    /// precise cause.
    pub fn bind(address: SocketAddr) -> Result<Listener, LinkError> {
        let id = Id::new().map_err(LinkError::io("open the RDMA connection manager"))?;
        if address.is_ipv6() {
            id.set_dual_stack().map_err(LinkError::io("accept both IP versions"))?;
        }
        id.bind(address).map_err(LinkError::io("bind the RDMA address"))?;
        id.listen(REQUESTS_MAX).map_err(LinkError::io("listen for RDMA connections"))?;
        let stopped = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(LinkError::io("create an eventfd"))?;
        Ok(Listener { id, device: None, stopped, pending: Arc::default() })
    }

    /// The bound address.
    ///
    /// Errors: [`LinkError::Io`].
    pub fn address(&self) -> Result<SocketAddr, LinkError> {
        self.id.address().map_err(LinkError::io("read the RDMA listener's address"))
    }

    /// Waits for the next connection request, or returns `None` once [`stop`](Listener::stop) has been
    /// called. Rejects requests of other protocols, and any beyond 16 pending ones.
    ///
    /// Errors: [`LinkError::Io`], also after a bond's failover, or [`LinkError::Closed`] if the device was
    /// removed. Both are permanent: bind a new listener.
    pub fn accept(&self) -> Result<Option<Request>, LinkError> {
        fork::claim().map_err(LinkError::io("wait for RDMA connections"))?;
        loop {
            let mut fds = [readable(&self.id), readable(&self.stopped)];
            wait(&mut fds, None).map_err(LinkError::io("wait for RDMA connections"))?;
            if !fds[1].revents().is_empty() {
                return Ok(None);
            }
            match self.id.event().map_err(LinkError::io("wait for RDMA connections"))? {
                Some(Event::Request(Incoming { id, private, depth })) => {
                    let pending = PendingGuard::count(&self.pending);
                    if let Some(device) = &self.device
                        && !bound_device(&id).is_ok_and(|bound| bound == *device)
                    {
                        tracing::warn!(expected = device, "RDMA connection rejected: another device");
                        continue;
                    }
                    let Some(token) = token(&private) else {
                        tracing::warn!("RDMA connection rejected: unknown protocol");
                        continue;
                    };
                    if self.pending.load(Ordering::Relaxed) > REQUESTS_MAX {
                        tracing::warn!(
                            limit = REQUESTS_MAX,
                            "RDMA connection rejected: too many pending requests"
                        );
                        continue;
                    }
                    return Ok(Some(Request { token, depth, id, pending }));
                }
                Some(Event::Failed(error)) => tracing::warn!(%error, "cannot accept an RDMA connection"),
                Some(Event::DeviceRemoved) => {
                    return Err(LinkError::Closed { why: CloseReason::DeviceRemoved });
                }
                Some(Event::AddressChanged) => {
                    let moved = io::Error::other("the address has moved to another port of its bond");
                    return Err(LinkError::io("wait for RDMA connections")(moved));
                }
                _ => {}
            }
        }
    }

    /// Makes the current and all later calls of [`accept`](Listener::accept) return. Callable from any
    /// thread.
    pub fn stop(&self) {
        // Fails only if the eventfd's counter would overflow, and then it is already readable.
        let _ = rustix::io::write(&self.stopped, bytemuck::bytes_of(&1u64));
    }
}

/// Like [`Listener::bind`], but rejects requests that arrive on any other device than `device`. At a wildcard address,
/// it thus follows that device's addresses as they change.
pub fn bind_listener(address: SocketAddr, device: Option<&str>) -> Result<Listener, LinkError> {
    Ok(Listener { device: device.map(String::from), ..Listener::bind(address)? })
}

/// Counts one request for as long as it lives.
struct PendingGuard(Arc<AtomicUsize>);

impl PendingGuard {
    fn count(all: &Arc<AtomicUsize>) -> PendingGuard {
        all.fetch_add(1, Ordering::Relaxed);
        PendingGuard(all.clone())
    }
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection request. [`link_with_lease`](super::link_with_lease) accepts it, and dropping it rejects it.
pub struct Request {
    /// The token that identifies the peer.
    pub token: [u8; TOKEN_BYTES],
    pub(super) depth: ReadDepth,
    // The kernel rejects the request if the id is destroyed before it is accepted.
    pub(super) id: Id,
    #[expect(dead_code, reason = "counts as long as it lives")]
    pending: PendingGuard,
}

impl Request {
    /// The type of service that the peer chose, which applies in both directions. `None` on InfiniBand, where
    /// the request carries only the subnet manager's translation of it, and on iWARP.
    pub fn type_of_service(&self) -> Option<u8> {
        let path = self.id.path().filter(|_| matches!(is_infiniband(&self.id), Ok(false)))?;
        Some(path.traffic_class)
    }
}

/// A resolved route to a peer. [`link_with_lease`](super::link_with_lease) turns it into a connection.
pub struct Route {
    pub(super) id: Id,
    pub(super) is_embedded: bool,
}

impl Route {
    /// For a link inside another program. It leaves the device's events to that program, and has queue pairs
    /// for [direct reads](crate::Link::read_directly) if the peer supports them.
    pub fn embedded(self) -> Route {
        Route { is_embedded: true, ..self }
    }
}

/// Resolves the route to a listener at `to`, from the local address `from` if given. Takes at most `timeout`.
///
/// `tos` is a type of service to use instead of the system's default.
///
/// The connection request carries the resolved path, and the listener's side sends on its reverse. So `tos`
/// applies in both directions, and a listener has none of its own.
///
/// On InfiniBand, `tos` is the QoS class that the subnet manager maps to a service level. It has no effect if
/// `ibacm` supplies the path.
///
/// Errors: [`LinkError::Io`] if no device reaches the address, if it does not respond, or for a `tos` on
/// InfiniBand with IPv6, which the kernel would ignore.
pub fn route_with_tos(
    to: SocketAddr,
    from: Option<IpAddr>,
    tos: Option<u8>,
    timeout: Duration,
) -> Result<Route, LinkError> {
    resolve_route(to, from, tos, None, timeout)
}

/// Like [`route_with_tos`], but the connection uses the lower of the path's MTU and `peer_mtu`, in bytes. The path
/// stays as it is if `peer_mtu` is below 256, or if the device does not let it be changed.
pub fn resolve_route(
    to: SocketAddr,
    from: Option<IpAddr>,
    tos: Option<u8>,
    peer_mtu: Option<u32>,
    timeout: Duration,
) -> Result<Route, LinkError> {
    let deadline = Instant::now() + timeout;
    let id = resolve(to, from, tos, deadline, |id| id.resolve_route(RESOLVE_TIMEOUT))?;
    let Some(lowered) = id.path().zip(peer_mtu).and_then(|(path, mtu)| path::lowered(&path, mtu)) else {
        return Ok(Route { id, is_embedded: false });
    };
    // An id takes only one path, so the lowered one needs another id, at the same address.
    let source = id.address().map_err(LinkError::io("read the RDMA route's address"))?;
    let id =
        resolve(to, Some(source.ip()), tos, deadline, |id| id.set_path(&lowered)).unwrap_or_else(|error| {
            tracing::warn!(%error, peer_mtu, "cannot lower the RDMA MTU to the peer's");
            id
        });
    Ok(Route { id, is_embedded: false })
}

/// An id with a route to `to`, which `start_route` starts to resolve. Repeats attempts that time out.
fn resolve(
    to: SocketAddr,
    from: Option<IpAddr>,
    tos: Option<u8>,
    deadline: Instant,
    start_route: impl Fn(&Id) -> io::Result<()>,
) -> Result<Id, LinkError> {
    loop {
        let resolved = resolve_address(to, from, tos, deadline).and_then(|id| {
            start_route(&id).map_err(CloseReason::io)?;
            await_event(&id, None, deadline, |event| matches!(event, Event::RouteResolved)).map(|()| id)
        });
        match resolved {
            Err(CloseReason::Io(error))
                if error.kind() == ErrorKind::TimedOut && Instant::now() < deadline => {}
            resolved => return resolved.map_err(LinkError::of_setup("resolve an RDMA route to the peer")),
        }
    }
}

/// Makes one attempt to resolve the address `to`.
fn resolve_address(
    to: SocketAddr,
    from: Option<IpAddr>,
    tos: Option<u8>,
    deadline: Instant,
) -> Result<Id, CloseReason> {
    let id = Id::new().map_err(CloseReason::io)?;
    let from = from.map(|ip| SocketAddr::new(ip, 0));
    id.resolve_address(to, from, RESOLVE_TIMEOUT).map_err(CloseReason::io)?;
    await_event(&id, None, deadline, |event| matches!(event, Event::AddressResolved))?;
    if let Some(tos) = tos {
        if to.is_ipv6() && is_infiniband(&id).map_err(CloseReason::io)? {
            let why = "a type of service on InfiniBand needs IPv4 addresses";
            return Err(CloseReason::io(io::Error::new(ErrorKind::Unsupported, why)));
        }
        id.set_tos(tos).map_err(CloseReason::io)?;
    }
    Ok(id)
}

/// Waits until the connection is established. Fails early if the peer closes `stream`, the control connection.
pub(super) fn established(id: &Id, stream: BorrowedFd<'_>, deadline: Instant) -> Result<(), LinkError> {
    await_event(id, Some(stream), deadline, |event| matches!(event, Event::Established))
        .map_err(LinkError::of_setup("connect to the peer's RDMA device"))
}

/// Waits for an event that matches `awaited`. Fails on an error event, a disconnection or the deadline.
fn await_event(
    id: &Id,
    stream: Option<BorrowedFd<'_>>,
    deadline: Instant,
    awaited: impl Fn(&Event) -> bool,
) -> Result<(), CloseReason> {
    loop {
        match id.event().map_err(CloseReason::io)? {
            Some(event) if awaited(&event) => return Ok(()),
            Some(Event::Failed(error)) => return Err(CloseReason::io(error)),
            Some(Event::Disconnected) => return Err(CloseReason::PeerGone),
            Some(Event::DeviceRemoved) => return Err(CloseReason::DeviceRemoved),
            Some(_) => continue,
            None => {}
        }
        // Poll the stream only for a hang-up: the peer's announcement may already be there, and is read later.
        let mut fds = vec![readable(id)];
        fds.extend(stream.map(|stream| PollFd::from_borrowed_fd(stream, PollFlags::RDHUP)));
        wait(&mut fds, Some(deadline)).map_err(CloseReason::io)?;
        if fds.get(1).is_some_and(|stream| !stream.revents().is_empty()) {
            return Err(CloseReason::PeerGone);
        }
    }
}

pub(super) fn readable(fd: &impl AsFd) -> PollFd<'_> {
    PollFd::new(fd, PollFlags::IN)
}

/// Waits until one of `fds` is ready.
///
/// Errors: [`TimedOut`](ErrorKind::TimedOut) at the deadline.
pub(super) fn wait(fds: &mut [PollFd<'_>], deadline: Option<Instant>) -> io::Result<()> {
    loop {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        // A timeout that overflows `Timespec` is infinite.
        let timeout = left.and_then(|left| Timespec::try_from(left).ok());
        match poll(fds, timeout.as_ref()) {
            Ok(0) if left.is_some() => return Err(ErrorKind::TimedOut.into()),
            Ok(0) => {}
            Ok(_) => return Ok(()),
            Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_data_of_another_protocol_has_no_token() {
        let ours = private_data([7; TOKEN_BYTES]);
        assert_eq!(token(&ours), Some([7; TOKEN_BYTES]));
        // Every byte outside the token is checked.
        for i in (0..8).chain(8 + TOKEN_BYTES..PRIVATE_BYTES) {
            let mut other = ours;
            other[i] ^= 1;
            assert_eq!(token(&other), None, "byte {i}");
        }
        assert_eq!(token(&[0; PRIVATE_BYTES]), None);
    }
}
