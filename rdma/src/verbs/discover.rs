//! Finds the host's RDMA addresses by binding an rdma_cm id to each address of its network interfaces.

use std::io;
use std::net::IpAddr;

use if_addrs::{IfAddr, Interface};

use super::cm::Id;
use super::device::{bound_device, devices};
use super::device_info::Unavailable;
use super::inventory::{Address, Inventory, is_reachable};

/// This host's [`devices`] and their IP addresses. Sends no packet.
///
/// Errors: [`Unavailable`], for the first missing prerequisite.
pub fn discover() -> Result<Inventory, Unavailable> {
    let devices = devices()?;
    let candidates = candidates().map_err(|source| Unavailable::Device {
        doing: "list the network interfaces of",
        device: "(all)".into(),
        source,
    })?;
    let mut bound = Vec::<Address>::new();
    for Candidate { ip, prefix, interface } in candidates {
        if bound.iter().any(|address| address.ip == ip) {
            continue;
        }
        let id = Id::new().map_err(Unavailable::ConnectionManager)?;
        match bind(&id, ip) {
            Ok((device, port)) => bound.push(Address::new(ip, prefix, &interface, &device, port)),
            // The usual outcome for an interface without RDMA.
            Err(error) => tracing::debug!(%ip, %error, "address is not bound to an RDMA device"),
        }
    }
    Ok(Inventory::new(devices, bound))
}

/// The first [usable](Inventory::usable) address of the device `name`.
///
/// Errors: [`Unavailable`].
pub fn address_of(name: &str) -> Result<IpAddr, Unavailable> {
    Ok(discover()?.addresses_of(name)?[0].ip)
}

/// An address of a network interface.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Candidate {
    ip: IpAddr,
    /// The length of the network prefix.
    prefix: u8,
    pub(super) interface: String,
}

/// The addresses that a device could have.
pub(super) fn candidates() -> io::Result<Vec<Candidate>> {
    // An InfiniBand port is active, and its address can be bound, even while its IPoIB interface is down.
    let interfaces = if_addrs::get_if_addrs()?.into_iter().filter(Interface::is_oper_up);
    let addresses = interfaces.map(|interface| match interface.addr {
        IfAddr::V4(address) => {
            Candidate { ip: address.ip.into(), prefix: address.prefixlen, interface: interface.name }
        }
        IfAddr::V6(address) => {
            Candidate { ip: address.ip.into(), prefix: address.prefixlen, interface: interface.name }
        }
    });
    Ok(addresses.filter(|candidate| is_reachable(candidate.ip)).collect())
}

fn bind(id: &Id, ip: IpAddr) -> io::Result<(String, u8)> {
    id.bind((ip, 0).into())?;
    Ok((bound_device(id)?, id.port()))
}
