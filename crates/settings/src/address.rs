//! Network addresses: `HOST` or `HOST:PORT`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use crate::{InvalidValue, list};

/// The port of a node whose address has none.
pub const DEFAULT_PORT: u16 = 7600;

/// A parsed, unresolved address. Equality ignores letter case and the notation of an IP address.
#[derive(Clone, Copy, Debug)]
pub struct Address<'a> {
    /// A host name or an IP address, without brackets.
    pub host: &'a str,
    /// The port, if one was given.
    pub port: Option<u16>,
}

impl<'a> Address<'a> {
    /// Parses `host`, `host:7600`, `::1`, `[::1]` or `[::1]:7600`.
    ///
    /// Like the standard library, it reads `::1:7600` as `[::1]:7600`.
    pub fn parse(text: &'a str) -> Result<Address<'a>, InvalidValue> {
        let text = text.trim();
        if text.contains(['/', '@']) {
            // Not quoted: a URL may contain a password.
            return Err("expected HOST or HOST:PORT, without a scheme, user or path".to_owned().into());
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if ipv6(host).is_some() && port.parse::<u16>().is_ok() => (host, Some(port)),
            Some((host, port)) if ipv6(text).is_none() => (host, Some(port)),
            _ => (text, None),
        };
        let is_name = !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || "-._".contains(c));
        // The resolver would read a port on its own as an IPv4 address.
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        let host = ipv6(host).or((is_name && !is_number).then_some(host));
        match (host, port.map(str::parse).transpose()) {
            (Some(host), Ok(port)) => Ok(Address { host, port }),
            _ => Err(InvalidValue::expected("HOST or HOST:PORT, such as 127.0.0.1:7600", text)),
        }
    }

    /// The same host with `port`.
    pub fn with_port(self, port: u16) -> Address<'a> {
        Address { port: Some(port), ..self }
    }

    /// This address, with `port` if it has none.
    pub fn or_port(self, port: u16) -> Address<'a> {
        self.with_port(self.port.unwrap_or(port))
    }

    /// Whether the host is a name and not an IP address.
    pub fn is_name(&self) -> bool {
        !self.host.contains(':') && !self.host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
    }
}

/// Returns `host` without brackets if it is an IPv6 address, with or without a zone.
fn ipv6(host: &str) -> Option<&str> {
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let (ip, zone) = host.split_once('%').unwrap_or((host, ""));
    (ip.parse::<Ipv6Addr>().is_ok() && !zone.contains(':')).then_some(host)
}

impl PartialEq for Address<'_> {
    fn eq(&self, other: &Self) -> bool {
        let same_ip = self.host.parse::<IpAddr>().is_ok_and(|ip| other.host.parse() == Ok(ip));
        self.port == other.port && (same_ip || self.host.eq_ignore_ascii_case(other.host))
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The standard library resolves a named zone only without brackets.
        let named_zone = self.host.split_once('%').is_some_and(|(_, zone)| zone.parse::<u32>().is_err());
        match self.host.contains(':') && !named_zone {
            true => write!(f, "[{}]", self.host)?,
            false => f.write_str(self.host)?,
        }
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

/// Parses the address of a node to connect to, and returns it as `HOST:PORT`.
pub fn address(text: &str) -> Result<String, InvalidValue> {
    match Address::parse(text)? {
        Address { port: Some(0), .. } => Err(InvalidValue::expected("a port from 1 to 65535", text)),
        address => Ok(address.or_port(DEFAULT_PORT).to_string()),
    }
}

/// Parses a [`list`] of node addresses.
pub fn addresses(text: &str) -> Result<Vec<String>, InvalidValue> {
    // Checked as a whole, so that no error quotes a part of a password.
    if text.contains('@') {
        Address::parse(text)?;
    }
    list(text).map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_port_is_7600() {
        for (text, expected) in [
            (" db-1.example. ", "db-1.example.:7600"),
            ("Db_1:7", "Db_1:7"),
            ("192.0.2.1", "192.0.2.1:7600"),
            ("::", "[::]:7600"),
            ("::1", "[::1]:7600"),
            ("[::1]", "[::1]:7600"),
            ("[::1]:7", "[::1]:7"),
            ("::1:7601", "[::1]:7601"),
            ("2001:db8::1:a", "[2001:db8::1:a]:7600"),
            ("[2001:db8::1:2]", "[2001:db8::1:2]:7600"),
            ("2001:db8:0:0:0:0:1:2", "[2001:db8:0:0:0:0:1:2]:7600"),
            ("[fe80::1%2]", "[fe80::1%2]:7600"),
            ("[fe80::1%eth0]:7", "fe80::1%eth0:7"),
        ] {
            assert_eq!(address(text).as_deref(), Ok(expected));
            assert_eq!(address(expected).as_deref(), Ok(expected));
        }
        assert_eq!(addresses("a, b:2 c,").unwrap(), ["a:7600", "b:2", "c:7600"]);
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        for text in
            ["", "7600", ":7", "a:", "a:0", "a:65536", "a:1;b:2", "a b", "[::1", "[a]:1", "http://a:1"]
        {
            assert!(address(text).is_err(), "{text}");
        }
        assert!(!addresses("ann:sesame,1@a:1").unwrap_err().to_string().contains("sesame"));
    }

    #[test]
    fn equality_ignores_notation() {
        assert_eq!(Address::parse("DB:1"), Address::parse("db:1"));
        assert_eq!(Address::parse("[0::1]:1"), Address::parse("[::1]:1"));
        assert_ne!(Address::parse("db:1"), Address::parse("db:2"));
    }
}
