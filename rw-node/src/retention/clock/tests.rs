use headwater_protocol::{Epoch, EpochStart};
use uuid::Uuid;

use super::Doubt::{Ahead, Behind, Unknown};
use super::Vote::Unreachable;
use super::*;

const NOW: u64 = 1_800_000_000_000;
const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;

fn started() -> ExpiryClock {
    ExpiryClock::new(None, Some(NOW), NOW)
}

/// Reads a clock that showed `start_ms` when the RW started.
fn read(clock: &mut ExpiryClock, start_ms: u64, elapsed_ms: u64) -> Option<Doubt> {
    clock.observe(Reading { wall_ms: start_ms + elapsed_ms, elapsed_ms });
    clock.time().err()
}

/// The log's last record has the new time, as after an earlier start with that clock.
fn restart(clock: &ExpiryClock, wall_ms: u64) -> ExpiryClock {
    ExpiryClock::new(Some(clock.record().clone()), Some(wall_ms), wall_ms)
}

fn vote(wall_ms: u64) -> Vote {
    Vote::Clock(Reading { wall_ms, elapsed_ms: 0 })
}

fn corrected(clock: &ExpiryClock, time_ms: u64) -> u64 {
    clock.time().unwrap().misdated.iter().map(|period| period.correct(time_ms)).fold(time_ms, u64::max)
}

#[test]
fn t5_a_jump_is_distrusted_until_it_is_undone_or_confirmed() {
    let mut clock = started();
    assert_eq!(read(&mut clock, NOW + MINUTE, 9 * DAY), None, "neither idle time nor a step is a jump");
    assert_eq!(read(&mut clock, NOW, 10 * DAY), None);
    assert_eq!(read(&mut clock, NOW + MINUTE + 1, 11 * DAY), Some(Ahead(MINUTE + 1)));
    assert_eq!(read(&mut clock, NOW + DAY, 99 * DAY), Some(Ahead(DAY)));
    assert_eq!(read(&mut clock, NOW, 100 * DAY), None);
    read(&mut clock, NOW + DAY, 101 * DAY);
    clock.confirm();
    assert_eq!(clock.time(), Ok(ExpiryTime { now_ms: NOW + 102 * DAY, misdated: Vec::new() }));
    assert_eq!(read(&mut clock, NOW + 2 * DAY, 102 * DAY), Some(Ahead(DAY)));
}

#[test]
fn t5_a_restart_allows_a_brief_downtime_and_hides_no_jump() {
    assert!(restart(&started(), NOW + 15 * MINUTE).time().is_ok());
    assert_eq!(restart(&started(), NOW + 16 * MINUTE).time(), Err(Ahead(16 * MINUTE)));
    for jump in [5 * MINUTE, DAY] {
        let mut clock = started();
        read(&mut clock, NOW + jump, 0);
        let clock = restart(&restart(&clock, NOW + jump), NOW + jump);
        assert_eq!(clock.time(), Err(Ahead(jump)));
        assert!(restart(&clock, NOW + 3 * MINUTE).time().is_ok());
    }
}

#[test]
fn t5_without_a_record_only_the_nodes_own_log_counts() {
    let doubt = |stored, log_ms| ExpiryClock::new(stored, log_ms, NOW).time().err();
    assert_eq!(doubt(None, Some(NOW - MINUTE)), None);
    assert_eq!(doubt(None, Some(NOW - DAY)), Some(Ahead(DAY)));
    assert_eq!(doubt(None, None), Some(Unknown));
    assert_eq!(doubt(Some(ClockRecord::default()), Some(NOW)), Some(Unknown));
}

#[test]
fn t5_a_majority_of_at_least_two_clocks_decides() {
    let same = vote(NOW + MINUTE);
    let other = vote(NOW - DAY);
    for (votes, expected) in [
        (&[][..], Some(Unknown)),
        (&[other], Some(Unknown)),
        (&[other, Unreachable], Some(Unknown)),
        (&[same, Unreachable, Unreachable], Some(Unknown)),
        (&[same], None),
        (&[same, other], None),
        (&[same, Unreachable], None),
        (&[other, other], Some(Ahead(DAY))),
    ] {
        let mut clock = ExpiryClock::new(None, None, NOW);
        clock.count(votes);
        assert_eq!(clock.time().err(), expected, "{votes:?}");
    }
}

#[test]
fn t5_a_majority_overrules_a_steady_clock_but_not_the_operator() {
    let mut clock = started();
    let others = [vote(NOW - DAY); 2];
    clock.count(&[others[0], Unreachable]);
    assert!(clock.time().is_ok());
    clock.count(&others);
    assert_eq!(clock.time(), Err(Ahead(DAY)));
    clock.confirm();
    clock = restart(&clock, NOW);
    clock.count(&others);
    assert!(clock.time().is_ok());
    // Agreement ends the confirmation.
    clock.count(&[vote(NOW); 2]);
    clock.count(&others);
    assert_eq!(clock.time(), Err(Ahead(DAY)));
}

