//! Address selection: which addresses a host offers, and which of a peer's it tries. No I/O.

use std::net::{IpAddr, SocketAddr};

use super::device_info::{Device, Port, Unavailable};

/// An address of a network interface, and the device port to which rdma_cm binds it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// The IP address.
    pub ip: IpAddr,
    /// The length of its subnet's prefix, in bits.
    pub prefix: u8,
    /// The network interface, such as `ib0`, `eth0.100` or `bond0`.
    pub interface: String,
    /// The device's name.
    pub device: String,
    /// The port's number.
    pub port: u8,
}

impl Address {
    /// Describes an address.
    pub fn new(ip: IpAddr, prefix: u8, interface: &str, device: &str, port: u8) -> Address {
        Address { ip, prefix, interface: interface.into(), device: device.into(), port }
    }

    fn shares_subnet_with(&self, other: IpAddr) -> bool {
        let common_bits = match (self.ip, other) {
            (IpAddr::V4(ours), IpAddr::V4(other)) => (ours.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(ours), IpAddr::V6(other)) => (ours.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix.into()
    }
}

/// A host's RDMA devices and their IP addresses; see [`discover`](super::discover).
///
/// The GID table alone cannot supply the addresses, because an InfiniBand GID contains no IP address.
#[derive(Clone, Debug)]
pub struct Inventory {
    /// The devices.
    pub devices: Vec<Device>,
    /// The addresses that rdma_cm binds to one of them, usable or not.
    pub bound: Vec<Address>,
}

impl Inventory {
    /// Describes a host.
    pub fn new(devices: Vec<Device>, bound: Vec<Address>) -> Inventory {
        Inventory { devices, bound }
    }

    /// The addresses at which other hosts can connect: IPv4, then IPv6, then self-assigned IPv4 (169.254/16).
    ///
    /// No kind of device is left out. Only a link shows whether one has WRITE WITH IMMEDIATE, which some iWARP lacks.
    pub fn usable(&self) -> Vec<&Address> {
        let is_usable = |address: &&Address| {
            is_reachable(address.ip) && self.port(address).is_some_and(|port| port.active)
        };
        let mut usable = Vec::from_iter(self.bound.iter().filter(is_usable));
        usable.sort_by_key(|address| match address.ip {
            IpAddr::V4(ip) if ip.is_link_local() => 2,
            IpAddr::V4(_) => 0,
            IpAddr::V6(_) => 1,
        });
        usable
    }

    /// The [usable](Inventory::usable) addresses of the device `name`. Never empty.
    ///
    /// Errors: [`Unavailable::NoSuchDevice`], [`Unavailable::NoActivePort`], [`Unavailable::NoAddress`].
    pub fn addresses_of(&self, name: &str) -> Result<Vec<&Address>, Unavailable> {
        let device = self.devices.iter().find(|device| device.name == name);
        let device = device.ok_or_else(|| Unavailable::NoSuchDevice(name.into()))?;
        if !device.ports.iter().any(|port| port.active) {
            return Err(Unavailable::NoActivePort(vec![device.clone()]));
        }
        let mut addresses = self.usable();
        addresses.retain(|address| address.device == name);
        if addresses.is_empty() { Err(Unavailable::NoAddress(name.into())) } else { Ok(addresses) }
    }

    /// The [usable](Inventory::usable) addresses of all devices. Never empty.
    ///
    /// Errors: [`Unavailable::NoAddress`].
    pub fn addresses(&self) -> Result<Vec<&Address>, Unavailable> {
        let addresses = self.usable();
        if addresses.is_empty() {
            let names = Vec::from_iter(self.devices.iter().map(|device| &*device.name));
            return Err(Unavailable::NoAddress(names.join(", ")));
        }
        Ok(addresses)
    }

    /// The [routes](super::route_with_tos) to try, as destination and source, given the addresses that a peer offers.
    ///
    /// `local` is a device's name or one of its addresses; without it, the routing table selects the source.
    /// A device's source is its address on the destination's subnet, or else its first.
    ///
    /// `preferred` comes first, then the addresses on a local subnet, then the others, because each
    /// unreachable one costs a timeout. An address is left out if no source has its IP version.
    ///
    /// Errors: those of [`addresses`](Inventory::addresses) and [`addresses_of`](Inventory::addresses_of).
    pub fn routes(
        &self,
        local: Option<&str>,
        offered: &[SocketAddr],
        preferred: Option<IpAddr>,
    ) -> Result<Vec<(SocketAddr, Option<IpAddr>)>, Unavailable> {
        let given;
        let sources = match local.map(|local| local.parse::<IpAddr>().map_err(|_| local)) {
            None => self.addresses()?,
            Some(Err(device)) => self.addresses_of(device)?,
            Some(Ok(ip)) => {
                // If no device has the address, resolving the route reports that.
                given = Address::new(ip, u8::MAX, "", "", 0);
                vec![self.bound.iter().find(|address| address.ip == ip).unwrap_or(&given)]
            }
        };
        let mut routes = Vec::from_iter(offered.iter().filter_map(|&to| {
            let same_version = sources.iter().filter(|source| source.ip.is_ipv4() == to.is_ipv4());
            let source = same_version.min_by_key(|source| !source.shares_subnet_with(to.ip()))?;
            Some((to, source))
        }));
        routes.sort_by_key(|(to, source)| (Some(to.ip()) != preferred, !source.shares_subnet_with(to.ip())));
        Ok(routes.into_iter().map(|(to, source)| (to, local.and(Some(source.ip)))).collect())
    }

    fn port(&self, address: &Address) -> Option<&Port> {
        let device = self.devices.iter().find(|device| device.name == address.device)?;
        device.ports.iter().find(|port| port.number == address.port)
    }
}

/// The active MTU, in bytes, of the port that has the address `ip`.
pub fn mtu_of(inventory: &Inventory, ip: IpAddr) -> Option<u32> {
    let address = inventory.bound.iter().find(|address| address.ip == ip.to_canonical())?;
    inventory.port(address).map(|port| port.mtu)
}

/// Whether another host can use `ip`. A link-local IPv6 address needs a scope, which is valid on one host only.
pub(super) fn is_reachable(ip: IpAddr) -> bool {
    !ip.is_loopback() && !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}
