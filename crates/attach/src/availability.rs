//! Checks whether shared memory or RDMA can reach the RW, and finds the routes to try.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::rdma_fallback::RdmaFallback;
use headwater_protocol::replication::{Transport, Welcome};
use headwater_rdma::verbs::{self, Inventory, Route, inventory, resolve_route, why_unusable_here};
use headwater_rdma::{LinkError, shm};
use thiserror::Error;

use crate::Peer;
use crate::error::AttachError;
use crate::fault::RdmaFault;
use crate::handshake::Handshake;

/// The timeout for resolving an RDMA route to one address.
const ROUTE_MAX: Duration = Duration::from_secs(2);

/// Why a transport cannot be used.
#[derive(Debug, Error)]
pub enum Unavailable {
    /// It cannot work with this RW, so the replica does not try it later.
    #[error("{1}")]
    Unsupported(Transport, String),
    /// One side lacks a device, which an operator can add.
    #[error("{1}")]
    NotConfigured(Transport, String),
    /// One side has an RDMA device, but no address to use.
    #[error("{0}")]
    NoAddress(RdmaFault),
    /// Both sides have RDMA addresses, but no link between them works.
    #[error("{fault}")]
    Broken {
        /// The RW's address.
        rw: String,
        /// The cause.
        fault: RdmaFault,
    },
    /// Both sides support it, but this attempt failed.
    #[error(transparent)]
    Failed(#[from] AttachError),
}

impl Unavailable {
    /// The cause, if both hosts are meant to use RDMA.
    pub fn fallback(&self) -> Option<RdmaFallback> {
        match self {
            Unavailable::NoAddress(fault) | Unavailable::Broken { fault, .. } => Some(fault.cause),
            Unavailable::Unsupported(..) | Unavailable::NotConfigured(..) | Unavailable::Failed(_) => None,
        }
    }
}

impl From<Unavailable> for AttachError {
    fn from(failure: Unavailable) -> AttachError {
        match failure {
            Unavailable::Unsupported(transport, why) | Unavailable::NotConfigured(transport, why) => {
                AttachError::NotToBeHad { transport: name(transport), why }
            }
            Unavailable::NoAddress(fault) => {
                AttachError::NotToBeHad { transport: name(Transport::Verbs), why: fault.to_string() }
            }
            Unavailable::Broken { rw, fault } => {
                let source =
                    LinkError::Io { doing: "use RDMA", source: Arc::new(std::io::Error::other(fault)) };
                AttachError::Link { address: rw, source }
            }
            Unavailable::Failed(error) => error,
        }
    }
}

/// The RW's UNIX socket for shared memory links. Fails unless the RW offers one, and is on this host.
pub(crate) fn shm_socket(welcome: &Welcome) -> Result<&str, Unavailable> {
    let unsupported = |why: String| Unavailable::Unsupported(Transport::Shm, why);
    let host =
        shm::boot_id().map_err(|error| unsupported(format!("cannot read this host's boot id: {error}")))?;
    if welcome.boot_id != host {
        return Err(unsupported("the RW is on another host".into()));
    }
    welcome.shm_socket.as_deref().ok_or_else(|| unsupported("the RW does not offer it".into()))
}

/// One way to the RW over RDMA.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Path {
    pub(crate) to: SocketAddr,
    from: Option<IpAddr>,
    /// The MTU of the RW's port.
    mtu: Option<u32>,
}

impl Path {
    pub(crate) fn resolve(self, peer: &Peer, tos: Option<u8>) -> Result<Route, RdmaFault> {
        let route = resolve_route(self.to, self.from, tos, self.mtu, ROUTE_MAX)
            .map_err(|error| RdmaFault::of_route(&error))?;
        Ok(if peer.hello.is_embedded() { route.embedded() } else { route })
    }
}

/// Fails if this process cannot use verbs, whatever the RW offers. Sends no packet.
fn check_own_rdma(peer: &Peer) -> Result<(), Unavailable> {
    let unsupported = |why: String| Unavailable::Unsupported(Transport::Verbs, why);
    peer.rdma_device().map_err(unsupported)?;
    why_unusable_here().map_or(Ok(()), |why| Err(unsupported(why.into())))
}

/// Fails if this host has no RDMA device to use, so that it need not contact the RW.
pub(crate) fn check_own_device(peer: &Peer) -> Result<(), Unavailable> {
    check_own_rdma(peer)?;
    match inventory() {
        Err(unavailable) if RdmaFault::of_host(&unavailable).is_none() => {
            Err(Unavailable::NotConfigured(Transport::Verbs, unavailable.to_string()))
        }
        _ => Ok(()),
    }
}

/// The paths to the RW's RDMA addresses, best first. Never empty. Sends no packet.
pub(crate) fn paths<S>(peer: &Peer, handshake: &Handshake<S>) -> Result<Vec<Path>, Unavailable> {
    check_own_rdma(peer)?;
    let offered = &handshake.welcome.verbs;
    if peer.hello.is_embedded() && !offered.is_empty() {
        verbs::protect_from_forks();
    }
    let fabric = handshake.welcome.fabric.as_ref();
    let rw_has_rdma = fabric.is_some() || !offered.is_empty();
    let unusable = |unavailable: &verbs::Unavailable| match RdmaFault::of_host(unavailable) {
        Some(fault) if rw_has_rdma => Unavailable::NoAddress(fault),
        _ if matches!(unavailable, verbs::Unavailable::NotBuilt) => {
            Unavailable::Unsupported(Transport::Verbs, unavailable.to_string())
        }
        _ => Unavailable::NotConfigured(Transport::Verbs, unavailable.to_string()),
    };
    let inventory: Arc<Inventory> = inventory().map_err(|unavailable| unusable(&unavailable))?;
    // The address by which this node knows the RW indicates the network that the operator meant.
    let preferred = peer.rw.parse().map(|rw: SocketAddr| rw.ip()).ok();
    let routes = inventory.routes(peer.rdma_device().unwrap_or(None), offered, preferred);
    let routes = routes.map_err(|unavailable| unusable(&unavailable))?;
    if routes.is_empty() {
        let detail = match offered.first() {
            None => format!("the RW offers no RDMA address: {}", handshake.welcome.no_verbs),
            Some(first) => format!("this node has no RDMA address of the same IP version as {}", first.ip()),
        };
        return Err(match rw_has_rdma {
            true => Unavailable::NoAddress(RdmaFault { cause: RdmaFallback::Address, detail }),
            false => Unavailable::NotConfigured(Transport::Verbs, detail),
        });
    }
    let mtu = |to: SocketAddr| fabric?.mtus.get(&to.ip()).copied();
    Ok(routes.into_iter().map(|(to, from)| Path { to, from, mtu: mtu(to) }).collect())
}

pub(crate) fn name(transport: Transport) -> &'static str {
    match transport {
        Transport::Shm => "shm",
        Transport::Verbs => "verbs",
        Transport::Tcp => "tcp",
    }
}
