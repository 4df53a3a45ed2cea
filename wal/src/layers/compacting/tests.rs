use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use headwater_protocol::status::DiskStatus;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{ShardLog, Step, StepKind};
use tempfile::TempDir;

use super::*;
use crate::layers::{LayerStore, Limits, Progress};

const END: Lsn = Lsn::new(8000);

fn low_disk(exhausted: bool) -> DiskStatus {
    DiskStatus { low: true, exhausted, ..DiskStatus::default() }
}

/// A job with one layer, of which a tenth is removed. It calls `on_progress` whenever it asks for the positions.
fn job(on_progress: impl Fn(&LayerStore) + Send + Sync + 'static) -> (Compacting, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let store = LayerStore::empty(dir.path(), Limits::default());
    let log = Arc::new(ShardLog::with_store(store.clone()));
    let shard = ShardName::from_bytes(b"s").unwrap();
    let seqno = |seqno| Seqno::new(seqno).unwrap();
    let lsn = AtomicU64::new(8);
    let record = || log.record(Lsn::new(lsn.fetch_add(8, Relaxed)), Some(0));
    record().start_meta();
    for next in 0..100 {
        let step = Step::adding(StepKind::Append, shard.clone(), seqno(next), Bytes::from(vec![1; 100]));
        record().replaying().commit(vec![step]).unwrap();
    }
    let observed = store.clone();
    let worker = Worker::with_store(&log, &store, move || {
        on_progress(&observed);
        Some(Progress::new(END, END, END))
    });
    worker.evict_to(Lsn::new(lsn.load(Relaxed) - 8)).unwrap();
    record().replaying().commit(vec![Step::removing(StepKind::Truncate, shard, seqno(0), seqno(9))]).unwrap();
    (Compacting::new(Arc::new(worker)), dir)
}

/// Runs one round without a pause, and returns whether it has surveyed the layers.
fn surveys(job: &mut Compacting) -> bool {
    job.last_took = Duration::ZERO;
    match job.round(0) {
        Outcome::Done => true,
        Outcome::Idle => false,
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn w12_a_disk_that_had_room_only_during_a_survey_is_surveyed_again() {
    static HAS_ROOM: AtomicBool = AtomicBool::new(true);
    let (mut job, _dir) = job(|store| store.set_budget(low_disk(!HAS_ROOM.load(Relaxed))));
    let store = job.worker.store.clone();
    let layer = store.layers()[0].clone();
    store.set_budget(low_disk(true));
    assert!(surveys(&mut job) && store.has(&layer));

    HAS_ROOM.store(false, Relaxed);
    store.set_budget(low_disk(true));
    assert!(surveys(&mut job) && !store.has(&layer));
}

#[test]
fn u1_a_layer_that_was_corrupt_only_during_a_survey_is_surveyed_again() {
    static FAILS: AtomicBool = AtomicBool::new(false);
    let (mut job, _dir) = job(|store| {
        if FAILS.swap(false, Relaxed) {
            store.failed(&store.layers()[0], std::io::ErrorKind::InvalidData.into());
        }
    });
    let store = job.worker.store.clone();
    FAILS.store(true, Relaxed);
    assert_eq!([surveys(&mut job), store.layers()[0].is_corrupt()], [true, true]);

    store.layers()[0].set_valid();
    assert_eq!([surveys(&mut job), surveys(&mut job)], [true, false]);
    store.set_budget(DiskStatus::default());
    assert!(!surveys(&mut job));
}
