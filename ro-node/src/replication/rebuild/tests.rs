use std::fs;
use std::sync::Arc;

use headwater_node::memory::{self, Memory};
use headwater_protocol::replication::Members;
use headwater_protocol::{CommitMode, Epoch, History, Seqno, ShardName};
use headwater_replica::SeedAddresses;
use headwater_shard_log::{Change, ShardLog};
use headwater_wal::layers::{LayerName, Progress, Worker};
use headwater_wal::{DataDir, Received, Record};
use uuid::Uuid;

use super::*;
use crate::initial_state::InitialState;

const EPOCH: Epoch = Epoch::new(1);

/// The record that appends `seqno` to the shard `s`.
fn record(seqno: u64) -> Received {
    let (shard, data) = (ShardName::new("s").unwrap(), "entry".into());
    let change = Change::Append { shard, seqno: Seqno::new(seqno).unwrap(), data };
    let (start, end) = (Lsn::new(80 * seqno), Lsn::new(80 * (seqno + 1)));
    Received { record: Record::Change(change), start, end, epoch: EPOCH, chain: seqno, time_ms: 0 }
}

fn log(records: u64) -> Held {
    Held { pending: (0..records).map(record).collect(), ..Held::default() }
}

fn welcome() -> Welcome {
    let (node, zero) = (Uuid::nil(), Lsn::ZERO);
    let start = EpochStart {
        epoch: EPOCH,
        start: zero,
        previous_end: zero,
        previous_chain: 0,
        lease_ms: 500,
        node,
        id: None,
    };
    Welcome {
        node,
        name: "rw".into(),
        address: "rw".into(),
        cluster: "cluster".into(),
        cluster_id: Uuid::max(),
        members: Members { epoch: EPOCH, revision: 1, nodes: Vec::new() },
        commit: CommitMode::Flushed(1),
        history: History(vec![start]),
        segment_bytes: 64 << 10,
        ring_bytes: 64 << 10,
        shard_slots: 1,
        page_slots: 1,
        page_entries: 1,
        boot_id: String::new(),
        shm_socket: None,
        verbs: Vec::new(),
        no_verbs: String::new(),
        fabric: None,
        standby: true,
        formats: Default::default(),
        annotations: Default::default(),
    }
}

fn state(log: ShardLog, recovery_max: u64) -> State {
    let seeds = SeedAddresses::new(Vec::new(), Default::default(), Default::default());
    let (timer, empty) =
        (headwater_node::Timer::start(), InitialState { log: log.into(), ..InitialState::empty(None, None) });
    let mut state =
        State::new(String::new(), timer, &empty, None, seeds, Default::default(), Stop::default());
    let plan = memory::Plan { recovery_max, ..memory::Plan::default() };
    state.memory = Memory::new(plan);
    state
}

/// An RO with five unapplied records gets a checkpoint of `checkpointed` records. Returns how many it has then applied
/// and received.
fn rebuild(checkpointed: u64) -> (u64, u64) {
    let (dir, rw, shards) = (tempfile::tempdir().unwrap(), welcome(), ShardLog::new());
    let from = record(checkpointed - 1).last_record();
    log(checkpointed).apply_all(&shards, Lsn::ZERO).unwrap();
    checkpoint::write_quiescent(dir.path(), &identity_of(&rw).metadata(from), &shards).unwrap();
    let (_, file) = checkpoint::list(dir.path()).unwrap().remove(0);

    let state = state(ShardLog::new(), u64::MAX);
    let mut held = log(5);
    let rebuilder = Rebuilder { state: &state, durable: None, archive: None };
    let plan = rebuilder.plan(dir.path(), &file, &rw, &held).unwrap();
    rebuilder.install(dir.path(), &file, plan, &rw, &mut held).unwrap();
    assert_eq!(held.applied.lsn, from.lsn);
    assert_eq!((state.seeds.lock().members(), state.link_info.lock().commit), (&rw.members, Some(rw.commit)));
    (state.log.entries(), held.position().received.lsn.get() / 80)
}

