//! Tests specific to verbs. All but the first need two RDMA devices, whose addresses are in `RDMA_ADDRESSES`.

#![cfg(feature = "verbs")]

mod direct;
pub(crate) mod failures;
mod fork;
mod host;
mod peer;
mod two_processes;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{DEADLINE, close_reason, tcp_sockets, value, verbs_addresses, wait_for};
use headwater_rdma::verbs::{self, Listener, Side, TOKEN_BYTES, Unavailable};
use headwater_rdma::{Access, BELL_WORDS, CloseReason, Export, Link, LinkError, Region};
use rustix::process::{Pid, Signal, kill_process};

const LOG: u32 = 1;
const TABLE: u32 = 2;
const DATA: usize = BELL_WORDS;
const TOKEN: [u8; TOKEN_BYTES] = [9; TOKEN_BYTES];

const PEER: &str = "HEADWATER_RDMA_TEST_PEER";

/// More doorbells than a link has receives.
const RINGS: u64 = 500;

fn export(id: u32, words: usize, access: Access) -> Export {
    Export { id, region: Region::create("leak", words).unwrap(), access }
}

fn word(region: &Region, word: usize) -> u64 {
    region.words()[word].load(Ordering::Acquire)
}

#[test]
fn missing_rdma_support_is_reported() {
    match verbs::devices() {
        Ok(devices) => assert!(devices.iter().any(|device| device.ports.iter().any(|port| port.active))),
        Err(unavailable) => {
            assert!(!matches!(unavailable, Unavailable::NoSuchDevice(_)), "{unavailable}");
            let error = Listener::bind("127.0.0.1:0".parse().unwrap()).err().unwrap();
            assert!(matches!(error, LinkError::Io { .. }), "{error}");
            let error =
                verbs::route_with_tos("127.0.0.1:1".parse().unwrap(), None, None, DEADLINE).err().unwrap();
            assert!(matches!(error, LinkError::Io { .. }), "{error}");
        }
    }
}

