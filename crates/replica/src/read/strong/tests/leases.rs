//! Reads under a read lease.

use super::*;

impl Pair {
    /// A holder that has applied entries 0 to 9 of shard `a`.
    fn holder() -> Pair {
        let pair = Pair::over(Transport::Tcp, LAYOUT);
        pair.written("a", 9);
        pair.lease_until(u64::MAX);
        pair
    }

    fn lease_until(&self, us: u64) {
        self.upstream().read_lease.as_ref().unwrap().set_expiry(us);
    }

    /// Receives a change that the RW has not committed.
    fn receive(&self, change: Change, lsn: u64) -> Change {
        self.upstream().leased_table().unwrap().stamp(&change, Lsn::new(lsn), Some(&self.state.log));
        change
    }

    fn at_once(&self, query: Lookup) -> Option<Served> {
        self.strong_at_once(&query, Arrival::At(self.now())).as_ref().map(served)
    }
}

fn append(shard: &str, seqno: u64) -> Change {
    let (shard, seqno) = (ShardName::new(shard).unwrap(), Seqno::new(seqno).unwrap());
    Change::Append { shard, seqno, data: Bytes::new() }
}

#[test]
fn l9_only_reads_of_pending_data_wait() {
    let pair = Pair::holder();
    let listing = || Lookup::Names { prefix: String::new(), after: String::new(), limit: 10 };
    assert_eq!(pair.at_once(head("a")), Some(Served::ReusedGlobal));

    pair.receive(append("a", 10), 200);
    assert_eq!(pair.at_once(head("a")), None);
    assert_eq!(pair.at_once(head("b")), Some(Served::Shard));
    assert_eq!(pair.at_once(scan("a", 0, 3)), Some(Served::Page));
    assert_eq!(pair.at_once(listing()), Some(Served::ReusedGlobal));

    pair.receive(Change::Truncate { shard: ShardName::new("a").unwrap(), cut: Seqno::new(2).unwrap() }, 300);
    assert_eq!(pair.at_once(scan("a", 0, 3)), None);
    assert_eq!(pair.at_once(scan("a", 4, 3)), Some(Served::Page));

    pair.receive(append("b", 0), 400);
    assert_eq!((pair.at_once(head("b")), pair.at_once(listing())), (None, None));
    assert_eq!(pair.state.stats.counts.get(BY_LEASE), 5);
}

#[test]
fn l9_an_expired_lease_serves_nothing() {
    let pair = Pair::holder();
    pair.lease_until(lease_clock_us());
    assert_eq!(pair.at_once(head("a")), None);
}

#[test]
fn l11_a_read_lease_needs_the_epoch_lease() {
    let pair = Pair::holder();
    attach(&pair.state, Transport::Tcp, LAYOUT, FAR_US);
    pair.lease_until(u64::MAX);
    assert_eq!(pair.at_once(head("a")), None);
    pair.upstream().renew(lease_clock_us());
    assert!(pair.at_once(head("a")).is_some());
}

#[tokio::test]
async fn l10_the_apply_can_win_and_later_records_do_not_delay_the_read() {
    let pair = Pair::holder();
    let first = pair.receive(append("a", 10), 200);
    let query = head("a");
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    pair.receive(append("a", 11), 300);
    pair.apply(first, 200);
    assert_eq!(settle(&mut read).await.map(|response| served(&response)), Poll::Ready(Served::Waited));
}

#[tokio::test]
async fn l10_a_fetch_serves_a_read_whose_pending_record_never_commits() {
    let pair = Pair::holder();
    pair.receive(append("a", 10), 200);
    let response = pair.fetching(pair.strong(&scan("a", 9, 5), pair.now())).await;
    assert_eq!((served(&response), seqnos(&response)), (Served::FetchedGlobal, vec![9]));
}

#[test]
fn l9_a_pending_commit_holds_up_each_of_its_shards() {
    use headwater_shard_log::{Step, StepKind};

    let pair = Pair::holder();
    let (name, seqno) = (|name| ShardName::new(name).unwrap(), |n| Seqno::new(n).unwrap());
    pair.receive(append("a", 10), 200);
    assert_eq!(pair.at_once(Lookup::Barrier(None)), None, "a barrier covers appends too");
    assert_eq!(pair.at_once(scan("a", 0, 3)), Some(Served::Page));

    let steps = [
        Step::adding(StepKind::Append, name("b"), Seqno::ZERO, Bytes::new()),
        Step::removing(StepKind::Delete, name("a"), Seqno::ZERO, seqno(10)),
    ];
    pair.upstream().leased_table().unwrap().stamp_commit(&steps, Lsn::new(300));
    for query in
        [head("b"), scan("a", 0, 3), Lookup::Names { prefix: String::new(), after: String::new(), limit: 10 }]
    {
        assert_eq!(pair.at_once(query), None);
    }
}

#[test]
fn r3_a_scan_from_beyond_a_deleted_head_waits_for_the_recreation() {
    use headwater_shard_log::{Step, StepKind};

    let pair = Pair::over(Transport::Tcp, LAYOUT);
    // The head ends a page, so the scan checks a page that holds no entry.
    let head = u64::from(LAYOUT.page_entries) - 1;
    pair.written("a", head);
    pair.lease_until(u64::MAX);
    let (name, seqno) = (ShardName::new("a").unwrap(), |n| Seqno::new(n).unwrap());
    let far = 3 * u64::from(LAYOUT.page_entries);
    let steps = [
        Step::removing(StepKind::Delete, name.clone(), Seqno::ZERO, seqno(head)),
        Step::adding(StepKind::Recreate, name, seqno(far), Bytes::new()),
    ];
    pair.upstream().leased_table().unwrap().stamp_commit(&steps, Lsn::new(100_000));
    assert_eq!(pair.at_once(scan("a", far, 1)), None);
}
