//! Direct reads, on the further queue pairs of an embedded replica's link.

use headwater_rdma::EXPORTS_MAX;
use headwater_timestamp::lease_clock_us;

use super::failures::Cut;
use super::*;

/// The reader's end of a link, and the owner's.
fn connect(exports: Vec<Export>) -> (Arc<dyn Link>, Arc<dyn Link>) {
    let ([near, far], (stream, accepted)) = (verbs_addresses(), tcp_sockets());
    let listener = Listener::bind((far, 0).into()).unwrap();
    let route = verbs::route_with_tos(listener.address().unwrap(), Some(near), None, DEADLINE).unwrap();
    let link =
        |side, stream, exports| verbs::link_with_lease(side, stream, exports, DEADLINE, DEADLINE).unwrap();
    thread::scope(|scope| {
        let owner =
            scope.spawn(|| link(Side::Accepting(listener.accept().unwrap().unwrap()), accepted, exports));
        (link(Side::Connecting(route.embedded(), TOKEN), stream, vec![]), owner.join().unwrap())
    })
}

/// Asserts that each direct read of `word` that is in time returns what was stored just before it.
fn assert_fresh(link: &dyn Link, table: &Region, word: usize) {
    let mut responses = 0;
    wait_for("100 responses", || {
        let stored = table.words()[word].fetch_add(word as u64, Ordering::SeqCst) + word as u64;
        responses += link.read_directly(TABLE, word).inspect(|read| assert_eq!(*read, stored)).iter().len();
        responses == 100
    });
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn threads_read_at_once_without_the_links_queue_until_it_closes() {
    let table = export(TABLE, 64, Access::Read);
    let (link, owner) = connect(vec![table.clone(), export(LOG, 64, Access::Write)]);
    assert!(link.direct_readers() >= 2 && owner.direct_readers() == 0);
    for (region, word) in [(TABLE, 64), (LOG, DATA), (9, DATA)] {
        assert_eq!(link.read_directly(region, word), None);
    }
    thread::scope(|scope| {
        for word in DATA..DATA + link.direct_readers() + 2 {
            let (link, table) = (&*link, &table.region);
            scope.spawn(move || assert_fresh(link, table, word));
        }
    });
    assert_eq!(link.stats().sends, 0);
    owner.close();
    assert_eq!(link.read_directly(TABLE, DATA), None);
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn r1_a_late_response_serves_no_later_read() {
    let (table, [near, far]) = (export(TABLE, 64, Access::Read), verbs_addresses());
    let (link, _owner) = connect(vec![table.clone()]);
    let cut = Cut::new(&[(far, near)]);
    for _ in 0..link.direct_readers() {
        assert_eq!(link.read_directly(TABLE, DATA + 1), None);
    }
    drop(cut);
    assert_fresh(&*link, &table.region, DATA);
    // A leftover completion would pass for a response.
    let _cut = Cut::new(&[(far, near)]);
    assert_eq!(link.read_directly(TABLE, DATA), None);
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn a_peer_that_offers_none_still_serves_shared_reads() {
    let (link, _owner) = connect((0..EXPORTS_MAX as u32).map(|id| export(id, 64, Access::Read)).collect());
    assert_eq!((link.direct_readers(), link.read_directly(TABLE, DATA)), (0, None));
    assert_eq!(value(link.read(TABLE, DATA)).unwrap(), 0);
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn e8_reads_end_at_the_deadline_unless_it_is_extended() {
    let table = export(TABLE, 64, Access::Read);
    let log = export(LOG, 64, Access::Write);
    let (link, owner) = connect(vec![table.clone(), log.clone()]);
    owner.allow_reads_until(lease_clock_us());
    link.write(LOG, DATA, &[7]).unwrap();
    wait_for("the write lands", || word(&log.region, DATA) == 7);

    let deadline_us = lease_clock_us() + 3_000_000;
    owner.allow_reads_until(deadline_us);
    value(link.read(TABLE, DATA)).unwrap();
    assert_fresh(&*link, &table.region, DATA);

    thread::sleep(Duration::from_micros((deadline_us + 1_000_000).saturating_sub(lease_clock_us())));
    for _ in 0..100 {
        assert_eq!(link.read_directly(TABLE, DATA), None);
    }
    assert!(!link.closed());
    value(link.read(TABLE, DATA)).unwrap_err();
    assert!(link.closed());
}
