//! Reads over a network link. The tests poll the fetcher, so they decide when fetches are sent.

use futures_util::future::join_all;

use super::*;

#[tokio::test]
async fn r2_one_fetch_serves_all_waiting_reads_at_every_level() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    pair.written("a", 9);
    let _ = pair.append("a", 10, 300);
    let queries = [head("b"), scan("a", 0, 3), head("b")];
    let reads = join_all(queries.iter().map(|query| pair.strong(query, pair.now())));
    let levels: Vec<_> = pair.fetching(reads).await.iter().map(served).collect();
    assert_eq!(levels, [Served::Shard, Served::Page, Served::Shard]);
    assert_eq!(pair.fetches(), 1);
    assert_eq!(pair.link.sampled.lock().len(), 4, "the global word, two shards and one page");
}

#[tokio::test]
async fn r1_a_fetch_does_not_serve_a_read_that_arrived_while_it_was_in_flight() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    let (query, before) = (head("a"), pair.now());
    assert_eq!(served(&pair.fetching(pair.strong(&query, before)).await), Served::FetchedGlobal);
    let during = Nanos(pair.state.nanos(pair.link.sampled.lock()[0]).0 + 1);
    assert!(pair.strong_at_once(&query, Arrival::At(before)).is_some());
    assert!(pair.strong_at_once(&query, Arrival::At(during)).is_none());
    assert!(pair.strong_at_once(&query, Arrival::Now).is_none());
}

#[tokio::test]
async fn verbs_fetches_shard_words_in_advance_only_while_the_ro_lags() {
    let pair = Pair::over(Transport::Verbs, LAYOUT);
    let query = head("a");
    pair.fetching(pair.strong(&query, pair.now())).await;
    assert_eq!(pair.link.sampled.lock().len(), 1);
    let _ = pair.append("b", 0, 100);
    for fetches in [3, 4] {
        assert_eq!(served(&pair.fetching(pair.strong(&query, pair.now())).await), Served::Shard);
        assert_eq!(pair.fetches(), fetches);
    }
}

#[tokio::test]
async fn soon_after_a_lag_one_fetch_has_the_shard_words_of_many_connections() {
    let pair = Pair::over(Transport::Tcp, Layout { shard_slots: 1 << 14, ..LAYOUT });
    [false, true].into_iter().for_each(|is_current| pair.upstream().note_fetch(is_current));
    pair.table.stamp_global(Lsn::new(100));
    let (arrival, deadline) = (pair.now(), Instant::now() + Duration::from_secs(600));
    let batches = (0..64).map(|n| pair.state.prefetch([head(&n.to_string())].into_iter(), deadline));
    pair.fetching(join_all(batches)).await;
    for n in 0..64 {
        let response = pair.strong_at_once(&head(&n.to_string()), Arrival::At(arrival));
        assert_eq!(response.as_ref().map(served), Some(Served::Shard), "{n}");
    }
}

#[tokio::test]
async fn reads_that_overflow_a_fetch_are_served_by_later_ones() {
    let pair = Pair::over(Transport::Tcp, Layout { shard_slots: 1 << 14, ..LAYOUT });
    pair.table.stamp_global(Lsn::new(100));
    let queries: Vec<_> = (0..2 * FETCH_WORDS_MAX).map(|n| head(&n.to_string())).collect();
    let mut reads: Vec<_> = queries.iter().map(|query| Box::pin(pair.strong(query, pair.now()))).collect();
    for read in &mut reads {
        assert!(settle(&mut read.as_mut()).await.is_pending());
    }
    assert!(pair.fetching(join_all(reads)).await.iter().all(|response| served(response) == Served::Shard));
    assert!(pair.fetches() > 1);
}

#[tokio::test]
async fn one_timer_expires_each_read_at_its_own_deadline() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    let appended = pair.append("a", 0, 100);
    let query = head("a");
    pair.fetching(async {
        let mut patient = pin!(pair.strong(&query, pair.now()));
        assert!(settle(&mut patient).await.is_pending());
        let read = async |ms| {
            let deadline = Instant::now() + Duration::from_millis(ms);
            assert!(pair.state.strong(&query, pair.now(), deadline).await.is_none());
            assert!(Instant::now() >= deadline);
        };
        tokio::join!(read(40), read(10));
        pair.apply(appended, 100);
        assert_eq!(served(&patient.await), Served::Waited);
    })
    .await;
}

#[tokio::test]
async fn a_waiting_read_moves_to_the_next_link() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    let query = head("a");
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    table(&pair.state, LAYOUT, FAR_US);
    pair.upstream().renew(lease_clock_us());
    assert!(settle(&mut read).await.is_ready());
}

