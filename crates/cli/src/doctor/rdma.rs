//! Checks RDMA on this host, and proves and measures a link to the RW on each transport.

use std::fs;
use std::time::{Duration, Instant};

use headwater_attach::{AttachError, Peer, Trial};
use headwater_harness::bench::machine::quantiles;
use headwater_protocol::Epoch;
use headwater_protocol::formats::Formats;
use headwater_protocol::replication::{Hello, Transport};
use headwater_protocol::status::NodeStatus;
use headwater_rdma::verbs::{self, Device, Inventory, Port, Unavailable};
use headwater_security::Identity;
use uuid::Uuid;

use super::{Check, Verdict};
use crate::units;

/// Words that are fetched, one after the other, to time one: so many, or as many as can be in so long.
const FETCHES: usize = 200;
const FETCHING_MAX: Duration = Duration::from_secs(1);
/// Bytes of the default ring and what goes with it.
const RING_BYTES: u64 = 65 << 20;

/// The devices, and what the kernel has for them.
pub(crate) fn checks() -> Vec<Check> {
    let mut checks = match verbs::discover() {
        Ok(inventory) => of_devices(&inventory),
        Err(Unavailable::NoActivePort(devices)) => of_devices(&Inventory::new(devices, Vec::new())),
        Err(unavailable) => vec![none(&unavailable)],
    };
    checks.push(huge_pages());
    checks
}

fn none(unavailable: &Unavailable) -> Check {
    let advice = match unavailable {
        Unavailable::NotBuilt => "nodes use shm and tcp; build with `--features verbs` for RDMA",
        Unavailable::Library(_) => {
            "nodes use shm and tcp; for RDMA install libibverbs1, librdmacm1 and ibverbs-providers"
        }
        Unavailable::Kernel | Unavailable::ConnectionManager(_) => {
            "nodes use shm and tcp; for RDMA load the device's driver, and rdma_ucm and ib_uverbs"
        }
        Unavailable::Device { .. } => {
            "nodes use shm and tcp; for RDMA allow access to /dev/infiniband and to netlink sockets"
        }
        _ => "nodes use shm and tcp; for soft-RoCE: rdma link add rxe0 type rxe netdev INTERFACE",
    };
    Check {
        check: "RDMA".into(),
        verdict: Verdict::Ok,
        found: unavailable.to_string(),
        advice: advice.into(),
    }
}

fn of_devices(inventory: &Inventory) -> Vec<Check> {
    let ports =
        inventory.devices.iter().flat_map(|device| device.ports.iter().map(move |port| (device, port)));
    ports.map(|(device, port)| of_port(inventory, device, port)).collect()
}

/// Passes a port only if a node can offer one of its addresses.
fn of_port(inventory: &Inventory, device: &Device, port: &Port) -> Check {
    let check = format!("RDMA device {} port {}", device.name, port.number);
    let (kind, activate, add_address) = if port.infiniband {
        (
            "InfiniBand",
            "check its cable, and that a subnet manager such as opensm runs",
            "load the module ib_ipoib and give the port's IPoIB interface an IP address: RDMA connections need one",
        )
    } else {
        (
            "Ethernet (RoCE)",
            "bring its link up: ip link set INTERFACE up",
            "give its interface an IP address: RDMA connections need one",
        )
    };
    let gids: Vec<String> = port.gids.iter().map(|gid| format!("{}: {gid}", gid.index)).collect();
    let found = format!("{kind}, MTU {}, GIDs {}", port.mtu, gids.join(", "));
    if !port.active {
        return Check::warn(&check, format!("not active, {found}"), activate);
    }
    let usable = inventory.usable().into_iter();
    let ours = usable.filter(|address| address.device == device.name && address.port == port.number);
    let addresses = Vec::from_iter(ours.map(|address| format!("{} on {}", address.ip, address.interface)));
    if addresses.is_empty() {
        return Check::warn(&check, format!("active, {found}; no usable IP address"), add_address);
    }
    Check::ok(&check, format!("active, {found}; addresses {}", addresses.join(", ")))
}

