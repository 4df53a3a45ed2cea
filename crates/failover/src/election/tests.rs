use super::*;

const START: Duration = Duration::ZERO;

fn ro() -> NodeView {
    let (epoch, received) = (Epoch::new(2), Lsn::new(16));
    NodeView {
        id: Uuid::from_u128(5),
        advertised: "own".into(),
        keeps_log: true,
        epoch,
        received,
        ..NodeView::default()
    }
}

fn position(id: u128, epoch: u64, lsn: u64) -> Position {
    Position::new(Uuid::from_u128(id), Epoch::new(epoch), Lsn::new(lsn))
}

#[test]
fn only_an_ro_with_a_log_and_no_rw_campaigns() {
    let promised = ro().epoch.next_term();
    let candidate = NodeView { role: NodeRole::Candidate, promised, ..ro() };
    for (node, leased, holder, action) in [
        (ro(), false, None, Action::Campaign),
        (ro(), true, None, Action::Abstain(Ineligible::UnmanagedRw)),
        (ro(), false, Some("other"), Action::Follow),
        (ro(), false, Some("own"), Action::Wait),
        (NodeView { keeps_log: false, ..ro() }, false, None, Action::Abstain(Ineligible::NoLog)),
        (NodeView { epoch: Epoch::NONE, ..ro() }, false, None, Action::Abstain(Ineligible::NoLog)),
        (NodeView { role: NodeRole::Rw, ..ro() }, false, None, Action::Wait),
        (candidate.clone(), false, None, Action::Claim(promised)),
        (candidate, false, Some("other"), Action::Wait),
    ] {
        assert_eq!(Elector::default().decide(&node, leased, holder, START), action, "{node:?} {holder:?}");
    }
}

#[test]
fn each_promise_defers_the_election_once() {
    let (mut elector, mut node) = (Elector::default(), ro());
    for now in [START, HANDOVER_TIMEOUT * 5] {
        node.promised = node.promised.next_term();
        assert_eq!(elector.decide(&node, false, None, now), Action::Abstain(Ineligible::PromotionInProgress));
        assert_eq!(elector.decide(&node, false, None, now + HANDOVER_TIMEOUT), Action::Campaign);
    }
}

#[test]
fn rank_orders_by_epoch_then_lsn_then_id() {
    assert_eq!(rank(&ro(), &[position(7, 3, 8), position(8, 2, 24), position(4, 2, 16)]), 3);
    assert_eq!(
        rank(&ro(), &[position(1, 1, 24), position(2, 2, 8), position(6, 2, 16), position(5, 3, 8)]),
        0
    );
}

#[test]
fn futile_attempts_become_rare_until_a_node_returns() {
    let (mut elector, alone) = (Elector::default(), [position(5, 2, 16)]);
    let mut attempts = 0;
    for now in (0..3600).map(Duration::from_secs) {
        if elector.may_attempt(&alone, now) {
            attempts += 1;
            elector.failed(alone.into(), now);
            assert!(elector.may_attempt(&[alone[0], position(6, 2, 8)], now));
        }
    }
    assert!((120..130).contains(&attempts), "{attempts} in an hour");
}

#[test]
fn an_epoch_is_served_by_one_node_and_never_after_a_later_one() {
    let (own, other, epoch) = (Uuid::from_u128(1), Uuid::from_u128(2), Epoch::new(2));
    assert!(may_serve(own, epoch, None));
    for (holder, highest, expected) in [(other, 1, true), (own, 2, true), (other, 2, false), (own, 3, false)]
    {
        assert_eq!(
            may_serve(own, epoch, Some((holder, Epoch::new(highest)))),
            expected,
            "{holder} {highest}"
        );
    }
}

#[test]
fn only_a_bootstrap_trusts_an_empty_etcd() {
    assert!(!must_outwait_lost_lease(Epoch::new(1), None));
    assert!(must_outwait_lost_lease(Epoch::new(2), None));
    assert!(!must_outwait_lost_lease(Epoch::new(2), Some(Epoch::new(1))));
}

#[test]
fn only_the_wait_for_another_node_times_out() {
    assert!(awaits_handover("own", "other", START));
    assert!(!awaits_handover("own", "other", HANDOVER_TIMEOUT * 2));
    assert!(awaits_handover("own", "own", HANDOVER_TIMEOUT * 2));
}
