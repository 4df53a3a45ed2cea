//! A host of the cluster, and the names that follow from its address.

use std::net::IpAddr;

use headwater_settings::{Address, DEFAULT_PORT};
use rustls::pki_types::ServerName;

use super::layout::is_reserved;

/// A node's HTTP listener is this many ports above its address.
const HTTP_PORT_OFFSET: u16 = 200;
/// The highest port that leaves room for a node's other listeners.
pub(crate) const PORT_MAX: u16 = u16::MAX - HTTP_PORT_OFFSET;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Host {
    name: String,
    port: u16,
}

impl Host {
    pub(super) fn parse(text: &str) -> Result<Host, String> {
        let address = Address::parse(text).map_err(|error| error.to_string())?;
        let host = Host { name: certifiable_name(address.host)?, port: address.port.unwrap_or(DEFAULT_PORT) };
        if !(1..=PORT_MAX).contains(&host.port) {
            return Err(format!("expected a port from 1 to {PORT_MAX}"));
        }
        if is_reserved(&host.directory()) {
            return Err(
                "`init` needs this name for its own files; give the host's full name or its IP address"
                    .into(),
            );
        }
        Ok(host)
    }

    /// Its DNS name or IP address.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The name of its directory. It has no colon, which `scp` would take for the end of a host name.
    pub(super) fn directory(&self) -> String {
        self.name.replace(':', "_")
    }

    /// Its name as `scp` and addresses need it.
    pub(super) fn bracketed(&self) -> String {
        if self.name.contains(':') { format!("[{}]", self.name) } else { self.name.clone() }
    }

    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.bracketed(), self.port)
    }

    pub(super) fn http_address(&self) -> String {
        format!("{}:{}", self.bracketed(), self.port + HTTP_PORT_OFFSET)
    }

    /// The address to bind. A name is not bound, because a host often resolves its own to a loopback address.
    pub(super) fn listen_address(&self) -> String {
        if self.name.parse::<IpAddr>().is_ok() { self.address() } else { format!("0.0.0.0:{}", self.port) }
    }
}

/// The usual spelling of a DNS name or an IP address, if a certificate can have it.
pub(super) fn certifiable_name(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err("expected the address of one host, not a wildcard".into()),
        Ok(ip) => Ok(ip.to_string()),
        Err(_) if ServerName::try_from(text).is_ok() => Ok(text.trim_end_matches('.').to_ascii_lowercase()),
        Err(_) => Err("expected a DNS name or an IP address".into()),
    }
}

/// The addresses as the value of a setting.
pub(super) fn addresses(hosts: &[Host]) -> String {
    Vec::from_iter(hosts.iter().map(Host::address)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_listens_on_every_interface_and_an_address_on_its_own() {
        for (text, directory, listen, http) in [
            ("DB1.example.", "db1.example", "0.0.0.0:7600", "db1.example:7800"),
            ("192.0.2.1:9000", "192.0.2.1", "192.0.2.1:9000", "192.0.2.1:9200"),
            ("[2001:DB8:0::1]", "2001_db8__1", "[2001:db8::1]:7600", "[2001:db8::1]:7800"),
        ] {
            let host = Host::parse(text).unwrap();
            assert_eq!(
                [host.directory(), host.listen_address(), host.http_address()],
                [directory, listen, http]
            );
            assert_eq!(Host::parse(&host.address()).unwrap(), host);
        }
    }

    #[test]
    fn unusable_hosts_are_rejected() {
        for text in
            ["", "..", "-a", "a/b", "root@a", "0.0.0.0", "a:0", "a:65400", "[fe80::1%2]", "client", "ca.key"]
        {
            assert!(Host::parse(text).is_err(), "{text}");
        }
    }
}