mod needs_devices {
    use super::*;

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn an_older_library_gives_the_same_devices() {
        verbs::protect_from_forks();
        let devices = format!("{:?}", verbs::devices().unwrap());
        if let Ok(expected) = std::env::var("TEST_DEVICES") {
            return assert_eq!(devices, expected);
        }
        // A copy of this program looks up the newer functions under names that the library lacks.
        let script = r#"LC_ALL=C sed -E 's/(_query_gid_e|_is_fork_initialize).\x00/\1_\x00/g' "$0" >copy &&
            ! cmp -s "$0" copy && chmod +x copy && ./copy --ignored an_older_library"#;
        let (dir, mut command) = (tempfile::tempdir().unwrap(), Command::new("sh"));
        command.args(["-c", script]).arg(std::env::current_exe().unwrap());
        let output = command.current_dir(&dir).env("TEST_DEVICES", devices).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn devices_are_found_by_name_and_address() {
        let devices = verbs::devices().unwrap();
        for address in verbs_addresses() {
            let device = devices
                .iter()
                .find(|device| device.ports[0].gids.iter().any(|gid| gid.ip() == Some(address)))
                .expect("the device that has the address");
            let port = &device.ports[0];
            assert!(port.active && !port.infiniband && port.number == 1 && port.mtu >= 256, "{device:?}");
            assert!(port.gids.iter().any(|gid| gid.to_string() == format!("{address} (RoCE v2)")));
            let found = verbs::address_of(&device.name).unwrap();
            assert!(port.gids.iter().any(|gid| gid.ip() == Some(found)));
        }
        assert!(matches!(verbs::address_of("no-such"), Err(Unavailable::NoSuchDevice(_))));
    }

    /// The address of the other family that the device of `address` has.
    fn other_family(address: IpAddr) -> IpAddr {
        let devices = verbs::devices().unwrap();
        let mut ports = devices.iter().flat_map(|device| &device.ports);
        let ips = |port: &verbs::Port| port.gids.iter().filter_map(|gid| gid.ip()).collect::<Vec<_>>();
        let ips = ips(ports.find(|port| ips(port).contains(&address)).unwrap());
        let is_usable = |ip: &IpAddr| match ip {
            IpAddr::V4(_) => true,
            IpAddr::V6(ip) => !ip.is_unicast_link_local(),
        };
        ips.into_iter().filter(is_usable).find(|ip| ip.is_ipv4() != address.is_ipv4()).unwrap()
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn links_work_over_ipv4_and_ipv6() {
        let [near, far] = verbs_addresses();
        for (near, far) in [(near, far), (other_family(near), other_family(far))] {
            let (log, table) = (export(LOG, 64, Access::Write), export(TABLE, 64, Access::Read));
            table.region.words()[9].store(5, Ordering::SeqCst);
            let (owner, peer) = crate::common::verbs_between(near, far, vec![log.clone(), table], vec![]);
            peer.write(LOG, DATA, &[7]).unwrap();
            assert_eq!(value(peer.read(TABLE, 9)).unwrap(), 5);
            wait_for("the write", || word(&log.region, DATA) == 7);
            drop(owner);
        }
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn a_rejected_request_fails_with_connection_refused() {
        let [near, far] = verbs_addresses();
        let listener = Listener::bind((far, 0).into()).unwrap();
        let address = listener.address().unwrap();
        assert_eq!(address.ip(), far);
        let route = verbs::route_with_tos(address, Some(near), None, DEADLINE).unwrap();
        let (stream, _far) = tcp_sockets();
        let connecting = thread::spawn(move || {
            let start = Instant::now();
            (
                verbs::link_with_lease(
                    Side::Connecting(route, TOKEN),
                    stream,
                    vec![],
                    DEADLINE,
                    Duration::ZERO,
                )
                .err()
                .unwrap(),
                start.elapsed(),
            )
        });
        let request = listener.accept().unwrap().unwrap();
        assert_eq!(request.token, TOKEN);
        drop(request);
        let (error, took) = connecting.join().unwrap();
        refused(error);
        assert!(took < DEADLINE / 2);

        // A closed listener refuses the connection too.
        drop(listener);
        let route = verbs::route_with_tos(address, Some(near), None, DEADLINE).unwrap();
        let (stream, _far) = tcp_sockets();
        refused(
            verbs::link_with_lease(Side::Connecting(route, TOKEN), stream, vec![], DEADLINE, Duration::ZERO)
                .err()
                .unwrap(),
        );

        // No RDMA device has a route to loopback.
        let error =
            verbs::route_with_tos("127.0.0.1:1".parse().unwrap(), None, None, DEADLINE).err().unwrap();
        assert!(matches!(error, LinkError::Io { .. }), "{error}");
    }

    fn refused(error: LinkError) {
        let LinkError::Io { source, .. } = &error else { panic!("{error}") };
        assert_eq!(source.kind(), ErrorKind::ConnectionRefused, "{error}");
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn resolving_an_unreachable_host_times_out() {
        let [near, _] = verbs_addresses();
        let unreachable: IpAddr = match near {
            IpAddr::V4(ip) => IpAddr::from([ip.octets()[0], ip.octets()[1], ip.octets()[2], 77]),
            IpAddr::V6(ip) => {
                let mut segments = ip.segments();
                segments[7] = 77;
                IpAddr::from(segments)
            }
        };
        let start = Instant::now();
        let error = verbs::route_with_tos((unreachable, 1).into(), Some(near), None, Duration::from_secs(2))
            .err()
            .unwrap();
        assert!(matches!(error, LinkError::Io { .. }), "{error}");
        assert!(start.elapsed() <= Duration::from_secs(4), "{:?}", start.elapsed());
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn setup_fails_if_the_peer_stalls_or_disconnects() {
        let [near, far] = verbs_addresses();
        let timeout = Duration::from_millis(300);
        let listener = Listener::bind((far, 0).into()).unwrap();
        let connect =
            || verbs::route_with_tos(listener.address().unwrap(), Some(near), None, DEADLINE).unwrap();

        // The listener neither accepts nor rejects the request.
        let (stream, _far) = tcp_sockets();
        let error = verbs::link_with_lease(
            Side::Connecting(connect(), TOKEN),
            stream,
            vec![],
            timeout,
            Duration::ZERO,
        )
        .err()
        .unwrap();
        let LinkError::Io { source, .. } = &error else { panic!("{error}") };
        assert_eq!(source.kind(), ErrorKind::TimedOut, "{error}");
        let request = listener.accept().unwrap().unwrap();

        // The peer closes the control connection.
        let (stream, gone) = tcp_sockets();
        let connecting = thread::spawn(move || {
            verbs::link_with_lease(Side::Accepting(request), stream, vec![], DEADLINE, Duration::ZERO)
        });
        drop(gone);
        let start = Instant::now();
        assert!(connecting.join().unwrap().is_err());
        assert!(start.elapsed() < DEADLINE / 2);
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn pending_requests_are_bounded() {
        let [near, far] = verbs_addresses();
        let listener = Listener::bind((far, 0).into()).unwrap();
        let address = listener.address().unwrap();
        let connect = || {
            let (stream, far) = tcp_sockets();
            let route = verbs::route_with_tos(address, Some(near), None, DEADLINE).unwrap();
            let connecting = thread::spawn(move || {
                verbs::link_with_lease(
                    Side::Connecting(route, TOKEN),
                    stream,
                    vec![],
                    DEADLINE,
                    Duration::ZERO,
                )
                .map(drop)
                .unwrap_err()
            });
            (connecting, far)
        };
        let pending: Vec<_> = (0..16)
            .map(|_| {
                let connecting = connect();
                (listener.accept().unwrap().unwrap(), connecting)
            })
            .collect();
        // The 17th request is rejected, although a thread waits in `accept`.
        thread::scope(|scope| {
            let accepting = scope.spawn(|| listener.accept().unwrap().is_none());
            let (connecting, _far) = connect();
            refused(connecting.join().unwrap());
            listener.stop();
            assert!(accepting.join().unwrap(), "a request beyond the limit was accepted");
        });
        assert!(listener.accept().unwrap().is_none(), "stopping is permanent");
        for (request, (connecting, _far)) in pending {
            drop(request);
            refused(connecting.join().unwrap());
        }
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn a_region_holds_what_was_written_however_often_it_wraps() {
        const WORDS: usize = 40_000;
        let log = export(LOG, WORDS, Access::Write);
        let (_owner, writer) = crate::common::verbs(vec![log.clone()], vec![]);
        let ring = DATA + 1..WORDS;
        let mut expected = vec![0u64; WORDS];
        let (mut at, mut next, mut random) = (ring.start, 1u64, 7u64);
        // Random sizes, from one word to more than one work request, so that writes start at varied offsets.
        for round in 1..=3_000u64 {
            random = random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            let size = match random >> 60 {
                0 => 8_193 + (random >> 40) as usize % 12_000,
                1..=4 => 1 + (random >> 40) as usize % 8_192,
                _ => 1 + (random >> 40) as usize % 40,
            };
            let words: Vec<u64> =
                (next..next + size as u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).collect();
            next += size as u64;
            let mut rest = &words[..];
            while !rest.is_empty() {
                let (now, later) = rest.split_at(rest.len().min(ring.end - at));
                writer.write(LOG, at, now).unwrap();
                expected[at..at + now.len()].copy_from_slice(now);
                (at, rest) = (if at + now.len() == ring.end { ring.start } else { at + now.len() }, later);
            }
            if round % 50 == 0 {
                writer.write(LOG, DATA, &[round]).unwrap();
                wait_for("the count", || word(&log.region, DATA) == round);
                for (i, expected) in expected.iter().enumerate().skip(DATA + 1) {
                    assert_eq!(word(&log.region, i), *expected, "word {i} after {round} writes");
                }
            }
        }
        assert!(!writer.closed());
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn reads_are_bounded_and_all_answered() {
        let table = export(TABLE, 64, Access::Read);
        table.region.words()[9].store(5, Ordering::SeqCst);
        let (_owner, reader) = crate::common::verbs(vec![table], vec![]);
        let mut reads: Vec<_> = (0..10_000).map(|_| reader.read(TABLE, 9)).collect();
        let last = reads.pop().unwrap();
        // Reads beyond the limit may be rejected. All others complete, even when awaited in reverse order.
        let _ = value(last);
        let (mut answered, mut refused) = (0, 0);
        for read in reads.into_iter().rev() {
            match value(read) {
                Ok(5) => answered += 1,
                Err(LinkError::TooManyReads(4096)) => refused += 1,
                other => panic!("{other:?}"),
            }
        }
        assert!(answered >= 4096, "{answered} answered, {refused} refused");
        assert_eq!(value(reader.read(TABLE, 9)).unwrap(), 5);
    }
}
