use super::Decision::{Retry, Serve, Sync, Wait};
use super::*;
use crate::Consistency::{AtLeast, Bounded, Eventual, Strong};

fn lsn(number: u64) -> Lsn {
    Lsn::new(number)
}

fn at(number: u64) -> Progress {
    let mut progress = Progress::default();
    progress.mark(lsn(number), false);
    progress
}

fn arrive(progress: &Progress, level: Consistency, session: u64) -> Read {
    progress.arrive(level, lsn(session), Moment::now)
}

fn sync(progress: &mut Progress, level: Consistency, mark: u64) {
    assert!(progress.begin_sync(level, Some(7), Moment::now()));
    progress.mark(lsn(mark), true);
}

#[test]
fn v2_no_level_reads_an_unclean_position_or_a_rebuild() {
    let mut progress = at(10);
    let reads =
        [Strong, Eventual, AtLeast(lsn(5)), Bounded(Duration::MAX)].map(|level| arrive(&progress, level, 0));
    let decide = |progress: &Progress| reads.each_ref().map(|read| progress.decide(read));
    sync(&mut progress, Strong, 10);
    progress.change(None);
    assert_eq!((decide(&progress), progress.tracked()), ([Wait; 4], None));
    progress.change(Some(lsn(20)));
    assert_eq!(decide(&progress), [Serve(lsn(20)); 4]);
    progress.reset();
    progress.change(Some(lsn(5)));
    assert_eq!(decide(&progress), [Wait; 4]);
    progress.mark(lsn(8), false);
    assert_eq!(decide(&progress), [Sync(Strong), Serve(lsn(8)), Serve(lsn(8)), Sync(Strong)]);
}

#[test]
fn v3_strong_reads_share_only_a_strong_sync_that_was_sent_after_they_arrived() {
    let mut progress = at(10);
    let early = arrive(&progress, Strong, 0);
    sync(&mut progress, Eventual, 15);
    assert!(progress.begin_sync(Strong, None, Moment::now()));
    let late = arrive(&progress, Strong, 0);
    assert!(!progress.begin_sync(Strong, None, Moment::now()));
    progress.mark(lsn(18), false);
    assert_eq!(progress.decide(&early), Sync(Strong));
    progress.mark(lsn(20), true);
    assert_eq!([&early, &late].map(|read| progress.decide(read)), [Serve(lsn(20)), Sync(Strong)]);
}

#[test]
fn v5_a_sync_holds_only_on_its_stream() {
    let mut progress = at(10);
    let read = arrive(&progress, Strong, 0);
    sync(&mut progress, Strong, 20);
    assert_eq!(progress.tracked(), Some((7, lsn(20))));
    progress.end_stream();
    progress.mark(lsn(30), false);
    assert_eq!((progress.decide(&read), progress.tracked()), (Sync(Strong), None));
}

#[test]
fn a_weak_read_needs_the_rw_only_if_its_node_lags() {
    let mut progress = at(10);
    let reads = [(Eventual, 0), (Eventual, 15), (AtLeast(lsn(25)), 0), (Eventual, 99), (AtLeast(lsn(99)), 0)]
        .map(|(level, session)| arrive(&progress, level, session));
    let decide = |progress: &Progress| reads.each_ref().map(|read| progress.decide(read));
    assert_eq!(decide(&progress)[1..], [Sync(Eventual); 4]);
    sync(&mut progress, Eventual, 20);
    assert_eq!(decide(&progress), [Serve(lsn(10)), Serve(lsn(15)), Sync(Strong), Sync(Strong), Sync(Strong)]);
    sync(&mut progress, Strong, 30);
    assert_eq!(decide(&progress)[2..], [Serve(lsn(25)), Serve(lsn(30)), Retry]);
    let local = reads.map(|read| read.within(lsn(10), lsn(30)).map(Lsn::get));
    assert_eq!(local, [Some(10), Some(15), Some(25), Some(30), None]);
}

#[test]
fn a_bounded_read_counts_from_when_the_sync_was_sent() {
    let (mut progress, sent, second) = (at(10), Moment::now(), Duration::from_secs(1));
    progress.begin_sync(Strong, None, sent);
    progress.mark(lsn(10), true);
    progress.end_stream();
    let decide = |age, monotonic, wall| {
        let now = || Moment { monotonic: sent.monotonic + monotonic * second, wall };
        progress.decide(&progress.arrive(Bounded(age * second), Lsn::ZERO, now))
    };
    assert_eq!(decide(2, 1, sent.wall + second), Serve(lsn(10)));
    assert_eq!(decide(2, 3, sent.wall + 3 * second), Sync(Strong));
    assert_eq!(decide(0, 0, sent.wall), Sync(Strong));
    assert_eq!(decide(2, 1, sent.wall + 3 * second), Sync(Strong), "the host was suspended");
    assert_eq!(decide(2, 1, sent.wall - second), Serve(lsn(10)), "the wall clock was set back");
    assert_eq!(decide(2, 3, sent.wall - second), Sync(Strong));
}

#[test]
fn a_stream_starts_without_the_rw_unless_its_node_lags_or_only_strong_reads_wait() {
    let (mut progress, now) = (at(10), Instant::now());
    let later = now + Duration::from_secs(1);
    sync(&mut progress, Strong, 20);
    assert_eq!([19, 20].map(|applied| progress.start_level(lsn(applied), now)), [Strong, Eventual]);
    progress.want(Strong, later);
    assert_eq!([now, later].map(|at| progress.start_level(lsn(20), at)), [Strong, Eventual]);
    progress.want(Eventual, later);
    assert_eq!(progress.start_level(lsn(20), now), Eventual);
}
