//! X2: a layer's name shows whether it can have erased entries.

use super::expiry::in_format_4;
use super::*;

const SECRET: &[u8] = b"q8Zr1-Lw0xT5";

/// Twenty entries, of which one is the secret, and then its deletion.
fn steps() -> Vec<Step> {
    let kept = (0..19)
        .map(|seqno| Step::adding(StepKind::Append, name("kept"), Seqno::new(seqno).unwrap(), "x".into()));
    let secret = Step::adding(StepKind::Append, name("s"), Seqno::ZERO, SECRET.into());
    kept.chain([secret, Step::removing(StepKind::Delete, name("s"), Seqno::ZERO, Seqno::ZERO)]).collect()
}

fn has_secret(node: &Node) -> bool {
    let mut files =
        fs::read_dir(node.store.dir()).unwrap().map(|file| fs::read(file.unwrap().path()).unwrap());
    files.any(|bytes| bytes.windows(SECRET.len()).any(|part| part == SECRET))
}

fn delete_and_erase(log: &ShardLog) {
    replay(log, &steps(), 20..21);
    log.record(lsn(21), None).start_erasure();
}

#[test]
fn x2_a_layer_that_an_erasure_overtakes_is_written_again() {
    let (node, calls) = (in_format_4(), AtomicU64::new(0));
    node.apply(&steps(), 0..20);
    let log = node.log.clone();
    // The second call asks for the horizon.
    let worker = Worker::with_store(&node.log, &node.store, move || {
        if calls.fetch_add(1, SeqCst) == 1 {
            delete_and_erase(&log);
        }
        Some(log.snapshot().lsn()).map(|lsn| Progress::new(lsn, lsn, lsn))
    });
    worker.evict_to(lsn(19)).unwrap();
    assert!(node.store.horizon() == lsn(21) && !has_secret(&node));
}

#[test]
fn x2_a_layer_from_a_replay_is_rewritten_and_one_without_removed_entries_only_renamed() {
    let (node, inode) = (in_format_4(), |layer: &Layer| {
        std::os::unix::fs::MetadataExt::ino(&fs::metadata(&layer.path).unwrap())
    });
    node.apply(&steps(), 0..20);
    node.worker.evict_to(lsn(5)).unwrap();
    let replaying =
        Worker::with_store(&node.log, &node.store, || Some(Progress::new(lsn(19), lsn(21), lsn(21))));
    // As from a checkpoint that the erasure overtook.
    node.log.record(lsn(21), None).start_erasure();
    replaying.evict_to(lsn(19)).unwrap();
    delete_and_erase(&node.log);
    // The state no longer shows that the secret was removed before the erasure.
    let one = Seqno::new(1).unwrap();
    let later = [
        Step::adding(StepKind::Recreate, name("s"), one, "x".into()),
        Step::removing(StepKind::Delete, name("s"), one, one),
    ];
    node.log.record(lsn(22), Some(22)).commit(later.into()).unwrap();
    node.applied.store(lsn(22).get(), SeqCst);
    let (path, node) = (checkpoint_of(&node, 23).path, Node::open(node.dir));
    checkpoint::load(&path, &node.log).unwrap();
    node.applied.store(lsn(22).get(), SeqCst);
    assert!(node.store.layers()[1].precedes_erasure(lsn(21)));
    let before = inode(&node.store.layers()[0]);
    assert!(has_secret(&node));
    assert_eq!([(); 2].map(|()| node.worker.compact().unwrap().0), [2, 0]);
    assert!(!has_secret(&node) && inode(&node.store.layers()[0]) == before);
}
