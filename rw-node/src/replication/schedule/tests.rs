use headwater_protocol::regions::progress;

use super::*;

fn join(schedule: &Schedule, is_awaited: bool) -> Arc<Region> {
    let progress = Region::create("test", progress::WORDS).unwrap();
    schedule.set(Member { progress: progress.clone(), link: None, is_awaited });
    progress
}

/// Which of the doorbells `event` rings.
fn rung(regions: &[Arc<Region>], event: impl FnOnce()) -> Vec<bool> {
    let before = Vec::from_iter(regions.iter().map(|region| region.rings()));
    event();
    regions.iter().zip(before).map(|(region, before)| region.rings() != before).collect()
}

#[test]
fn s7_a_write_wakes_the_awaited_replicas_and_at_most_two_others() {
    let schedule = Schedule::default();
    let mut regions = Vec::from([true, true, true, false, false].map(|awaited| join(&schedule, awaited)));
    assert_eq!(rung(&regions, || schedule.appended()), [true; 5]);

    regions.push(join(&schedule, false));
    assert_eq!(rung(&regions, || schedule.appended()), [true, true, true, false, false, false]);
    assert_eq!(rung(&regions, || schedule.committed(Lsn::new(8))), [true, true, true, false, false, false]);
    assert_eq!(rung(&regions, || assert_eq!(schedule.round(), 3)), [false, false, false, true, true, true]);

    regions.push(join(&schedule, false));
    schedule.set(Member { progress: regions[3].clone(), link: None, is_awaited: true });
    assert_eq!(rung(&regions, || schedule.appended()), [true, true, true, true, false, false, false]);

    // The two that remain are no longer paced, and may have missed a write.
    assert_eq!(rung(&regions[4..], || schedule.remove(&regions[6])), [true, true, false]);
    assert_eq!(rung(&regions[4..], || schedule.appended()), [true, true, false]);
}

#[test]
fn s7_rounds_have_a_bounded_rate_but_an_occasional_write_has_no_pause() {
    let began = Instant::now();
    let mut budget = Budget { paid_until: began };
    let mut now = began;
    for _ in 0..101 {
        now += budget.pause_after_round(now, 16);
    }
    assert_eq!(now - began, Duration::from_millis(1600));
    assert_eq!(budget.pause_after_round(now + Duration::from_secs(1), 16), Duration::ZERO);
}
