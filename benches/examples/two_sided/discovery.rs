//! Compares Headwater's device and GID discovery with that of the `ibverbs` crate.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use headwater_rdma::verbs::{Device, GidKind, Inventory};

use crate::Failed;

/// The values of `ibv_gid_type`, which `ibverbs` does not export.
const GID_KINDS: [GidKind; 3] = [GidKind::InfiniBand, GidKind::RoceV1, GidKind::RoceV2];

/// Port 1 of a device: `ibverbs` uses no other.
pub(crate) struct Port {
    pub(crate) device: String,
    /// `None` on InfiniBand, where LIDs address a subnet.
    pub(crate) gid_index: Option<u32>,
    pub(crate) mtu: u32,
}

/// Fails on any difference. Returns the number of GIDs that were compared.
pub(crate) fn cross_check(inventory: &Inventory) -> Result<usize, Failed> {
    let theirs = ibverbs::devices()?;
    let names = theirs.iter().map(|device| Some(device.name()?.to_string_lossy().into_owned()));
    let our_names = inventory.devices.iter().map(|device| Some(device.name.clone()));
    ensure_equal("the devices", our_names.collect(), names.collect())?;
    inventory.devices.iter().map(|device| check_device(inventory, device)).sum()
}

fn check_device(inventory: &Inventory, device: &Device) -> Result<usize, Failed> {
    let name = &device.name;
    let is_active =
        |number: u32| device.ports.iter().any(|port| u32::from(port.number) == number && port.active);
    let context = match open(name) {
        Ok(context) => context,
        // `ibverbs` opens a device only if its first port is up.
        Err(_) if !is_active(1) => return Ok(0),
        Err(error) => return Err(format!("port 1 of {name} is active, but ibverbs reports: {error}").into()),
    };
    let table = context.gid_table();
    let ours = device.ports.iter().flat_map(|port| {
        let kind = |kind| GID_KINDS.iter().position(|known| *known == kind);
        port.gids.iter().map(move |gid| (port.number.into(), gid.index, kind(gid.kind), gid.bytes.into()))
    });
    let theirs =
        table.iter().map(|gid| (gid.port_num, gid.gid_index, Some(gid.gid_type as usize), address(gid.gid)));
    ensure_equal(&format!("the GIDs of {name} (port, index, type, GID)"), ours.collect(), theirs.collect())?;

    // On RoCE, a node must offer exactly the routable RoCE v2 addresses of the active ports.
    let is_roce = |number: u8| device.ports.iter().any(|port| port.number == number && !port.infiniband);
    let offered =
        inventory.usable().into_iter().filter(|usable| usable.device == *name && is_roce(usable.port));
    let routable = table
        .iter()
        .filter(|gid| {
            GID_KINDS.get(gid.gid_type as usize) == Some(&GidKind::RoceV2) && is_active(gid.port_num)
        })
        .map(|gid| address(gid.gid))
        .filter(|address| !address.is_unicast_link_local());
    let (offered, routable) =
        (offered.map(|usable| usable.ip), routable.map(|address| address.to_canonical()));
    ensure_equal(&format!("the addresses of {name}"), offered.collect(), routable.collect())?;
    Ok(table.len())
}

fn ensure_equal<T: Ord + std::fmt::Debug>(
    what: &str,
    ours: BTreeSet<T>,
    theirs: BTreeSet<T>,
) -> Result<(), Failed> {
    match ours == theirs {
        true => Ok(()),
        false => Err(format!("{what} differ: Headwater found {ours:?}, and ibverbs {theirs:?}").into()),
    }
}

/// The port that has the address `ip`.
pub(crate) fn port(inventory: &Inventory, ip: IpAddr) -> Result<Port, Failed> {
    let bound = inventory.bound.iter().find(|bound| bound.ip == ip && bound.port == 1);
    let device = bound.and_then(|bound| inventory.devices.iter().find(|device| device.name == bound.device));
    let device = device.ok_or_else(|| format!("{ip} is not on port 1 of an RDMA device"))?;
    let port = &device.ports[0];
    let gid_index = port.gids.iter().find(|gid| gid.ip() == Some(ip)).map(|gid| gid.index);
    if gid_index.is_none() && !port.infiniband {
        return Err(format!("{ip} has no RoCE v2 GID").into());
    }
    Ok(Port { device: device.name.clone(), gid_index, mtu: port.mtu })
}

pub(crate) fn open(name: &str) -> Result<ibverbs::Context, Failed> {
    let devices = ibverbs::devices()?;
    let device =
        devices.iter().find(|device| device.name().is_some_and(|found| found.to_bytes() == name.as_bytes()));
    Ok(device.ok_or_else(|| format!("ibverbs finds no device {name}"))?.open()?)
}

pub(crate) fn address(gid: ibverbs::Gid) -> Ipv6Addr {
    Ipv6Addr::from(u128::from(gid.subnet_prefix()) << 64 | u128::from(gid.interface_id()))
}
