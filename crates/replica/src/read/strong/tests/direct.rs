//! Reads that fetch their own timestamps, as an embedded replica's do over verbs.

use super::*;

fn without_epoch_lease() -> Pair {
    let Pair { state, .. } = Pair::new(LAYOUT);
    let (table, link) = attach_with(&state, Transport::Verbs, LAYOUT, FAR_US, Some(true.into()));
    Pair { state, table, link }
}

fn direct() -> Pair {
    let pair = without_epoch_lease();
    pair.upstream().renew(lease_clock_us());
    pair
}

/// The level that serves `query` without the fetcher, and the number of READs.
fn read(pair: &Pair, query: &Lookup) -> (Option<Served>, usize) {
    let level = pair.strong_at_once(query, Arrival::Now).as_ref().map(served);
    (level, pair.link.sampled.lock().drain(..).len())
}

#[test]
fn r3_an_unchanged_shard_takes_one_read_while_others_are_unapplied() {
    let (pair, all) = (direct(), Lookup::NamesBarrier);
    pair.written("a", 9);
    assert!(pair.strong_at_once(&all, Arrival::Now).is_some());
    assert_eq!(pair.link.sampled.lock().drain(..).len(), 1);
    let _ = pair.append("b", 0, 200);
    assert_eq!(read(&pair, &head("a")), (Some(Served::Shard), 1));
    assert_eq!(read(&pair, &head("absent")), (Some(Served::Shard), 1));
    assert_eq!([read(&pair, &head("b")), read(&pair, &all)], [(None, 1); 2]);
    let _ = pair.append("a", 10, 300);
    assert_eq!(read(&pair, &scan("a", 0, 3)), (Some(Served::Page), 2));
    assert_eq!(read(&pair, &head("a")).0, None);
}

#[tokio::test]
async fn a_changed_shard_waits_for_the_log_and_for_no_fetcher() {
    let (pair, query) = (direct(), head("a"));
    let appended = pair.append("a", 0, 100);
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    let _ = pair.append("a", 1, 200);
    pair.apply(appended, 100);
    assert_eq!(settle(&mut read).await.map(|reply| served(&reply)), Poll::Ready(Served::Waited));
}

#[test]
fn r6_a_direct_read_needs_the_epoch_lease() {
    assert_eq!(read(&without_epoch_lease(), &head("a")), (None, 0));
}

#[test]
fn r6_a_direct_read_that_outlasts_the_epoch_lease_serves_nothing() {
    const LEASE_US: u64 = 200_000;
    let Pair { state, .. } = Pair::new(LAYOUT);
    let (table, link) = attach_with(&state, Transport::Verbs, LAYOUT, LEASE_US, Some(true.into()));
    let pair = Pair { state, table, link };
    // The link waits for this lock before it samples a word.
    let stall = pair.link.sampled.lock();
    pair.upstream().renew(lease_clock_us());
    std::thread::scope(|threads| {
        let reader = threads.spawn(|| read(&pair, &head("a")));
        std::thread::sleep(Duration::from_micros(2 * LEASE_US));
        drop(stall);
        assert_eq!(reader.join().unwrap().0, None);
    });
}

#[tokio::test]
async fn a_slow_link_uses_shared_fetches_until_it_is_fast_again() {
    let (pair, query) = (direct(), head("a"));
    let is_fast = pair.link.direct.as_ref().unwrap();
    is_fast.store(false, Ordering::SeqCst);
    for _ in 0..100 {
        pair.fetching(pair.strong(&query, pair.now())).await;
    }
    assert_eq!((pair.fetches(), pair.link.sampled.lock().drain(..).len()), (100, 107));
    is_fast.store(true, Ordering::SeqCst);
    assert_eq!(
        (0..100).map(|_| read(&pair, &query)).collect::<Vec<_>>()[64..],
        [(Some(Served::Shard), 1); 36]
    );
}
