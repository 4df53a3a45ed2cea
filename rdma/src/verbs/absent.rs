//! A stub of the verbs transport, for builds without the feature `verbs`. It reports RDMA as unavailable.

mod device_info;
mod inventory;
mod timeouts;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

pub use device_info::{Device, Gid, GidKind, Port, Unavailable};
pub use inventory::{Address, Inventory, mtu_of};
pub use timeouts::Timeouts;

use headwater_security::Wire;

use crate::Link;
use crate::error::LinkError;
use crate::export::Export;

/// The size of a token.
pub const TOKEN_BYTES: usize = 16;

/// Cannot be constructed in this build.
pub struct Route(!);

/// Cannot be constructed in this build.
pub struct Request {
    /// The token that identifies the peer.
    pub token: [u8; TOKEN_BYTES],
    _none: !,
}

/// Cannot be constructed in this build.
pub struct Listener(!);

/// Which side of a connection this is.
pub enum Side {
    /// The initiator.
    Connecting(Route, [u8; TOKEN_BYTES]),
    /// The listener's side.
    Accepting(Request),
}

/// [`Unavailable::NotBuilt`].
pub fn devices() -> Result<Vec<Device>, Unavailable> {
    Err(Unavailable::NotBuilt)
}

/// [`Unavailable::NotBuilt`].
pub fn address_of(_: &str) -> Result<IpAddr, Unavailable> {
    Err(Unavailable::NotBuilt)
}

/// [`Unavailable::NotBuilt`].
pub fn discover() -> Result<Inventory, Unavailable> {
    Err(Unavailable::NotBuilt)
}

/// [`Unavailable::NotBuilt`].
pub fn route_with_tos(
    _: SocketAddr,
    _: Option<IpAddr>,
    _: Option<u8>,
    _: Duration,
) -> Result<Route, LinkError> {
    Err(not_built())
}

/// Cannot be called in this build.
pub fn link_with_lease(
    side: Side,
    _: impl Into<Wire>,
    _: Vec<Export>,
    _: Duration,
    _: Duration,
) -> Result<Arc<dyn Link>, LinkError> {
    match side {
        Side::Connecting(Route(none), _) => match none {},
        Side::Accepting(Request { _none: none, .. }) => match none {},
    }
}

/// Does nothing in this build.
pub fn protect_from_forks() {}

impl Route {
    /// Cannot be called in this build.
    pub fn embedded(self) -> Route {
        self
    }
}

impl Request {
    /// Cannot be called in this build.
    pub fn type_of_service(&self) -> Option<u8> {
        match self._none {}
    }
}

impl Listener {
    /// [`Unavailable::NotBuilt`].
    pub fn bind(_: SocketAddr) -> Result<Listener, LinkError> {
        Err(not_built())
    }

    /// Cannot be called in this build.
    pub fn address(&self) -> Result<SocketAddr, LinkError> {
        match self.0 {}
    }

    /// Cannot be called in this build.
    pub fn accept(&self) -> Result<Option<Request>, LinkError> {
        match self.0 {}
    }

    /// Cannot be called in this build.
    pub fn stop(&self) {
        match self.0 {}
    }
}

/// [`Unavailable::NotBuilt`].
pub fn inventory() -> Result<Arc<Inventory>, Arc<Unavailable>> {
    Err(Arc::new(Unavailable::NotBuilt))
}

/// [`Unavailable::NotBuilt`].
pub fn resolve_route(
    _: SocketAddr,
    _: Option<IpAddr>,
    _: Option<u8>,
    _: Option<u32>,
    _: Duration,
) -> Result<Route, LinkError> {
    Err(not_built())
}

/// [`Unavailable::NotBuilt`].
pub fn bind_listener(_: SocketAddr, _: Option<&str>) -> Result<Listener, LinkError> {
    Err(not_built())
}

/// `None` in this build.
pub fn why_unusable_here() -> Option<&'static str> {
    None
}

fn not_built() -> LinkError {
    LinkError::io("use RDMA")(std::io::Error::other(Unavailable::NotBuilt))
}
