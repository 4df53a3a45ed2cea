use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use headwater_protocol::Seqno;
use headwater_protocol::status::DiskStatus;
use headwater_shard_log::{Step, StepKind};
use tempfile::TempDir;

use super::*;
use crate::layers::{LayerStore, Limits, Progress};

const END: Lsn = Lsn::new(8000);

fn low_disk(exhausted: bool) -> DiskStatus {
    let mut disk = DiskStatus::default();
    (disk.low, disk.exhausted) = (true, exhausted);
    disk
}

/// A worker with one layer, of which a tenth is removed. It calls `on_progress` whenever it asks for the positions.
fn worker(on_progress: impl Fn(&LayerStore) + Send + Sync + 'static) -> (Worker, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let store = LayerStore::empty(dir.path(), Limits::default());
    let (log, shard) = (Arc::new(ShardLog::with_store(store.clone())), ShardName::from_bytes(b"s").unwrap());
    let (seqno, lsn) = (|seqno| Seqno::new(seqno).unwrap(), AtomicU64::new(8));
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
    (worker, dir)
}

/// Runs one round without a pause, and returns whether it has replaced the layer.
fn rewrites(worker: &Worker, last: &mut LastSurvey) -> bool {
    let layer = worker.store.layers()[0].clone();
    last.pause = Duration::ZERO;
    worker.compact_if_due(last);
    !worker.store.has(&layer)
}

#[test]
fn w12_a_disk_that_had_room_only_during_a_survey_is_surveyed_again() {
    static HAS_ROOM: AtomicBool = AtomicBool::new(true);
    let (worker, _dir) = worker(|store| store.set_budget(low_disk(!HAS_ROOM.load(Relaxed))));
    let mut last = LastSurvey::none();
    worker.store.set_budget(low_disk(true));
    assert!(!rewrites(&worker, &mut last));

    HAS_ROOM.store(false, Relaxed);
    worker.store.set_budget(low_disk(true));
    assert!(rewrites(&worker, &mut last));
}

#[test]
fn surveys_repeat_only_after_a_change_even_if_it_was_reversed() {
    let ((worker, _dir), mut last) = (worker(|_| {}), LastSurvey::none());
    let mut surveys = || {
        let ended = last.ended;
        assert!(!rewrites(&worker, &mut last));
        last.ended != ended
    };
    assert_eq!([surveys(), surveys()], [true, false]);
    worker.store.set_budget(DiskStatus::default());
    assert!(!surveys());

    let layer = worker.store.layers()[0].clone();
    worker.store.failed(&layer, io::ErrorKind::InvalidData.into());
    layer.set_valid();
    assert_eq!([surveys(), surveys()], [true, false]);
}
