//! Address selection, on descriptions of hosts.

use std::net::{IpAddr, SocketAddr};

use headwater_rdma::verbs::{Address, Device, Gid, GidKind, Inventory, Port, Unavailable, mtu_of};

const V1: &[GidKind] = &[GidKind::RoceV1];
const V2: &[GidKind] = &[GidKind::RoceV2];
const BOTH: &[GidKind] = &[GidKind::RoceV1, GidKind::RoceV2];

fn ethernet(kinds: &[GidKind], ips: &[&str]) -> Port {
    let bytes = |ip: &str| match ip.parse().unwrap() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let entries = ips.iter().flat_map(|ip| kinds.iter().map(|&kind| (bytes(ip), kind)));
    let gids = entries.zip(0..).map(|((bytes, kind), index)| Gid { index, bytes, kind }).collect();
    Port { number: 0, active: true, infiniband: false, mtu: 1024, gids }
}

fn infiniband() -> Port {
    Port { infiniband: true, ..ethernet(&[GidKind::InfiniBand], &["fe80::2:c903:1:2"]) }
}

fn down(port: Port) -> Port {
    Port { active: false, ..port }
}

/// Each of `bound` is `IP/PREFIX INTERFACE DEVICE PORT`.
fn host(devices: &[(&str, &[Port])], bound: &[&str]) -> Inventory {
    let devices = devices.iter().map(|(name, ports)| Device {
        name: (*name).into(),
        ports: ports.iter().zip(1..).map(|(port, number)| Port { number, ..port.clone() }).collect(),
    });
    let bound = bound.iter().map(|line| {
        let [ip, prefix, interface, device, port] =
            Vec::from_iter(line.split(['/', ' '])).try_into().unwrap();
        Address::new(ip.parse().unwrap(), prefix.parse().unwrap(), interface, device, port.parse().unwrap())
    });
    Inventory::new(devices.collect(), bound.collect())
}

fn ips(addresses: Result<Vec<&Address>, Unavailable>) -> Vec<String> {
    addresses.unwrap().iter().map(|address| address.ip.to_string()).collect()
}

/// The routes as `TO` or `FROM>TO`.
fn routes(host: &Inventory, local: Option<&str>, offered: &[&str], preferred: Option<&str>) -> Vec<String> {
    let offered = Vec::from_iter(offered.iter().map(|ip| SocketAddr::new(ip.parse().unwrap(), 1)));
    let routes = host.routes(local, &offered, preferred.map(|ip| ip.parse().unwrap())).unwrap();
    let shown = routes.iter().map(|(to, from)| match from {
        Some(from) => format!("{from}>{}", to.ip()),
        None => to.ip().to_string(),
    });
    shown.collect()
}

#[test]
fn infiniband_offers_its_ipoib_addresses() {
    let bound = ["fd00::1/64 ib0 mlx5_0 1", "10.0.0.1/24 ib0 mlx5_0 1", "10.1.0.1/24 ib0.8001 mlx5_0 1"];
    let host = host(&[("mlx5_0", &[infiniband()])], &bound);
    assert_eq!(ips(host.addresses()), ["10.0.0.1", "10.1.0.1", "fd00::1"]);
    assert_eq!(ips(host.addresses_of("mlx5_0")), ips(host.addresses()));
    assert!(matches!(host.addresses_of("mlx5_1"), Err(Unavailable::NoSuchDevice(_))));
}

#[test]
fn infiniband_without_an_ipoib_address_says_what_to_do() {
    let host = host(&[("mlx5_0", &[infiniband()])], &["fe80::202:c903:1:2/64 ib0 mlx5_0 1"]);
    let routes = host.routes(None, &["10.0.0.2:1".parse().unwrap()], None);
    for error in
        [host.addresses().unwrap_err(), host.addresses_of("mlx5_0").unwrap_err(), routes.unwrap_err()]
    {
        let error = error.to_string();
        assert!(error.contains("mlx5_0 has no usable IP address") && error.contains("IPoIB"), "{error}");
    }
}

#[test]
fn roce_of_either_version_offers_each_address_once_including_vlans() {
    for kinds in [V1, V2, BOTH] {
        let port = ethernet(kinds, &["fe80::1", "10.0.0.1", "10.100.0.1", "fd00::1"]);
        let bound =
            ["10.0.0.1/24 eth0 mlx5_0 1", "fd00::1/64 eth0 mlx5_0 1", "10.100.0.1/24 eth0.100 mlx5_0 1"];
        assert_eq!(
            ips(host(&[("mlx5_0", &[port])], &bound).addresses()),
            ["10.0.0.1", "10.100.0.1", "fd00::1"]
        );
    }
}

