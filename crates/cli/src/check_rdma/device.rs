//! Chooses each host's RDMA port.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::{fmt, io};

use headwater_rdma::verbs;
use serde::{Deserialize, Serialize};

use super::control::Control;
use super::links::{Links, Rdma};
use super::{CheckRdmaArgs, Host};

/// An active port, with one of its addresses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Port {
    pub(super) device: String,
    pub(super) port: u8,
    pub(super) infiniband: bool,
    pub(super) mtu: u32,
    pub(super) interface: String,
    pub(super) address: IpAddr,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Port { device, port, infiniband, mtu, interface, address } = self;
        let kind = if *infiniband { "InfiniBand" } else { "RoCE" };
        write!(f, "{device} port {port}, {kind}, MTU {mtu}, {address} on {interface}")
    }
}

/// A host's port, or why it has none.
type Chosen = Result<Port, String>;

/// A port as it is sent to the other host.
#[derive(Serialize, Deserialize)]
struct Offered {
    #[serde(flatten)]
    port: Port,
    /// Always true. Release db3af3b2 runs the link proof only then.
    #[serde(default)]
    proves: bool,
}

impl Offered {
    fn own(port: Port) -> Offered {
        Offered { port, proves: true }
    }
}

/// What the hosts have chosen.
pub(super) struct Agreement {
    pub(super) client: Chosen,
    pub(super) listener: Chosen,
}

impl Agreement {
    fn new(client: Result<Offered, String>, listener: Result<(Offered, u16), String>) -> Agreement {
        let listener = listener.map(|(offered, _)| offered);
        let [client, listener] = [client, listener].map(|host| host.map(|offered| offered.port));
        Agreement { client, listener }
    }
}

/// Both hosts call this. Prepares `links` if both have a port.
pub(super) fn agree(control: &mut Control, links: &mut Links, args: &CheckRdmaArgs) -> io::Result<Agreement> {
    let choose = |preferred| choose(usable_ports()?, args.rdma.as_deref(), preferred);
    if links.host() == Host::Listener {
        let offer = choose(control.local.ip()).and_then(|port| {
            let listener = verbs::Listener::bind((port.address, 0).into()).map_err(|e| e.to_string())?;
            let rdma_port = listener.address().map_err(|e| e.to_string())?.port();
            links.rdma = Some(Rdma::Accept(listener));
            Ok((Offered::own(port), rdma_port))
        });
        control.send(&offer)?;
        return Ok(Agreement::new(control.receive()?, offer));
    }
    let offer: Result<(Offered, u16), String> = control.receive()?;
    let listener = offer.as_ref().ok();
    let to = listener.map(|(offered, rdma_port)| SocketAddr::new(offered.port.address, *rdma_port));
    let ours = choose(to.map_or(control.local.ip(), source_address));
    if let (Ok(port), Some(to)) = (&ours, to) {
        let peer_mtu = listener.map(|(offered, _)| offered.port.mtu);
        links.rdma = Some(Rdma::Connect { from: port.address, to, tos: args.rdma_tos, peer_mtu });
    }
    let ours = ours.map(Offered::own);
    control.send(&ours)?;
    Ok(Agreement::new(ours, offer))
}

/// The addresses that a node on this host would use, best first.
fn usable_ports() -> Result<Vec<Port>, String> {
    let inventory = verbs::discover().map_err(|unavailable| unavailable.to_string())?;
    let ports = inventory.usable().into_iter().filter_map(|address| {
        let device = inventory.devices.iter().find(|device| device.name == address.device)?;
        let port = device.ports.iter().find(|port| port.number == address.port)?;
        Some(Port {
            device: device.name.clone(),
            port: port.number,
            infiniband: port.infiniband,
            mtu: port.mtu,
            interface: address.interface.clone(),
            address: address.ip,
        })
    });
    Ok(ports.collect())
}

/// Among the ports that `selected` names, the one with the `preferred` address, or else the first of its family.
pub(super) fn choose(ports: Vec<Port>, selected: Option<&str>, preferred: IpAddr) -> Chosen {
    let is_selected =
        |port: &&Port| selected.is_none_or(|name| port.device == name || name.parse() == Ok(port.address));
    let rank = |port: &&Port| (port.address != preferred, port.address.is_ipv4() != preferred.is_ipv4());
    ports.iter().filter(is_selected).min_by_key(rank).cloned().ok_or_else(|| match selected {
        Some(name) if !ports.is_empty() => {
            let usable =
                Vec::from_iter(ports.iter().map(|port| format!("{} ({})", port.device, port.address)));
            format!("--rdma {name} matches no usable port; this host has {}", usable.join(", "))
        }
        _ => "no active RDMA port has an IP address".into(),
    })
}

/// The local address that the routing table selects for `to`, or the wildcard of its family. Sends nothing.
fn source_address(to: SocketAddr) -> IpAddr {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let routed =
        UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(to).and_then(|()| socket.local_addr()));
    routed.map_or(any, |address| address.ip())
}
