use super::*;

const MS: u64 = 1000;
/// The RO's clock is unrelated to the RW's.
const RO_AHEAD: u64 = 7_000_000;

/// One link with a lease duration of 100 ms.
struct Test {
    holder: Holder,
    report: Report,
    log: LogPositions,
}

impl Test {
    fn new() -> Test {
        let log = LogPositions { flushed: Lsn::ZERO, committed: Some(Lsn::ZERO) };
        Test { holder: Holder::new(100 * MS, Suspension::default()), report: Report::default(), log }
    }

    /// With a grant at 0 ms.
    fn granted() -> Test {
        let mut test = Test::new();
        assert!(test.request(0).joined);
        assert_eq!(test.grant_ms(), Some(0));
        test
    }

    fn positions(&mut self, flushed: u64, committed: u64, received: u64) -> &mut Test {
        self.log = LogPositions { flushed: Lsn::new(flushed), committed: Some(Lsn::new(committed)) };
        self.report.received = Lsn::new(received);
        self
    }

    fn step(&mut self, ms: u64) -> Events {
        self.holder.step(self.report, self.log, ms * MS)
    }

    fn request(&mut self, ms: u64) -> Events {
        self.report.request = RO_AHEAD + ms * MS;
        self.step(ms)
    }

    fn grant_ms(&self) -> Option<u64> {
        Some(self.holder.words()[0].checked_sub(RO_AHEAD)? / MS)
    }

    fn gates_until_ms(&self) -> Option<u64> {
        Some(self.holder.gates_until()? / MS)
    }
}

#[test]
fn l3_a_distant_ro_gates_commits_until_it_reaches_the_commit_lsn() {
    let mut test = Test::new();
    assert!(!test.positions(20, 20, 10).request(0).joined);
    assert!(test.positions(30, 30, 20).step(5).joined);
    assert_eq!((test.gates_until_ms(), test.grant_ms()), (Some(30), None));
    test.positions(40, 30, 30).step(10);
    assert_eq!((test.gates_until_ms(), test.grant_ms()), (Some(135), Some(0)));
}

#[test]
fn l3_a_lagging_ro_never_gates_commits() {
    let mut test = Test::new();
    for ms in (30..1000).step_by(10) {
        test.positions(ms, ms, ms - 30).request(ms);
        assert_eq!(test.gates_until_ms(), None);
    }
}

#[test]
fn l3_an_ro_that_stalls_while_joining_is_suspended() {
    let mut test = Test::new();
    test.positions(20, 20, 10).request(0);
    test.positions(30, 30, 20).step(5);
    assert_eq!(test.step(30), Events { suspended: true, ..Events::default() });
    assert_eq!(test.gates_until_ms(), None);
}

#[test]
fn l4_nothing_is_granted_before_the_recovered_log_is_committed() {
    let mut test = Test::new();
    test.log.committed = None;
    test.request(0);
    assert_eq!(test.grant_ms(), None);
}

#[test]
fn l5_a_holder_that_renews_without_receiving_gets_no_renewal() {
    let mut test = Test::granted();
    test.positions(10, 0, 0).step(1);
    assert!(!test.request(25).suspended);
    assert!(test.request(50).suspended);
    assert_eq!(test.holder.words()[1], RO_AHEAD + 1050 * MS);
    test.positions(10, 10, 10).request(75);
    assert_eq!((test.gates_until_ms(), test.grant_ms()), (Some(150), Some(25)));
    assert!(test.request(150).expired);
    assert!(!test.request(1049).joined);
    assert!(test.request(1050).joined);
}

#[test]
fn l5_a_frozen_holder_does_not_rejoin_by_its_last_request() {
    let mut test = Test::granted();
    test.positions(10, 0, 0).step(1);
    assert!(test.request(30).suspended);
    assert!(!test.positions(10, 10, 10).step(2000).joined);
}

#[test]
fn l5_suspensions_double_up_to_a_minute_and_reset() {
    let mut suspension = Suspension::default();
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        suspension = suspension.next(suspension.until);
        assert_eq!(suspension.length_us, seconds * 1000 * MS);
    }
    assert_eq!(suspension.next(suspension.until + 10_000 * MS).length_us, 1000 * MS);
}

#[test]
fn l6_an_entry_outlasts_the_lease_by_a_quarter() {
    let mut test = Test::granted();
    assert_eq!(test.step(124), Events::default());
    assert_eq!(test.step(125), Events { expired: true, ..Events::default() });
    assert!(test.request(126).joined, "it delayed no commit, so it is not suspended");
}

#[test]
fn l6_only_a_release_of_the_last_grant_ends_an_entry() {
    let mut test = Test::granted();
    test.request(25);
    test.report.released = RO_AHEAD;
    test.step(26);
    assert_eq!(test.gates_until_ms(), Some(150));
    test.report.released = test.report.request;
    assert_eq!(test.step(27), Events::default());
    assert_eq!((test.gates_until_ms(), test.grant_ms()), (None, None));
}

#[test]
fn l5_a_new_link_learns_of_the_running_suspension() {
    let mut test = Test { holder: Holder::new(100 * MS, Suspension::default().next(0)), ..Test::new() };
    test.request(400);
    assert_eq!(test.holder.words(), [0, RO_AHEAD + 1000 * MS]);
}

/// The proof leaves out joining and suspension, which only delay commits and grants. These ROs are therefore prompt.
#[test]
fn proof_cases_of_grants_and_their_end() {
    type Entry = (u64, Option<u64>);
    for case in include_str!("../../../../../tests/proof/generated/holders.jsonl").lines() {
        let (before, report, rw, after): (Entry, [u64; 3], [u64; 3], Entry) =
            serde_json::from_str(case).unwrap();
        let ([request, released, received], [committed, duration_us, now]) = (report, rw);
        let phase = before.1.map_or(Phase::Idle, |until| Phase::Granted { until });
        let mut holder = Holder { phase, grant: before.0, ..Holder::new(duration_us, Suspension::default()) };
        let (received, committed) = (Lsn::new(received), Some(Lsn::new(committed)));
        holder.step(
            Report { request, released, received },
            LogPositions { flushed: received, committed },
            now,
        );
        let expiry = holder.gates_until().filter(|_| !matches!(holder.phase, Phase::Joining { .. }));
        assert_eq!((holder.grant, expiry), after, "{case}");
    }
}
