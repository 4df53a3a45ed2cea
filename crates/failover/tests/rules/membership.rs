//! Which ROs attach and count.

use headwater_failover::membership::{Claim, IdClaims, counted, enroll, missing_confirmations};
use headwater_failover::quorum::Quorum;
use headwater_protocol::replication::Member;

use crate::fixtures::*;

#[test]
fn f10_a_new_member_counts_exactly_when_every_earlier_quorum_knows_it() {
    for (n, k) in sizes() {
        let (nodes, mut list) = (cluster(n, k), members(n + 1));
        list.nodes[n].counts = false;
        let earlier = Quorum::of(nodes.iter());
        for informed in 0..1 << (n + 1) {
            let has_list = subset(&list.nodes, informed);
            let (missing, _) = missing_confirmations(&list, k, |member| has_list.contains(member));
            assert_eq!(
                missing > 0,
                earlier.is_met_by(subset(&nodes, !informed).iter()),
                "{n}, {k}, {informed:b}"
            );
        }
    }
}

#[test]
fn f10_every_member_confirms_while_too_few_count() {
    let mut list = members(4);
    list.nodes[2..].iter_mut().for_each(|member| member.counts = false);
    assert_eq!(missing_confirmations(&list, 2, |member| member.node != id(3)), (1, vec![&list.nodes[3]]));
    assert_eq!(missing_confirmations(&list, 0, |_| false).0, 0, "`local` needs no confirmation");
}

#[test]
fn f10_no_ro_counts_until_the_rw_does() {
    let mut list = members(3);
    list.nodes[2].counts = false;
    assert_eq!(Vec::from_iter(counted(&list, id(0))), [id(0), id(1)]);
    assert_eq!(counted(&list, id(2)).count(), 0);
}

#[test]
fn f3_a_member_with_another_name_and_address_stops_counting() {
    let counts_as = |name: &str, address: &str| {
        let mut nodes = members(2).nodes;
        enroll(&mut nodes, Member { node: id(1), name: name.into(), address: address.into(), counts: false });
        nodes[1].counts
    };
    assert!(counts_as("n1", "host1") && counts_as("n1", "far") && counts_as("copy", "host1"));
    assert!(!counts_as("copy", "far"));
}

#[test]
fn f3_an_id_is_a_duplicate_only_if_its_holder_outlives_the_claim() {
    let mut claims = IdClaims::default();
    assert_eq!(claims.claim(10, 9), Claim::Undecided);
    assert_eq!(claims.claim(20, 10), Claim::Undecided);
    assert_eq!(claims.claim(30, 11), Claim::Duplicate);
    assert_eq!(claims.claim(40, 39), Claim::Undecided, "a later claim needs its own proof");
}
