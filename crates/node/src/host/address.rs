//! The addresses that a node advertises, and whether an address refers to this node.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use headwater_security::Guard;
use headwater_settings::Address;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::config::{Common, ConfigError};

/// Outlasts a lookup whose first two name servers are dead, which takes just over 10 s by default.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn parse<'a>(setting: &str, text: &'a str) -> Result<Address<'a>, ConfigError> {
    Address::parse(text).map_err(|error| ConfigError(format!("{setting}: {error}")))
}

/// The address that a node bound to `bound` advertises.
pub(super) fn advertised(common: &Common, guard: &Guard, bound: SocketAddr) -> Result<String, ConfigError> {
    let (setting, address) = match &common.advertise {
        Some(text) => {
            let address = parse("advertise", text)?;
            let port = address.port.filter(|port| *port != 0).unwrap_or(bound.port());
            ("advertise", address.with_port(port).to_string())
        }
        None => ("listen", name_or_ip(parse("listen", &common.listen)?, guard, bound)),
    };
    if address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
        return Err(ConfigError(format!(
            "{setting}: other hosts cannot connect to the wildcard address {address}; set advertise to this node's host name or IP address"
        )));
    }
    Ok(address)
}

/// A listener's configured host name, unless it has none or the certificate covers only its IP address.
pub(crate) fn name_or_ip(configured: Address<'_>, guard: &Guard, bound: SocketAddr) -> String {
    let (name, ip) = (configured.with_port(bound.port()).to_string(), bound.to_string());
    let covers =
        |address| guard.certificate.as_ref().is_some_and(|certificate| certificate.is_valid_for(address));
    if configured.is_name() && (covers(&name) || !covers(&ip)) { name } else { ip }
}

/// Whether `address` leads only to the listener at `bound`, whose configured addresses are `own`.
pub(super) async fn is_own(address: &str, own: [&str; 2], bound: SocketAddr) -> bool {
    let Ok(parsed) = Address::parse(address) else { return false };
    if own.iter().any(|own| Address::parse(own) == Ok(parsed)) {
        return true;
    }
    let Ok(Ok(resolved)) = timeout(LOOKUP_TIMEOUT, lookup_host(address)).await else { return false };
    leads_only_to(bound, &Vec::from_iter(resolved), is_local)
}

/// Whether `resolved` includes the listener at `bound`, and no other node. A name may resolve to both IP versions of
/// this host, or to every node of the cluster.
fn leads_only_to(bound: SocketAddr, resolved: &[SocketAddr], is_local: impl Fn(SocketAddr) -> bool) -> bool {
    let is_wildcard_for = |to: &SocketAddr| bound.ip().is_unspecified() && (bound.is_ipv6() || to.is_ipv4());
    let reaches = |to: &SocketAddr| {
        to.port() == bound.port() && (to.ip() == bound.ip() || is_wildcard_for(to) && is_local(*to))
    };
    resolved.iter().any(reaches)
        && resolved.iter().all(|to| reaches(to) || to.is_ipv4() != bound.is_ipv4() && is_local(*to))
}

/// Whether `address` belongs to this host. Connecting a UDP socket consults the routing table, and sends nothing. A
/// test by binding would succeed for any address under `ip_nonlocal_bind`.
fn is_local(address: SocketAddr) -> bool {
    let any = if address.is_ipv4() { IpAddr::from([0; 4]) } else { IpAddr::from([0_u16; 8]) };
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(address)?;
        socket.local_addr()
    };
    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_also_leads_to_another_node_is_not_this_node() {
        for (bound, resolved, expected) in [
            ("127.0.0.1:1", "[::1]:1 127.0.0.1:1", true),
            ("0.0.0.0:1", "127.0.0.2:1", true),
            ("0.0.0.0:1", "[::1]:1", false),
            ("0.0.0.0:1", "127.0.0.1:1 192.0.2.1:1", false),
            ("127.0.0.1:1", "127.0.0.1:1 127.0.0.2:1", false),
            ("127.0.0.1:1", "127.0.0.1:2", false),
        ] {
            let resolved = Vec::from_iter(resolved.split(' ').map(|address| address.parse().unwrap()));
            let found = leads_only_to(bound.parse().unwrap(), &resolved, |to| to.ip().is_loopback());
            assert_eq!(found, expected, "{bound} {resolved:?}");
        }
    }
}
