//! Each check fails on a link that breaks its guarantee, and both hosts agree on why.

mod faulty;

use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use uuid::Uuid;

use self::faulty::{Defect, Faulty};
use super::control::Control;
use super::device::{Port, choose};
use super::links::Links;
use super::runner::{Outcome, Runner};
use super::side::{Fault, Limits};
use super::{Host, TIMEOUT, Transport, checks};

/// For defects that a check detects by waiting.
const SHORT: Duration = Duration::from_secs(2);

/// Runs a check over tcp between two threads.
fn run(name: &str, defect: Defect, timeout: Duration) -> Outcome {
    let schedule = checks::schedule(Transport::Tcp);
    let check = schedule.iter().find(|(check, _)| check.name == name).unwrap().0;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, token) = (listener.local_addr().unwrap(), Uuid::new_v4());
    let (connected, accepted) = (TcpStream::connect(address).unwrap(), listener.accept().unwrap().0);
    listener.set_nonblocking(true).unwrap();
    let watched = accepted.try_clone().unwrap();
    let host = |stream, links: Links| {
        let mut control = Control::new(stream, 2 * TIMEOUT).unwrap();
        let limits = Limits { duration: Duration::from_millis(1), timeout };
        // A short timeout is for the check alone.
        let setup = Limits { timeout: TIMEOUT, ..limits };
        let open = |exports| Ok(Faulty::wrap(links.open(Transport::Tcp, exports, setup)?, defect));
        Runner { control: &mut control, host: links.host(), limits }.run(check, Host::Client, open).unwrap()
    };
    thread::scope(|scope| {
        let listener = scope.spawn(|| host(accepted, Links::listener(listener, watched, token)));
        let outcome = host(connected, Links::client(address, token));
        assert_eq!(outcome, listener.join().unwrap());
        outcome
    })
}

#[track_caller]
fn assert_violation(outcome: Outcome, expected: &str) {
    let is_expected = matches!(&outcome, Outcome::Failed(Fault::Violation(what)) if what.contains(expected));
    assert!(is_expected, "expected {expected:?}, found {outcome:?}");
}

#[test]
fn every_check_passes_on_a_correct_link() {
    for (check, _) in checks::schedule(Transport::Tcp) {
        let outcome = run(check.name, Defect::None, TIMEOUT);
        assert!(matches!(outcome, Outcome::Passed(found) if found.rounds > 0), "{}: {outcome:?}", check.name);
    }
}

#[test]
fn wrong_data_is_detected() {
    for (check, defect, expected) in [
        ("write order", Defect::LateTail, "word 139999 of 140000 was missing"),
        ("chained write order", Defect::LateChainTail, "word 139999 of 140000 was missing"),
        ("zero-copy write order", Defect::LateChainTail, "word 139999 of 140000 was missing"),
        ("write atomicity", Defect::TornWrites, "torn word 0x00000000"),
        ("read atomicity", Defect::TornReads, "torn word 0x00000000"),
        ("read freshness", Defect::CachedReads, "read 0 after the owner had stored 1"),
        ("doorbell", Defect::LateSignals, "doorbell 1 overtook"),
        ("access rights", Defect::AcceptsForbiddenWrites, "a write to a read-only region was accepted"),
        ("access rights", Defect::PartlyRejects, "a rejected write changed"),
        ("throughput", Defect::CorruptData, "word 0 differs"),
    ] {
        assert_violation(run(check, defect, TIMEOUT), expected);
    }
}

#[test]
fn write_atomicity_does_not_pass_without_observed_writes() {
    assert_eq!(run("write atomicity", Defect::LostData, SHORT / 4), Outcome::Failed(Fault::TimedOut));
}

#[test]
fn a_lost_doorbell_is_detected() {
    assert_violation(run("doorbell", Defect::LostDoorbells, SHORT), "doorbell 1 did not wake");
}

#[test]
fn broken_fencing_is_detected() {
    assert_violation(run("fencing", Defect::NoFence, SHORT), "memory changed after");
    assert_violation(run("fencing", Defect::HidesClose, SHORT), "the writer got no error");
}

#[test]
fn a_failed_or_stalled_link_ends_a_measurement() {
    let failed = run("timestamp fetch", Defect::FailedReads, TIMEOUT);
    assert!(
        matches!(&failed, Outcome::Failed(Fault::Link(why)) if why.contains("too many reads")),
        "{failed:?}"
    );
    assert_eq!(run("write round trip", Defect::LateSignals, SHORT / 2), Outcome::Failed(Fault::TimedOut));
}

#[test]
fn the_selected_or_routed_port_is_chosen() {
    let port = |(device, address): (&str, &str)| Port {
        device: device.into(),
        port: 1,
        infiniband: true,
        mtu: 4096,
        interface: "ib0".into(),
        address: address.parse().unwrap(),
    };
    let ports = [("mlx5_0", "192.0.2.1"), ("mlx5_1", "192.0.2.2"), ("mlx5_1", "2001:db8::2")].map(port);
    let chosen = |selected, preferred: &str| {
        choose(ports.to_vec(), selected, preferred.parse().unwrap()).map(|port| port.address.to_string())
    };
    assert_eq!(chosen(None, "192.0.2.2").unwrap(), "192.0.2.2");
    assert_eq!(chosen(None, "198.51.100.1").unwrap(), "192.0.2.1");
    assert_eq!(chosen(None, "::").unwrap(), "2001:db8::2");
    assert_eq!(chosen(Some("mlx5_1"), "192.0.2.1").unwrap(), "192.0.2.2");
    assert_eq!(chosen(Some("2001:db8::2"), "192.0.2.1").unwrap(), "2001:db8::2");
    assert!(chosen(Some("mlx5_2"), "192.0.2.1").unwrap_err().contains("this host has mlx5_0 (192.0.2.1), "));
}