#[tokio::test]
async fn a_read_that_is_polled_after_its_deadline_uses_its_completed_fetch() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    let (query, deadline) = (head("a"), Instant::now() + Duration::from_secs(60));
    let mut read = pin!(async { reply(pair.state.strong(&query, pair.now(), deadline).await.unwrap()) });
    assert!(settle(&mut read).await.is_pending());
    pair.fetching(pair.strong(&query, pair.now())).await;
    pair.upstream().queue.expire(deadline, &mut Vec::new());
    assert!(settle(&mut read).await.is_ready());
}

#[tokio::test]
async fn a_batch_waits_once_and_then_only_reads_that_are_behind_wait() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    pair.written("a", 9);
    let _ = pair.append("a", 10, 300);
    let (queries, arrival) = ([head("b"), scan("a", 0, 3), head("a")], Instant::now());
    assert!(pair.state.needs_fetch(arrival));
    let batch = pair.state.prefetch(queries.iter().cloned(), arrival + Duration::from_secs(600));
    assert!(pair.fetching(batch).await);
    let at_once =
        |query| pair.strong_at_once(&query, Arrival::At(pair.state.nanos(arrival))).as_ref().map(served);
    assert_eq!(queries.map(at_once), [Some(Served::Shard), Some(Served::Page), None]);
    assert_eq!(pair.fetches(), 1);
    assert!(!pair.state.needs_fetch(arrival) && pair.state.needs_fetch(Instant::now()));
}

#[tokio::test]
async fn r1_on_a_coarse_clock_a_read_accepts_its_own_fetch_and_no_earlier_one() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    // No fetch is sent at a later time than this.
    let (at, a, b) = (Nanos(u64::MAX), head("a"), head("b"));
    let _ = pair.append("other", 0, 100);
    pair.fetching(join_all([pair.strong(&a, at), pair.strong(&b, at)])).await;
    assert_eq!(pair.fetches(), 1);

    let _ = pair.append("b", 0, 200);
    let arrival = Arrival::Before { at, fetch: pair.state.next_fetch(), is_first: false };
    assert!(pair.strong_at_once(&a, arrival).is_none());
    pair.fetching(pair.state.prefetch([a.clone()].into_iter(), Instant::now() + Duration::from_secs(600)))
        .await;
    assert!(pair.strong_at_once(&a, arrival).is_some());
    assert!(pair.strong_at_once(&b, arrival).is_none(), "its word is from the first fetch");
}

#[tokio::test]
async fn a_read_locks_the_queue_once_and_its_fetch_twice() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    let query = head("a");
    let locks = || pair.upstream().queue.locks.swap(0, Ordering::SeqCst);
    pair.fetching(async {
        // The first read also sets the timer.
        pair.strong(&query, pair.now()).await;
        locks();
        join_all((0..10).map(|_| pair.strong(&query, pair.now()))).await;
    })
    .await;
    assert_eq!((locks(), pair.fetches()), (10 + 2, 2));
}

#[tokio::test]
async fn a_read_that_moves_to_another_task_is_woken_there_and_a_dropped_one_is_forgotten() {
    let pair = Pair::over(Transport::Tcp, LAYOUT);
    let state = pair.state.clone();
    let now = pair.now();
    let read = move || {
        let state = state.clone();
        Box::pin(async move {
            reply(state.strong(&head("a"), now, Instant::now() + Duration::from_secs(600)).await.unwrap())
        })
    };
    let mut dropped = read();
    let mut moved = read();
    assert!(
        settle(&mut dropped.as_mut()).await.is_pending() && settle(&mut moved.as_mut()).await.is_pending()
    );
    drop(dropped);
    let moved = tokio::spawn(moved);
    tokio::task::yield_now().await;
    assert_eq!(served(&pair.fetching(moved).await.unwrap()), Served::ReusedGlobal);
}

#[tokio::test]
async fn r9_a_waiting_read_is_served_once_the_index_shows_its_shard_unchanged() {
    let pair = Pair::over(Transport::Tcp, Layout { shard_slots: 1, page_slots: 1, ..LAYOUT });
    pair.written("a", 3);
    let end = 1 << 20;
    let change = pair.append("b", 0, end);
    let unrelated = head("a");
    let changed = head("b");
    pair.fetching(async {
        let mut unrelated = pin!(pair.strong(&unrelated, pair.now()));
        let mut changed = pin!(pair.strong(&changed, pair.now()));
        assert!(settle(&mut unrelated).await.is_pending() && settle(&mut changed).await.is_pending());
        let record = headwater_wal::Record::Change(change.clone());
        let start = Lsn::new(40);
        let epoch = Epoch::new(1);
        let received =
            headwater_wal::Received { record, start, end: Lsn::new(end), epoch, chain: 0, time_ms: 0 };
        pair.upstream().pipeline.unapplied.cover(start, &[received].into());
        assert_eq!(served(&unrelated.await), Served::Shard);
        assert!(settle(&mut changed).await.is_pending());
        pair.apply(change, end);
        assert_eq!(served(&changed.await), Served::Waited);
    })
    .await;
}
