//! H5: layers keep their live entries while an erasure (X2) or a repair from several files (T6) replaces them.

use headwater_protocol::{Seqno, ShardName};
use headwater_shard_log::{Change, ColdRead, ColdStore};
use headwater_wal::layers::{LayerStore, Progress, Worker};

use super::adopted_layers::evicted;
use super::*;

const END: Lsn = Lsn::new(800);
const ERASURE: Lsn = Lsn::new(816);

fn open(dir: &Path) -> Arc<LayerStore> {
    LayerStore::open(dir, Default::default()).unwrap()
}

/// Which of the ten entries the layers have.
fn stored(dir: &Path) -> Vec<u64> {
    let (store, shard) = (open(dir), ShardName::new("s").unwrap());
    let read =
        |number: u64| ColdRead::of_entry(&shard, Seqno::new(number).unwrap(), Lsn::new(80 * (number + 1)));
    (0..10).filter(|number| !store.read(&read(*number)).unwrap().is_empty()).collect()
}

#[test]
fn x2_an_erasure_renames_and_rewrites_layers() {
    let prepare = |dir: &Path| {
        let log = three_copied_epochs(dir);
        let state = evicted(dir, &[400, 800], END);
        let written =
            checkpoint::write_quiescent(dir, &log.identity.clone().metadata(log.records[7]), &state);
        fs::rename(written.unwrap().path, dir.join("saved")).unwrap();
        log
    };
    let change = |dir: &Path| {
        let store = open(dir);
        let log = Arc::new(ShardLog::with_store(store.clone()));
        checkpoint::load(&dir.join("saved"), &log).unwrap();
        let truncate = Change::Truncate { shard: ShardName::new("s").unwrap(), cut: Seqno::new(1).unwrap() };
        log.record(END.advance(8), Some(1)).change(truncate).unwrap();
        log.record(ERASURE, None).start_erasure();
        Worker::with_store(&log, &store, || Some(Progress::new(ERASURE, ERASURE, ERASURE)))
            .compact()
            .unwrap();
    };
    check_every_crash(Disk::Roomy, prepare, change, |dir, _, has_returned| {
        let is_erased = !open(dir).layers()[0].precedes_erasure(ERASURE);
        assert_eq!(stored(dir), Vec::from_iter(u64::from(is_erased)..10));
        let names = headwater_wal::layers::list(&dir.join("history")).unwrap();
        assert!(!has_returned || names.iter().all(|name| name.horizon == ERASURE), "{names:?}");
    });
}

#[test]
fn t6_a_repair_replaces_one_layer_with_several() {
    let prepare = |dir: &Path| {
        let (log, peer) = (three_copied_epochs(dir), tempfile::tempdir().unwrap());
        evicted(dir, &[160, 800], END);
        evicted(peer.path(), &[400, 800], END);
        fs::rename(peer.path().join("history"), dir.join("history.repair")).unwrap();
        log
    };
    let change = |dir: &Path| {
        let (store, fetched) = (open(dir), headwater_wal::layers::Staging::at(dir.join("history.repair")));
        store.repair(&store.layers()[1], &fetched.layers(Lsn::ZERO..END).unwrap(), &|| false).unwrap();
        assert_eq!(store.layers().len(), 3);
    };
    check_every_crash(Disk::Roomy, prepare, change, |dir, _, _| {
        assert_eq!(stored(dir), Vec::from_iter(0..10))
    });
}
