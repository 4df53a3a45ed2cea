//! Checks a node's addresses and security files, without starting it.

use std::net::{SocketAddr, ToSocketAddrs};

use headwater_settings::Address;
use tracing::warn;

use super::{address, security};
use crate::config::{Common, ConfigError};

/// Fails as [`Host::start`](super::Host::start) would for these settings, and logs the same warnings. It binds no
/// port, so the node may be running.
pub fn check_host(common: &Common) -> Result<(), ConfigError> {
    let listen = resolve("listen", &common.listen)?;
    let (guard, identity) = security::open(common)?;
    security::check_exposure(common, &guard, "listen", listen.ip())?;
    let advertised = address::advertised(common, &guard, listen)?;
    for error in guard.certificate_errors(&advertised, &identity) {
        warn!(%error, "clients will reject this node's TLS certificate");
    }
    for (setting, value) in [("pg_listen", &common.pg_listen), ("http_listen", &common.http_listen)] {
        if value != "auto" && value != "off" {
            security::check_exposure(common, &guard, setting, resolve(setting, value)?.ip())?;
        }
    }
    Ok(())
}

/// The address that a listener would bind.
fn resolve(setting: &str, text: &str) -> Result<SocketAddr, ConfigError> {
    let invalid = |why: String| ConfigError(format!("{setting}: {why}"));
    let address = Address::parse(text).map_err(|error| invalid(error.to_string()))?;
    let resolved = address.or_port(0).to_string().to_socket_addrs();
    let mut resolved = resolved.map_err(|error| invalid(format!("cannot resolve {address}: {error}")))?;
    resolved.next().ok_or_else(|| invalid(format!("{address} resolves to no address")))
}
