//! A1, A4, H5: every entry stays readable while stubs and files replace each other.

use std::io::ErrorKind;

use headwater_protocol::ShardName;
use headwater_shard_log::{ColdRead, ColdStore};
use headwater_wal::layers::{self, LayerStore, Limits, cover};

use super::adopted_layers::evicted;
use super::support::archive::{self, Archive, assert_files_match};
use super::*;

/// The data directory whose layers are archived.
fn rw_dir(dir: &Path) -> PathBuf {
    dir.with_file_name("rw")
}

fn attach(dir: &Path, store: &LayerStore) -> Arc<Archive> {
    let archive = Arc::new(Archive::default());
    archive.upload(&rw_dir(dir));
    store.offloading.attach(archive.clone(), false);
    archive
}

/// Writes layers that end at `ends`, and their checkpoint. Returns its path.
fn write_state(dir: &Path, log: &Opened, ends: &[u64]) -> PathBuf {
    let (_locked, metadata) = (DataDir::open(dir).unwrap(), log.identity.clone().metadata(log.records[7]));
    checkpoint::write_quiescent(dir, &metadata, &evicted(dir, ends, metadata.from.lsn)).unwrap().path
}

fn prepare(dir: &Path, local_ends: &[u64], archived_ends: &[u64]) {
    let log = three_epochs(&dir.with_file_name("source"));
    write_state(dir, &log, local_ends);
    write_state(&rw_dir(dir), &log, archived_ends);
}

/// Recovers without the archive (A6), then reads all entries. Returns each layer's end, and whether it is offloaded.
fn recover(dir: &Path) -> Vec<(u64, bool)> {
    let recovered = DataDir::open(dir).unwrap().recover_evicting(
        "test",
        Some(Limits::default()),
        u64::MAX,
        u64::MAX,
        &drop,
    );
    let log = recovered.unwrap().unwrap().0;
    let (store, shard) = (LayerStore::of(&log).unwrap(), ShardName::new("s").unwrap());
    attach(dir, &store);
    let cold = log.read("s", |shard| shard.cold().cloned()).flatten().unwrap();
    assert_eq!(log.entries(), 10);
    for seqno in cold.seqnos() {
        let read = store.read(&ColdRead::new(&shard, &cold, seqno..seqno + 1, false, 1000)).unwrap();
        assert_eq!((&read[0].0.data[..], read[0].1.lsn().get()), (&b"entry"[..], 80 * (seqno + 1)));
    }
    assert_files_match(&store);
    store.layers().iter().map(|layer| (layer.name.to.get(), layer.is_offloaded())).collect()
}

/// Offloads the layer with the LSN 480.
fn offload(dir: &Path) -> Result<(), ErrorKind> {
    let store = LayerStore::open(dir, Limits::default()).unwrap();
    let old = store.layer_after(Lsn::new(472)).unwrap();
    let names = cover(attach(dir, &store).names(), old.name.range()).0;
    archive::offload(&store, &old, &names).map_err(|error| error.source.kind())
}

fn check_offload(disk: Disk, archived_ends: &[u64], expected: &[(u64, bool)]) {
    check_every_crash(
        disk,
        |dir| prepare(dir, &[320, 560, 640], archived_ends),
        // On a full disk, the stubs stay empty.
        |dir| assert_eq!(offload(dir).err(), (disk == Disk::Full).then_some(ErrorKind::StorageFull)),
        |dir, (), _| {
            // Even after the return, a power loss can bring back the deleted file.
            recover(dir);
            offload(dir).unwrap();
            assert_eq!(recover(dir), expected);
        },
    );
}

#[test]
fn a1_a_file_is_replaced_with_its_stub() {
    check_offload(Disk::Roomy, &[320, 560], &[(320, false), (560, true), (640, false)]);
}

#[test]
fn a1_files_are_replaced_with_stubs_of_other_ranges() {
    check_offload(Disk::Roomy, &[160, 400, 800], &[(320, false), (400, true), (800, true)]);
}

#[test]
fn a1_a_file_is_offloaded_on_a_full_disk() {
    check_offload(Disk::Full, &[160, 400, 560], &[(320, false), (400, true), (560, true), (640, false)]);
}

#[test]
fn h5_a_stub_is_replaced_with_its_file() {
    let prepare = |dir: &Path| {
        prepare(dir, &[800], &[800]);
        offload(dir).unwrap();
        assert_eq!(recover(dir), [(800, true)]);
    };
    let recall = |dir: &Path| {
        let store = LayerStore::open(dir, Limits::default()).unwrap();
        attach(dir, &store).recall(&store, &store.layers()[0]);
    };
    check_every_crash(Disk::Roomy, prepare, recall, |dir, (), has_returned| {
        if !has_returned && recover(dir) == [(800, true)] {
            recall(dir);
        }
        assert_eq!(recover(dir), [(800, false)]);
    });
}

