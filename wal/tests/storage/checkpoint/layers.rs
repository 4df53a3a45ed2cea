//! A state that evicts, compacts and reloads equals one that keeps everything in memory.

mod costs;
mod erase;
mod expiry;
mod feed;
mod idle;
mod offload;
mod retention;

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Once};

use headwater_protocol::{Entry, PackedMeta};
use headwater_shard_log::{ColdRead, Shard, Step, StepKind};
use headwater_wal::layers::{self, Layer, LayerStore, Limits, Progress, Worker};
use tempfile::TempDir;

use super::*;

/// Earlier changes have no metadata.
const FORMAT_RECORD: usize = 20;

struct Node {
    dir: TempDir,
    log: Arc<ShardLog>,
    store: Arc<LayerStore>,
    applied: Arc<AtomicU64>,
    worker: Worker,
}

impl Node {
    fn new() -> Node {
        Node::open(tempfile::tempdir().unwrap())
    }

    fn open(dir: TempDir) -> Node {
        Node::open_with(dir, Limits::default())
    }

    fn open_with(dir: TempDir, limits: Limits) -> Node {
        let (store, applied) = (LayerStore::open(dir.path(), limits).unwrap(), Arc::new(AtomicU64::new(0)));
        let (log, position) = (Arc::new(ShardLog::with_store(store.clone())), applied.clone());
        let progress = move || Some(Lsn::new(position.load(SeqCst))).map(|lsn| Progress::new(lsn, lsn, lsn));
        Node { worker: Worker::with_store(&log, &store, progress), dir, log, store, applied }
    }

    /// Evicts every head that the layers have, and returns their number.
    fn evict_heads(&self) -> u64 {
        self.log.record(self.log.features().meta_since.unwrap(), None).start_format(4);
        self.store.evict_heads(&self.log, u64::MAX)
    }

    /// Reads a head as a session does.
    fn read_head(&self, shard: &str) {
        if let Some((head, _)) = self.log.head(shard) {
            let meta = self.log.snapshot().head_meta(&name(shard));
            self.log.restore_head(&name(shard), &head, meta);
        }
    }

    fn apply(&self, steps: &[Step], numbers: std::ops::Range<usize>) {
        replay(&self.log, steps, numbers.clone());
        self.applied.store(lsn(numbers.end - 1).get(), SeqCst);
    }
}

fn replay(log: &ShardLog, steps: &[Step], numbers: std::ops::Range<usize>) {
    for number in numbers {
        let record = log.record(lsn(number), Some(number as u64)).replaying();
        record.commit(vec![steps[number].clone()]).unwrap();
        if number == FORMAT_RECORD {
            record.start_meta();
        }
    }
}

/// Changes to busy and rare shards, and their result. One in `removals` removes entries.
fn workload(seed: u64, count: usize, removals: u32) -> (Vec<Step>, ShardLog) {
    let (mut random, log, mut steps) = (fastrand::Rng::with_seed(seed), ShardLog::new(), Vec::new());
    for number in 0..count {
        let shard = name(&random.u8(..).leading_zeros().to_string());
        let data = Bytes::from(vec![random.u8(..); random.usize(..300)]);
        steps.push(match (log.bounds(shard.as_str()), log.tombstone(shard.as_str())) {
            (Some(now), _) if random.u32(..removals) == 0 => {
                let last = Seqno::new(random.u64(now.lo.get()..=now.head.get() + 3)).unwrap().min(now.head);
                Step::removing(
                    if last == now.head { StepKind::Delete } else { StepKind::Truncate },
                    shard,
                    now.lo,
                    last,
                )
            }
            (Some(now), _) => Step::adding(StepKind::Append, shard, now.head.next().unwrap(), data),
            (_, Some(end)) => Step::adding(StepKind::Recreate, shard, end.head.next().unwrap(), data),
            _ => Step::adding(StepKind::Append, shard, Seqno::new(3).unwrap(), data),
        });
        replay(&log, &steps, number..number + 1);
    }
    (steps, log)
}

fn resident(shard: &Shard) -> Vec<(Entry, PackedMeta)> {
    let entries = shard.scan(Seqno::ZERO, u32::MAX, u32::MAX).entries;
    entries.iter().cloned().zip(shard.metas(&entries)).collect()
}

