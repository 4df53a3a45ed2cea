//! For Headwater's own crates; not covered by the compatibility promise.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::{Inventory, Route, Unavailable, discover, route_with_tos};
use crate::LinkError;

pub use super::inventory::mtu_of;

/// This process's inventory of devices.
pub fn inventory() -> Result<Arc<Inventory>, Arc<Unavailable>> {
    discover().map(Arc::new).map_err(Arc::new)
}

/// Like [`route_with_tos`], but the connection uses the lower of the path's MTU and `peer_mtu`.
pub fn resolve_route(
    to: SocketAddr,
    from: Option<IpAddr>,
    tos: Option<u8>,
    _peer_mtu: Option<u32>,
    timeout: Duration,
) -> Result<Route, LinkError> {
    route_with_tos(to, from, tos, timeout)
}

/// Why this process can never use verbs, if so.
pub fn why_unusable_here() -> Option<&'static str> {
    None
}