#[test]
fn t5_entries_that_are_dated_too_early_keep_their_true_age() {
    let mut clock = started();
    read(&mut clock, NOW, DAY);
    assert_eq!(read(&mut clock, NOW - 9 * DAY, 2 * DAY), Some(Behind(9 * DAY)));
    let ro = ClockRecord::default().following(clock.record(), NOW + 2 * DAY);
    let promoted = ExpiryClock::new(Some(ro), None, NOW + 2 * DAY);
    let mut confirmed = restart(&clock, NOW - 7 * DAY);
    confirmed.confirm();
    assert_eq!(corrected(&confirmed, NOW - 7 * DAY), NOW - 7 * DAY, "the jump back was a correction");
    assert_eq!(read(&mut clock, NOW, 3 * DAY), None);
    for clock in [clock, promoted] {
        let times = [NOW - 9 * DAY, NOW - 8 * DAY, NOW - 7 * DAY, NOW];
        assert_eq!(times.map(|time| corrected(&clock, time)), [NOW - 9 * DAY, NOW + DAY, NOW + 2 * DAY, NOW]);
    }
}

#[test]
fn t5_a_promoted_node_judges_its_clock_by_the_previous_rws_trusted_time() {
    let mut rw = started();
    read(&mut rw, NOW + DAY, 0);
    for (wall_ms, expected) in [(NOW, None), (NOW + DAY, Some(Ahead(DAY)))] {
        let ro = ClockRecord::default().following(rw.record(), wall_ms);
        assert_eq!(ExpiryClock::new(Some(ro), None, wall_ms).time().err(), expected);
    }
}

#[test]
fn t5_a_record_is_stored_each_minute_and_after_a_jump() {
    let stored = started().record().clone();
    for (start_ms, elapsed_ms, expected) in
        [(NOW, MINUTE - 1, false), (NOW, MINUTE, true), (NOW - DAY, DAY, true)]
    {
        let mut clock = started();
        read(&mut clock, start_ms, elapsed_ms);
        assert_eq!(clock.outdates(Some(&stored)), expected, "{start_ms} {elapsed_ms}");
    }
}

/// The history after `history`, of a log that ended at `end`.
fn next_epoch(history: &History, end: u64) -> History {
    let epoch = EpochStart {
        epoch: Epoch::new(history.0.len() as u64 + 1),
        start: Lsn::new(end),
        previous_end: Lsn::new(end),
        previous_chain: 0,
        lease_ms: 0,
        node: Uuid::nil(),
        id: None,
    };
    History([&history.0[..], &[epoch]].concat())
}

/// The LSN up to which entries exceed `age_ms`, by a clock that is in doubt.
fn aged(clock: &ExpiryClock, age_ms: u64) -> u64 {
    let Ages::Observed(marks) = clock.ages() else { panic!("the clock is trusted") };
    observed::older_than(&marks, age_ms).get()
}

#[test]
fn t5_in_doubt_ages_are_the_running_time_whatever_the_wall_clock_shows() {
    const HOUR: u64 = 60 * MINUTE;
    let mut clock = started();
    let mut history = History(Vec::new());
    // The LSN is the total running time. The RW runs for 8 hours on each of 90 days.
    let mut lsn = 0;
    for day in 0..90 {
        history = next_epoch(&history, lsn);
        for elapsed_ms in (MINUTE..=8 * HOUR).step_by(MINUTE as usize) {
            let wall_ms =
                [NOW + day * DAY, NOW + 999 * DAY, NOW - 999 * DAY][(lsn / (5 * HOUR) % 3) as usize];
            read(&mut clock, wall_ms, elapsed_ms);
            lsn += MINUTE;
            clock.mark(&history, Lsn::new(lsn));
        }
        // Every other time, an RO takes over.
        let wall_ms = NOW + (day + 1) * DAY;
        let ro = ClockRecord::default().following(clock.record(), wall_ms);
        assert!(serde_json::to_string(&ro).unwrap().len() < 4000);
        clock =
            if day % 2 == 0 { restart(&clock, wall_ms) } else { ExpiryClock::new(Some(ro), None, wall_ms) };
        for age_ms in [HOUR, DAY, 10 * DAY] {
            let bounds = lsn.saturating_sub(age_ms * 3 / 2)..=lsn.saturating_sub(age_ms);
            assert!(bounds.contains(&aged(&clock, age_ms)), "{day} {age_ms}: {}", aged(&clock, age_ms));
        }
    }
}

#[test]
fn t5_ages_apply_only_to_the_log_that_was_observed() {
    let first = next_epoch(&History(Vec::new()), 0);
    let second = next_epoch(&first, 50);
    let mut rw = ExpiryClock::new(None, None, NOW);
    rw.mark(&second, Lsn::new(100));
    read(&mut rw, NOW, DAY);
    assert_eq!([aged(&rw, DAY - 1), aged(&rw, DAY)], [100, 0]);
    let ro = ClockRecord::default().following(rw.record(), NOW);
    for (history, expected) in [
        (next_epoch(&second, 100), 100),
        (next_epoch(&second, 70), 70),
        (next_epoch(&next_epoch(&second, 70), 200), 70),
        (next_epoch(&next_epoch(&first, 40), 200), 0),
    ] {
        let mut promoted = ExpiryClock::new(Some(ro.clone()), None, NOW);
        promoted.mark(&history, Lsn::new(200));
        assert_eq!(aged(&promoted, MINUTE), expected, "{history:?}");
    }
}

#[test]
fn t5_in_doubt_a_restart_loses_little_of_a_short_run() {
    for (stored_ms, elapsed_ms, expected) in
        [(0, 1000, true), (40_000, 50_000, false), (40_000, 55_000, true)]
    {
        let mut clock = restart(&started(), NOW + DAY);
        read(&mut clock, NOW + DAY, stored_ms);
        let stored = clock.record().clone();
        read(&mut clock, NOW + DAY, elapsed_ms);
        assert_eq!(clock.outdates(Some(&stored)), expected, "{stored_ms} {elapsed_ms}");
    }
}
