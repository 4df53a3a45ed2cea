//! The commit path with read lease holders.

use super::*;
use crate::lease::read::Outbox;

/// An RO outside the commit quorum that has requested a lease.
fn holder(test: &Test) -> (Ro, Arc<Outbox>) {
    let replica = test.committer.replicas.add_fake(false);
    replica.set_word(progress::RECEIVED, test.wal.flushed().get());
    replica.set_word(progress::REQUEST, 1);
    let outbox = test.committer.read_leases().register(&replica);
    test.committer.advance();
    (Ro { committer: test.committer.clone(), replica }, outbox)
}

#[tokio::test]
async fn l1_a_write_is_invisible_until_every_holder_has_received_it() {
    let test = Test::new(CommitMode::Local, false);
    let holders = [holder(&test), holder(&test)];
    let handled = test.write(None, None, LONG).await;
    for (ro, outbox) in &holders {
        assert_eq!(outbox.words(), [1, 0]);
        assert_eq!((test.head(), test.committer.table.global()), (None, test.wal.recovered()));
        ro.replica.set_word(progress::RECEIVED, test.wal.flushed().get());
        test.committer.advance();
    }
    assert_eq!(test.head(), Some(0));
    committed(handled).await;
}

#[tokio::test]
async fn l1_neither_a_deadline_nor_a_shutdown_bypasses_a_holder() {
    let test = Test::new(CommitMode::Local, false);
    let _holder = holder(&test);
    unknown(test.write(None, Some(CommitMode::Received(1)), Duration::ZERO).await).await;
    test.committer.abort_waits();
    test.committer.advance();
    assert_eq!(test.head(), None);
}

#[tokio::test]
async fn l2_a_holder_gates_commits_after_its_link_has_closed() {
    let test = Test::new(CommitMode::Local, false);
    let (ro, outbox) = holder(&test);
    ro.leaves();
    drop(outbox);
    test.committer.advance();
    test.write(None, None, LONG).await;
    assert_eq!(test.head(), None);
    assert_eq!(test.committer.read_leases().status().holders.len(), 1);
}

#[test]
fn flushes_are_urgent_only_while_a_lease_is_held() {
    let test = Test::new(CommitMode::Local, false);
    assert!(!test.wal.is_urgent());
    let (ro, _outbox) = holder(&test);
    assert!(test.wal.is_urgent());
    ro.replica.set_word(progress::RELEASED, 1);
    test.committer.advance();
    assert!(!test.wal.is_urgent());
}

#[tokio::test]
async fn l6_the_timer_resumes_commits_without_a_shipper() {
    let test = Test::new(CommitMode::Local, false);
    *test.committer.read_leases() = ReadLeases::new(200_000);
    tokio::spawn(test.committer.clone().expire_read_leases());
    tokio::task::yield_now().await;
    holder(&test).0.leaves();
    committed(test.write(None, None, Duration::from_secs(20)).await).await;
    let status = test.committer.read_leases().status();
    assert_eq!((status.holders.len(), status.expirations), (0, 1));
}

#[tokio::test]
async fn a_superseded_rw_does_not_wait_for_a_lease_to_expire() {
    let test = Test::new(CommitMode::Local, false);
    let _holder = holder(&test);
    let handled = test.write(None, None, LONG).await;
    test.committer.abort_waits();
    assert!(unknown(handled).await.contains("read lease holder"));
    assert_eq!(timeout(Duration::from_secs(20), test.committer.drain()).await, Ok(false));
}

#[test]
fn c2_the_status_of_read_leases_does_not_wait_for_a_batch() {
    let test = Test::new(CommitMode::Local, false);
    let (_holder, committer, (sender, status)) =
        (holder(&test), test.committer.clone(), std::sync::mpsc::channel());
    let _batch = test.committer.commit_lock.lock();
    std::thread::spawn(move || sender.send(committer.read_leases().status()));
    assert_eq!(status.recv_timeout(Duration::from_secs(20)).unwrap().holders.len(), 1);
}