/// Reads every shard in both directions, in slices that each start a new search.
fn assert_equal(node: &Node, model: &ShardLog) {
    assert!(node.log.data_bytes() >= model.data_bytes());
    assert_eq!((node.log.entries(), node.log.tombstones()), (model.entries(), model.tombstones()));
    for shard in model.shards("", None, u32::MAX).0 {
        assert_eq!(node.log.bounds(shard.as_str()), model.bounds(shard.as_str()));
        for is_descending in [false, true] {
            let (mut all, cold) =
                node.log.read(shard.as_str(), |now| (resident(now), now.cold().cloned())).unwrap();
            let mut left = cold.as_ref().map_or(0..0, |cold| cold.seqnos());
            while !left.is_empty() {
                let read = ColdRead::new(&shard, cold.as_ref().unwrap(), left.clone(), is_descending, 3000);
                let entries = node.log.store().unwrap().read(&read).unwrap();
                assert!(!entries.is_empty(), "{read:?}");
                for (entry, meta) in entries {
                    assert_eq!(
                        Some(entry.seqno.get()),
                        if is_descending { left.next_back() } else { left.next() }
                    );
                    all.push((entry, meta));
                }
            }
            all.sort_by_key(|(entry, _)| entry.seqno);
            assert!(Some(all) == model.read(shard.as_str(), resident), "{shard}");
        }
    }
}

fn checkpoint_of(node: &Node, changes: usize) -> Info {
    let whole = || Lsn::new(node.applied.load(SeqCst));
    checkpoint::write(node.dir.path(), &metadata(changes), &node.log, whole, &AtomicBool::new(false))
        .unwrap()
        .unwrap()
}

#[test]
fn h3_an_old_checkpoint_works_with_layers_that_were_compacted_since() {
    for seed in 0..6 {
        let ((steps, model), node, mut written) = (workload(seed, 1000, 15), Node::new(), None);
        for end in (50..=1000).step_by(50) {
            node.apply(&steps, end - 50..end);
            node.worker.evict_to(lsn(end - 10)).unwrap();
            if end == 600 + 50 * seed as usize {
                written = Some((checkpoint_of(&node, end).path, end));
            } else if end % 200 == 0 {
                node.worker.compact().unwrap();
            }
        }
        assert_equal(&node, &model);
        assert_eq!(node.log.data_bytes(), model.data_bytes());
        assert!(layers::list(node.store.dir()).unwrap().len() < 12);

        let ((path, from), node, in_memory) = (written.unwrap(), Node::open(node.dir), ShardLog::new());
        for log in [&node.log, &in_memory] {
            assert_eq!(checkpoint::load(&path, log).unwrap().1.whole, lsn(999));
            replay(log, &steps, from..1000);
        }
        assert_equal(&node, &model);
        expect_equal(&in_memory, &model);
    }
}

#[test]
fn h1_many_layers_need_no_more_memory_and_earlier_states_are_never_guessed() {
    let ((steps, model), node) = (workload(7, 1500, u32::MAX), Node::new());
    node.apply(&steps, 0..1500);
    for end in (29..1500).step_by(10) {
        node.worker.evict_to(lsn(end)).unwrap();
    }
    assert_equal(&node, &model);
    assert!(node.log.memory_bytes() <= model.len() as u64 * (321 + 136 + 300 + 608));
    let mut known = 0;
    for (shard, at) in (0..9).flat_map(|shard| (0..1500).map(move |at| (shard.to_string(), lsn(at)))) {
        if let Some(Some(earlier)) = node.log.read(&shard, |shard| shard.at(at)) {
            assert_eq!(Some(Some(earlier)), model.read(&shard, |shard| shard.at(at)));
            known += 1;
        }
    }
    assert!(known > 100, "{known}");
}

#[test]
fn h7_without_a_store_the_entries_up_to_a_missing_layer_stay_evicted() {
    for lost in 0..5 {
        let ((steps, model), node, log) = (workload(8, 600, u32::MAX), Node::new(), ShardLog::new());
        node.apply(&steps, 0..600);
        (100..600).step_by(100).for_each(|end| assert!(node.worker.evict_to(lsn(end)).unwrap()));
        let (path, lost) = (checkpoint_of(&node, 600).path, node.store.layers()[lost].clone());
        fs::remove_file(&lost.path).unwrap();
        checkpoint::load_available(&path, &log).unwrap();
        assert!(log.evicted().0 > 0 && log.data_bytes() == model.data_bytes());
        model.for_each_shard(|name, expected| {
            let first = expected.resident_in(&lost.name.range());
            let first = Seqno::new(if first.is_empty() { 0 } else { first.end }).unwrap();
            let scan = |shard: &Shard| shard.scan(first, u32::MAX, u32::MAX);
            assert_eq!(log.read(name.as_str(), scan), Some(scan(expected)), "{name}");
        });
    }
}

#[test]
fn h3_a_missing_layer_is_rebuilt_from_layers_with_other_ranges() {
    let (steps, model) = workload(8, 600, u32::MAX);
    let [node, peer] = [100, 70].map(|span| {
        let node = Node::new();
        node.apply(&steps, 0..600);
        (span..600).step_by(span).for_each(|end| assert!(node.worker.evict_to(lsn(end)).unwrap()));
        node
    });
    let path = checkpoint_of(&node, 600).path;
    [0, 2, 4].into_iter().for_each(|lost| fs::remove_file(&node.store.layers()[lost].path).unwrap());
    assert!(load(&path).is_err());
    let node = Node::open(node.dir);
    checkpoint::load(&path, &node.log).unwrap();
    let missing: Vec<Arc<Layer>> =
        node.store.layers().iter().filter(|layer| layer.is_corrupt()).cloned().collect();
    assert_eq!(missing.len(), 3);
    for layer in missing {
        assert!(node.store.repair(&layer, &peer.store.layers()[..1], &|| false).is_err());
        assert!(node.store.repair(&layer, &peer.store.layers(), &|| true).is_err());
        node.store.repair(&layer, &peer.store.layers(), &|| false).unwrap();
    }
    assert_equal(&node, &model);
}