#[test]
fn a_bond_offers_its_address_once_on_the_device_that_has_it() {
    // Both members list the bond's GID, but rdma_cm binds it to one.
    let member = [ethernet(BOTH, &["10.0.0.1"])];
    let bond = host(&[("mlx5_0", &member), ("mlx5_1", &member)], &["10.0.0.1/24 bond0 mlx5_1 1"]);
    assert_eq!(ips(bond.addresses()), ["10.0.0.1"]);
    assert_eq!(ips(bond.addresses_of("mlx5_1")), ["10.0.0.1"]);
    assert!(matches!(bond.addresses_of("mlx5_0"), Err(Unavailable::NoAddress(_))));

    // With link aggregation in hardware, the members appear as one device.
    let aggregated = host(&[("mlx5_bond_0", &member)], &["10.0.0.1/24 bond0 mlx5_bond_0 1"]);
    assert_eq!(ips(aggregated.addresses_of("mlx5_bond_0")), ["10.0.0.1"]);
}

#[test]
fn a_port_that_is_down_is_not_offered() {
    let ports = [down(infiniband()), ethernet(V2, &["10.2.0.1"])];
    let bound = ["10.1.0.1/24 ib0 mlx4_0 1", "10.2.0.1/24 eth2 mlx4_0 2", "10.3.0.1/24 ib1 mlx4_1 1"];
    let host = host(&[("mlx4_0", &ports), ("mlx4_1", &[down(infiniband())])], &bound);
    assert_eq!(ips(host.addresses()), ["10.2.0.1"]);
    assert_eq!(ips(host.addresses_of("mlx4_0")), ["10.2.0.1"]);
    assert!(matches!(host.addresses_of("mlx4_1"), Err(Unavailable::NoActivePort(_))));
}

#[test]
fn loopback_and_link_local_ipv6_are_not_offered_and_link_local_ipv4_comes_last() {
    let all = ["127.0.0.1", "::1", "fe80::1", "169.254.0.1", "fd00::1"];
    let bound = all.map(|ip| format!("{ip}/8 eth0 rxe0 1"));
    let host = host(&[("rxe0", &[ethernet(V2, &all)])], &bound.each_ref().map(String::as_str));
    assert_eq!(ips(host.addresses()), ["fd00::1", "169.254.0.1"]);
}

#[test]
fn iwarp_is_offered_although_its_gid_has_no_address() {
    let port = ethernet(&[GidKind::InfiniBand], &["200:ff:fe01::"]);
    assert_eq!(ips(host(&[("erdma_0", &[port])], &["10.0.0.1/24 eth0 erdma_0 1"]).addresses()), ["10.0.0.1"]);
}

#[test]
fn an_address_has_the_mtu_of_its_port() {
    let ports = [infiniband(), Port { mtu: 4096, ..infiniband() }];
    let host = host(&[("mlx4_0", &ports)], &["10.1.0.1/24 ib0 mlx4_0 1", "10.2.0.1/24 ib1 mlx4_0 2"]);
    let mtu = |ip: &str| mtu_of(&host, ip.parse().unwrap());
    assert_eq!(["10.1.0.1", "10.2.0.1", "10.3.0.1"].map(mtu), [Some(1024), Some(4096), None]);
}

fn two_fabrics() -> Inventory {
    let bound = ["10.1.0.2/24 ib0 mlx5_0 1", "10.2.0.2/23 ib0.8002 mlx5_0 1", "fd00::2/64 eth0 mlx5_1 1"];
    host(&[("mlx5_0", &[infiniband()]), ("mlx5_1", &[ethernet(V2, &["fd00::2"])])], &bound)
}

const OFFERED: &[&str] = &["10.2.2.1", "10.2.1.1", "fd01::1", "fd00::1"];

#[test]
fn the_preferred_address_is_tried_first_and_then_those_on_a_local_subnet() {
    let host = two_fabrics();
    assert_eq!(routes(&host, None, OFFERED, None), ["10.2.1.1", "fd00::1", "10.2.2.1", "fd01::1"]);
    assert_eq!(routes(&host, None, OFFERED, Some("fd01::1")), ["fd01::1", "10.2.1.1", "fd00::1", "10.2.2.1"]);
}

#[test]
fn a_configured_device_connects_from_its_address_that_matches_the_destination() {
    let host = two_fabrics();
    let from = |local| routes(&host, Some(local), OFFERED, None);
    assert_eq!(from("mlx5_0"), ["10.2.0.2>10.2.1.1", "10.1.0.2>10.2.2.1"]);
    assert_eq!(from("mlx5_1"), ["fd00::2>fd00::1", "fd00::2>fd01::1"]);
    assert_eq!(from("10.2.0.2"), ["10.2.0.2>10.2.1.1", "10.2.0.2>10.2.2.1"]);
    assert_eq!(from("10.7.0.2"), ["10.7.0.2>10.2.2.1", "10.7.0.2>10.2.1.1"]);
}