/// Whether rings can lie in huge pages.
fn huge_pages() -> Check {
    let read = |file: &str| {
        let path = format!("/sys/kernel/mm/hugepages/hugepages-2048kB/{file}");
        fs::read_to_string(path).ok().and_then(|text| text.trim().parse::<u64>().ok())
    };
    let (free, all) = (read("free_hugepages").unwrap_or(0), read("nr_hugepages").unwrap_or(0));
    let enough = free << 21 >= RING_BYTES;
    let found = format!("{} free of {} of 2 MiB", units::count(free), units::count(all));
    let advice = if enough {
        ""
    } else {
        "optional: with sysctl vm.nr_hugepages=64 the NIC needs fewer address translations for the ring buffer"
    };
    Check { check: "huge pages".into(), verdict: Verdict::Ok, found, advice: advice.into() }
}

/// What fetching a word of the RW's memory takes by each transport. Blocks.
pub(crate) fn transports(address: &str, identity: Identity, status: &NodeStatus) -> Vec<Check> {
    let node = Uuid::new_v4();
    let hello = Hello {
        node,
        name: "doctor".into(),
        address: String::new(),
        cluster: status.cluster.clone(),
        cluster_id: status.cluster_id,
        keeps_log: false,
        pledged: Epoch::NONE,
        formats: Formats::own(node),
    };
    let peer = Peer { rw: address.into(), hello, at_least: Epoch::NONE, rdma: "auto".into(), identity };
    let transports = [("shm", Transport::Shm), ("verbs", Transport::Verbs), ("tcp", Transport::Tcp)];
    transports.map(|(name, transport)| of_transport(&peer, name, transport)).into()
}

fn of_transport(peer: &Peer, name: &str, transport: Transport) -> Check {
    let check = format!("link with {} by {name}", peer.rw);
    match fetch_times(peer, transport) {
        Ok(times) => {
            let (p50, p99) = quantiles(times);
            Check::ok(&check, format!("a fetch takes p50 {}, p99 {}", units::time(p50), units::time(p99)))
        }
        Err(
            headwater_attach::Unavailable::Unsupported(_, why)
            | headwater_attach::Unavailable::NotConfigured(_, why),
        ) => Check::ok(&check, format!("unavailable: {why}")),
        Err(
            headwater_attach::Unavailable::NoAddress(fault)
            | headwater_attach::Unavailable::Broken { fault, .. },
        ) => {
            Check::warn(&check, format!("{} ({})", fault.cause.summary(), fault.detail), fault.cause.remedy())
        }
        Err(error) => {
            let advice = "ROs here will use another transport: check the RW's log and the network";
            Check::warn(&check, error.to_string(), advice)
        }
    }
}

/// The times of some fetches, and whether the link has passed the whole proof.
fn fetch_times(peer: &Peer, transport: Transport) -> Result<Vec<Duration>, headwater_attach::Unavailable> {
    // Only verbs can fail for the ring buffer, which it locks.
    let trial = Trial { peer, tos: None, has_ring: transport == Transport::Verbs, is_cancelled: &|| false };
    let link = trial.prove(transport)?;
    let began = Instant::now();
    let mut times = Vec::with_capacity(FETCHES);
    while times.is_empty() || times.len() < FETCHES && began.elapsed() < FETCHING_MAX {
        let started = Instant::now();
        let fetched = futures_executor::block_on(link.fetch());
        fetched.map_err(|source| AttachError::Link { address: peer.rw.clone(), source })?;
        times.push(started.elapsed());
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use headwater_rdma::verbs::Address;

    use super::*;

    #[test]
    fn an_infiniband_port_passes_only_when_active_with_an_address() {
        let port = |number, active| Port { number, active, infiniband: true, mtu: 4096, gids: Vec::new() };
        let device =
            Device { name: "mlx4_0".into(), ports: vec![port(1, true), port(2, true), port(3, false)] };
        let address = |port| Address::new([10, 0, port, 1].into(), 24, "ib0", "mlx4_0", port);
        let checks = of_devices(&Inventory::new(vec![device], vec![address(1), address(3)]));
        let [addressed, bare, down] = &checks[..] else { panic!("{checks:?}") };
        assert!(matches!(addressed.verdict, Verdict::Ok), "{addressed:?}");
        assert!(addressed.found.ends_with("addresses 10.0.1.1 on ib0"), "{addressed:?}");
        assert!(matches!(bare.verdict, Verdict::Warn) && bare.advice.contains("ib_ipoib"), "{bare:?}");
        assert!(matches!(down.verdict, Verdict::Warn) && down.advice.contains("subnet manager"), "{down:?}");
    }
}
