//! A paced replica asks for the log (S7).

use headwater_rdma::Region;

use super::*;
use crate::replication::ship::threads::run_alone;
use crate::replication::ship::{ShipTask, Shipper};

#[track_caller]
fn wait_until(is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < LONG);
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn m2_a_demand_during_a_commit_gets_that_commit() {
    let (test, shipped) = (Test::new(CommitMode::Local, false), Arc::<AtomicU64>::default());
    let (committer, replica) = (&test.committer, Replica::fake_with(shipped.clone()));
    committer.advance();
    let start = committer.published();
    replica.set_word(progress::RECEIVED, start.get());
    replica.set_word(progress::CLOCK, headwater_node::lease_clock_us());
    let shipper = Shipper {
        replica: replica.clone(),
        wal: test.wal.clone(),
        log_region: Region::create("test", progress::WORDS).unwrap(),
        committer: committer.clone(),
        members: test.members(),
        heartbeat: 10 * LONG,
        authority: authority(committer, None),
        replicas: committer.replicas.clone(),
        closing: Stop::default(),
        is_embedded: true,
        _access: None,
    };
    let shipper = std::thread::spawn(move || run_alone(ShipTask::new(shipper, start, ()), Duration::ZERO));
    wait_until(|| shipped.load(Ordering::SeqCst) == start.get());
    // Only the demand wakes the shipper from now on.
    committer.replicas.schedule.remove(&replica.progress);

    let commit = committer.commit_lock.lock();
    let condition = CommitCondition { mode: CommitMode::Local, fallback: None };
    let lsn = committer.writer.compare_and_set(shard(), None, "x".into(), condition).after;
    test.wal.wake_flusher();
    wait_until(|| test.wal.flushed() == lsn);
    replica.set_word(progress::DEMAND, 1);
    replica.progress.ring();
    // Time for a faulty shipper to send the old commit LSN.
    std::thread::sleep(Duration::from_millis(100));
    committer.commit_batch(committer.writer.take(lsn, |_| true).0, lsn);
    drop(commit);
    wait_until(|| shipped.load(Ordering::SeqCst) == lsn.get());

    replica.link.close();
    replica.progress.ring();
    shipper.join().unwrap();
}
