use headwater_protocol::Epoch;
use headwater_protocol::replication::{Hello, Refusal};

use super::*;

/// The node at `address` has refused a handshake, and names `rw` as the RW.
fn refused(address: &str, refusal: Refusal, rw: &str) -> Event {
    let hello = Hello {
        node: uuid::Uuid::nil(),
        name: "own".into(),
        address: "own".into(),
        cluster: String::new(),
        cluster_id: None,
        keeps_log: true,
        pledged: Epoch::NONE,
        formats: Default::default(),
    };
    let (rdma, identity) = Default::default();
    let peer = Peer { rw: address.into(), hello, at_least: Epoch::NONE, rdma, identity };
    let error =
        AttachError::Refused { address: address.into(), refusal, message: String::new(), rw: rw.into() };
    Event::Rejected(Box::new(peer), error)
}

fn pause_ms(machine: &mut Machine, event: Event) -> u128 {
    match machine.next(event).unwrap() {
        Step::Retry(_, pause) | Step::Pause(pause) => pause.as_millis(),
        Step::Attach => 0,
        _ => panic!("another step follows"),
    }
}

#[test]
fn seeds_alternate_with_the_last_rw_until_a_node_names_another() {
    let mut machine = Machine::new("a".into(), true);
    for (asked, hint, next) in
        [("a", "", None), ("b", "own", Some("a")), ("a", "a", None), ("b", "c", Some("c")), ("c", "", None)]
    {
        machine.next(refused(asked, Refusal::NotRw, hint)).unwrap();
        assert_eq!(machine.target(), next, "after {asked} has named {hint:?}");
    }
    // A shorter offer is meant for the RW that has rejected the longer one.
    machine.next(Event::Forked { rw: "b".into() }).unwrap();
    assert_eq!(machine.target(), Some("b"));
}

#[test]
fn pauses_double_until_there_is_progress() {
    let mut machine = Machine::new("a".into(), true);
    let failed = || refused("a", Refusal::Stopping, "");
    assert_eq!([(); 7].map(|()| pause_ms(&mut machine, failed())), [50, 100, 200, 400, 800, 1000, 1000]);
    assert_eq!(pause_ms(&mut machine, Event::Rebuilt { rw: "a".into() }), 0);
    assert_eq!(pause_ms(&mut machine, failed()), 50);

    let link = |ms| Event::Flushed { lasted: Duration::from_millis(ms), is_switch: false };
    assert_eq!([5, 5, 5, 2000, 5].map(|ms| pause_ms(&mut machine, link(ms))), [50, 100, 200, 0, 50]);
    assert_eq!(pause_ms(&mut machine, Event::Flushed { lasted: Duration::ZERO, is_switch: true }), 0);
}

#[test]
fn a_permanent_error_ends_only_a_node_that_has_never_had_a_log() {
    let next = |has_log, refusal| Machine::new("a".into(), has_log).next(refused("a", refusal, ""));
    assert!(next(false, Refusal::OtherCluster).is_err());
    assert!(matches!(next(true, Refusal::OtherCluster), Ok(Step::Retry(..))));
    assert!(next(true, Refusal::Itself).is_err());
    assert!(matches!(next(false, Refusal::TooFarBack), Ok(Step::Rebuild(_))));
    assert!(matches!(next(true, Refusal::Diverged), Ok(Step::Resynchronize(..))));
}
