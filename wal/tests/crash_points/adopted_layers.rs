//! H5, H8: staged layers enter `history/` if and only if their checkpoint replaces the log.

use headwater_protocol::{Seqno, ShardName};
use headwater_shard_log::Change;
use headwater_wal::Record;
use headwater_wal::layers::{self, LayerStore, Progress, Worker};

use super::*;

/// A state with an entry at every 80th LSN up to 800, and layers in `dir` that end at `ends`.
pub(super) fn evicted(dir: &Path, ends: &[u64], horizon: Lsn) -> Arc<ShardLog> {
    let store = LayerStore::empty(dir, Default::default());
    let log = Arc::new(ShardLog::with_store(store.clone()));
    log.record(Lsn::new(8), None).start_meta();
    for number in 0..10 {
        let (shard, seqno) = (ShardName::new("s").unwrap(), Seqno::new(number).unwrap());
        let record = Record::Change(Change::Append { shard, seqno, data: "entry".into() });
        record.apply_with(log.record(Lsn::new(80 * (number + 1)), Some(1))).unwrap();
    }
    let worker = Worker::with_store(&log, &store, move || Some(Progress::new(horizon, horizon, horizon)));
    ends.iter().for_each(|end| assert!(worker.evict_to(Lsn::new(*end)).unwrap()));
    log
}

fn adopt_with_layers(disk: Disk) {
    let prepare = |dir: &Path| {
        let (log, rw) = (three_copied_epochs(dir), tempfile::tempdir().unwrap());
        let metadata = log.identity.clone().metadata(log.records[7]);
        evicted(dir, &[160], Lsn::new(160));
        let state = evicted(rw.path(), &[400, 800], metadata.from.lsn);
        fs::copy(
            checkpoint::write_quiescent(rw.path(), &metadata, &state).unwrap().path,
            dir.join("0.partial"),
        )
        .unwrap();
        fs::rename(rw.path().join(layers::DIRECTORY), dir.join("history.staged")).unwrap();
        log
    };
    let change = |dir: &Path| {
        let (metadata, _) = checkpoint::inspect(&dir.join("0.partial")).unwrap();
        DataDir::open(dir).unwrap().adopt(&dir.join("0.partial"), &metadata).unwrap();
    };
    check_every_crash(disk, prepare, change, |dir, before, has_returned| {
        let after = Opened::of(dir);
        if has_returned || after.checkpoint.is_some() {
            let (log, _) = DataDir::open(dir).unwrap().load_checkpoint().unwrap();
            assert_eq!(log.entries(), 10);
        } else {
            assert_eq!(
                (&after, LayerStore::open(dir, Default::default()).unwrap().horizon()),
                (before, Lsn::new(160))
            );
        }
    });
}

#[test]
fn h8_a_checkpoint_is_adopted_together_with_its_layers() {
    adopt_with_layers(Disk::Roomy);
}

#[test]
fn h8_layers_are_adopted_on_a_full_disk() {
    adopt_with_layers(Disk::Full);
}
