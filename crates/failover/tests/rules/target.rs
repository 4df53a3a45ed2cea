//! The node that `--to` selects.

use headwater_failover::promotion::{Mode, Refusal};

use crate::fixtures::*;

#[test]
fn a_target_is_the_name_address_or_id_of_an_ro() {
    let mut nodes = cluster(3, 1);
    nodes[1].address = "proxy".into();
    for target in ["n1", "host1", "proxy", &id(1).to_string()] {
        assert_eq!(promote(Mode::Switchover, Some(target), &nodes).unwrap().candidate.node.id, id(1));
    }
    nodes[2].keeps_log = false;
    for target in ["n0", "n2", "n3", ""] {
        assert_eq!(plan(Mode::Switchover, Some(target), &nodes), Err(Refusal::NoSuchNode(target.into())));
    }
}

#[test]
fn a_shared_name_is_ambiguous_even_if_one_of_the_ros_is_silent() {
    let mut nodes = cluster(3, 1);
    for node in &mut nodes {
        node.name = "db".into();
        node.members.nodes.iter_mut().for_each(|member| member.name = "db".into());
    }
    for responding in [&nodes[..], &nodes[..2], &nodes[1..2]] {
        let refusal = Refusal::Ambiguous("db".into(), vec!["host1".into(), "host2".into()]);
        assert_eq!(plan(Mode::Forced, Some("db"), responding), Err(refusal));
        assert!(plan(Mode::Forced, Some("host1"), responding).is_ok());
    }
}

#[test]
fn a_shared_id_is_ambiguous() {
    let mut nodes = cluster(2, 1);
    nodes.push(copy_of(&nodes[1]));
    assert!(matches!(plan(Mode::Failover, Some(&id(1).to_string()), &nodes), Err(Refusal::Ambiguous(..))));
}