#[test]
fn h2_a_shard_that_is_evicted_while_a_checkpoint_copies_it_loses_nothing() {
    let entry = |seqno| {
        Step::adding(
            StepKind::Append,
            name("s"),
            Seqno::new(seqno).unwrap(),
            vec![seqno as u8; 20_000].into(),
        )
    };
    let (steps, model) = (Vec::from_iter((0..600).map(entry)), ShardLog::new());
    replay(&model, &steps, 0..600);
    // Up to the middle of what the checkpoint copies, beyond its head, and all of it.
    for end in [400, 590, 599] {
        let source = Node::new();
        source.apply(&steps, 0..600);
        source.worker.evict_to(lsn(end)).unwrap();
        let node = Node::open(source.dir);
        node.apply(&steps, 0..500);
        node.log.evict(lsn(30));
        assert_eq!(node.evict_heads(), 0);
        let first_block = Once::new();
        let evict = |_| {
            first_block.call_once(|| {
                node.apply(&steps, 500..600);
                node.log.evict(lsn(end));
                assert_eq!(node.evict_heads(), u64::from(end == 599));
            });
        };
        let (dir, stop) = (node.dir.path(), AtomicBool::new(false));
        let info = checkpoint::write_with_pauses(dir, &metadata(500), &node.log, || lsn(599), &stop, &evict);
        let info = info.unwrap().unwrap();
        assert_eq!(info.entries, if end == 400 { 99 } else { 1 }, "the eviction overtook the copy");
        let node = Node::open(node.dir);
        checkpoint::load(&info.path, &node.log).unwrap();
        node.apply(&steps, 500..600);
        assert_equal(&node, &model);
        assert_eq!(node.log.data_bytes(), model.data_bytes());
    }
}

/// Runs `work` while the log becomes durable one record at a time. Nothing may change before the last one.
fn assert_waits_for_the_log(node: &Node, last: usize, work: impl Fn(&Worker)) {
    let (log, store, flushed) = (node.log.clone(), node.store.clone(), Arc::new(AtomicU64::new(0)));
    let state = move || (layers::list(store.dir()).unwrap(), log.evicted().0);
    let (before, next) = (state(), flushed.clone());
    let progress = move || {
        assert_eq!(state(), before);
        let durable = last - 20 + next.fetch_add(1, SeqCst) as usize;
        Some(Progress::new(lsn(last - 5), lsn(last), lsn(durable)))
    };
    work(&Worker::with_store(&node.log, &node.store, progress));
    assert_eq!((flushed.load(SeqCst), node.store.horizon()), (21, lsn(last)));
}

#[test]
fn h5_eviction_and_compaction_publish_a_file_only_once_its_horizon_is_durable() {
    let ((steps, model), node) = (workload(10, 500, u32::MAX), Node::new());
    node.apply(&steps, 0..450);
    for end in (50..=400).step_by(50) {
        assert_waits_for_the_log(&node, 449, |worker| assert!(worker.evict_to(lsn(end)).unwrap()));
    }
    node.apply(&steps, 450..500);
    assert_waits_for_the_log(&node, 499, |worker| assert_eq!(worker.compact().unwrap().0, 1));
    assert_equal(&node, &model);
}

#[test]
fn entries_that_are_ahead_of_the_replay_are_evicted_in_batches() {
    let (dir, applied) = (tempfile::tempdir().unwrap(), Arc::new(AtomicU64::new(0)));
    let store = LayerStore::empty(dir.path(), Limits::new(u64::MAX, Some(1000)));
    let (log, position) = (Arc::new(ShardLog::with_store(store.clone())), applied.clone());
    replay(&log, &workload(9, 500, u32::MAX).0, 0..500);
    let progress = move || Some(Progress::new(Lsn::new(position.load(SeqCst)), lsn(499), lsn(499)));
    let worker = Worker::with_store(&log, &store, progress);
    for number in 0..500 {
        applied.store(lsn(number).get(), SeqCst);
        worker.evict_excess().unwrap();
    }
    assert!(log.evicted().0 > 480 && store.layers().len() < 8, "{:?}", layers::status(&log, Some(&store)));
}

#[test]
fn a_history_directory_on_another_file_system_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/proc/self/fdinfo", dir.path().join(layers::DIRECTORY)).unwrap();
    let error = LayerStore::open(dir.path(), Limits::default()).err().unwrap();
    assert!(error.to_string().contains("file system of the data directory"), "{error}");
}