#[test]
fn f12_a_checkpoint_never_shortens_the_log() {
    assert_eq!([2, 5, 7].map(rebuild), [(2, 5), (5, 5), (7, 7)]);
}

/// Writes a checkpoint of 1,000 records, whose entries are in one layer.
fn evicted_checkpoint(dir: &Path) -> (PathBuf, Arc<LayerStore>) {
    let (store, from) = (LayerStore::empty(dir, Default::default()), record(999).last_record());
    let shards = Arc::new(ShardLog::with_store(store.clone()));
    shards.record(Lsn::new(8), None).start_meta();
    log(1000).apply_all(&shards, Lsn::ZERO).unwrap();
    let worker =
        Worker::with_store(&shards, &store, move || Some(Progress::new(from.lsn, from.lsn, from.lsn)));
    worker.evict_to(from.lsn).unwrap();
    checkpoint::write_quiescent(dir, &identity_of(&welcome()).metadata(from), &shards).unwrap();
    (checkpoint::list(dir).unwrap().remove(0).1, store)
}

#[test]
fn h8_evicted_entries_need_memory_only_without_a_store() {
    let dir = tempfile::tempdir().unwrap();
    let (file, store) = evicted_checkpoint(dir.path());
    let layers_end = |log, bytes_max, held| {
        let rebuilder = Rebuilder { state: &state(log, bytes_max), durable: None, archive: None };
        rebuilder.plan(dir.path(), &file, &welcome(), &held).map(|plan| plan.layers_end)
    };
    assert!(matches!(layers_end(ShardLog::new(), 20_000, log(0)), Err(RebuildError::TooSmall(_))));
    assert_eq!(layers_end(ShardLog::new(), 200_000, log(0)).unwrap(), store.end());
    assert_eq!(layers_end(ShardLog::with_store(store.clone()), 20_000, log(0)).unwrap(), store.end());
    assert_eq!(layers_end(ShardLog::new(), 200_000, log(1001)).unwrap(), Lsn::ZERO, "F12 needs no layer");
}

#[test]
fn h3_the_horizons_of_adopted_layers_are_part_of_the_consistency_point() {
    for (bytes_max, reloads) in [(u64::MAX, false), (20_000, true)] {
        let [source, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let ((file, store), mut rw, horizon) =
            (evicted_checkpoint(source.path()), welcome(), Lsn::new(160_000));
        let durable = DurableLog { dir: Arc::new(DataDir::open(target.path()).unwrap()), identity: None };
        let (layer, staging) = (store.layers()[0].clone(), durable.dir.staging());
        let compacted = LayerName::new(layer.name.range(), horizon, layer.name.checksum);
        fs::create_dir(staging.dir()).unwrap();
        fs::copy(&layer.path, staging.dir().join(compacted.to_string())).unwrap();

        let state =
            state(ShardLog::with_store(LayerStore::empty(target.path(), Default::default())), bytes_max);
        log(900).apply_all(&state.log, Lsn::ZERO).unwrap();
        let (rebuilder, mut held) =
            (Rebuilder { state: &state, durable: Some(&durable), archive: None }, log(0));
        let plan = rebuilder.plan(target.path(), &file, &rw, &held).unwrap();
        let taken = rebuilder.install(target.path(), &file, plan, &rw, &mut held);
        let (recovered, checkpoint) = durable.dir.load_checkpoint().unwrap();
        assert_eq!((recovered.entries(), checkpoint.unwrap().1), (1000, horizon));
        assert_eq!(matches!(taken, Err(RebuildError::Reload)), reloads);
        if !reloads {
            assert_eq!(state.positions.consistency_point.load(Ordering::Acquire), horizon.get());
            // The next RW has the checkpoint's records, but not the horizon.
            let (epoch, start, previous_end) = (EPOCH.next_term(), Lsn::new(1 << 20), held.applied.lsn);
            rw.history.0.push(EpochStart { epoch, start, previous_end, ..rw.history.0[0] });
            assert!(matches!(rebuilder.check_history(&held, &rw), Err(RebuildError::Diverged(_))));
        }
    }
}