/// The first stub overlaps the node's own file, and a staged file lies between the stubs.
fn adopt_with_stubs(disk: Disk) {
    let prepare = |dir: &Path| {
        let (log, rw) = (three_copied_epochs(dir), rw_dir(dir));
        evicted(dir, &[160], Lsn::new(160));
        fs::copy(write_state(&rw, &log, &[80, 240, 400, 560, 800]), dir.join("0.partial")).unwrap();
        let (staging, history) = (DataDir::open(dir).unwrap().staging(), rw.join(layers::DIRECTORY));
        let mut names = layers::list(&history).unwrap();
        names.remove(3);
        // It overlaps a stub, so it is trimmed if the disk has room.
        let peer = tempfile::tempdir().unwrap();
        write_state(peer.path(), &log, &[320, 560]);
        fs::rename(peer.path().join(layers::DIRECTORY), staging.dir()).unwrap();
        staging.set_stubs(&names).unwrap();
        log
    };
    let change = |dir: &Path| {
        let (metadata, _) = checkpoint::inspect(&dir.join("0.partial")).unwrap();
        DataDir::open(dir).unwrap().adopt(&dir.join("0.partial"), &metadata).unwrap();
    };
    check_every_crash(disk, prepare, change, |dir, before, has_returned| {
        let is_adopted = DataDir::open(dir).unwrap().origin().unwrap() > Lsn::ZERO;
        if has_returned || is_adopted {
            assert_eq!(recover(dir), [(160, false), (240, true), (400, true), (560, false), (800, true)]);
        } else {
            assert_eq!(&Opened::of(dir), before);
            assert_eq!(LayerStore::open(dir, Limits::default()).unwrap().horizon(), Lsn::new(160));
        }
    });
}

#[test]
fn a4_a_checkpoint_is_adopted_together_with_its_stubs() {
    adopt_with_stubs(Disk::Roomy);
}

#[test]
fn a4_stubs_are_adopted_on_a_full_disk() {
    adopt_with_stubs(Disk::Full);
}

#[test]
fn h11_a_head_is_evicted_and_left_out_of_a_checkpoint() {
    let evict = |dir: &Path| {
        let store = LayerStore::open(dir, Limits::default()).unwrap();
        let (log, end) = (Arc::new(ShardLog::with_store(store.clone())), store.horizon());
        let (metadata, _) = checkpoint::load(&checkpoint::list(dir).unwrap()[0].1, &log).unwrap();
        log.record(Lsn::new(8), None).start_format(4);
        let progress = move || Some(layers::Progress::new(end, end, end));
        layers::Worker::with_store(&log, &store, progress).evict_to(Lsn::new(800)).unwrap();
        assert_eq!(store.evict_heads(&log, u64::MAX), 1);
        checkpoint::write_quiescent(dir, &metadata, &log).unwrap();
    };
    check_every_crash(
        Disk::Roomy,
        |dir| prepare(dir, &[320], &[320]),
        evict,
        |dir, (), has_returned| {
            recover(dir);
            let log = ShardLog::new();
            let (_, info) = checkpoint::load(&checkpoint::list(dir).unwrap()[0].1, &log).unwrap();
            assert_eq!((log.entries(), log.head("s").unwrap().0.data), (10, "entry".into()));
            assert!(info.entries == 0 || !has_returned);
        },
    );
}

#[test]
fn h5_layers_are_merged_while_a_read_keeps_them_open() {
    let prepare = |dir: &Path| prepare(dir, &[80, 160, 240, 320, 400, 480, 560, 640], &[640]);
    let compact = |dir: &Path| {
        let (store, shard) =
            (LayerStore::open(dir, Limits::default()).unwrap(), ShardName::new("s").unwrap());
        let (log, end) = (Arc::new(ShardLog::with_store(store.clone())), store.horizon());
        checkpoint::load(&checkpoint::list(dir).unwrap()[0].1, &log).unwrap();
        let cold = log.read("s", |shard| shard.cold().cloned()).flatten().unwrap();
        let read = || store.read(&ColdRead::new(&shard, &cold, cold.seqnos(), false, 10_000)).unwrap();
        let before = read();
        layers::Worker::with_store(&log, &store, move || Some(layers::Progress::new(end, end, end)))
            .compact()
            .unwrap();
        assert_eq!((before.len(), read()), (8, before));
    };
    check_every_crash(Disk::Roomy, prepare, compact, |dir, (), has_returned| {
        if recover(dir).len() > 1 {
            assert!(!has_returned);
            compact(dir);
        }
        assert_eq!(recover(dir), [(640, false)]);
    });
}
