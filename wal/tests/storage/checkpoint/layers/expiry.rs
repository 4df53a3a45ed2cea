//! T6: names are reused after their tombstones have expired.

use std::cell::Cell;

use headwater_protocol::embedded::Selection;
use headwater_protocol::feed::{ChangeKind, Cursor};
use headwater_shard_log::copy;
use headwater_shard_log::feed::Reader;
use headwater_shard_log::query::{Range, Start};

use super::*;

/// Like [`workload`], in which most tombstones expire.
fn reusing(seed: u64, count: usize, bytes: usize) -> (Vec<Step>, ShardLog) {
    let (mut random, log, mut steps) = (fastrand::Rng::with_seed(seed), ShardLog::new(), Vec::new());
    log.record(Lsn::new(8), None).start_format(4);
    for number in 0..count {
        let shard = name(&(random.u8(..4) * random.u8(..4)).to_string());
        let data = Bytes::from(number.to_le_bytes().repeat(bytes / 8));
        steps.push(match (log.bounds(shard.as_str()), log.tombstone(shard.as_str()), random.u8(..16)) {
            (Some(now), _, 0) => Step::removing(StepKind::Delete, shard, now.lo, now.head),
            (Some(now), _, 1 | 2) if now.lo < now.head => {
                Step::removing(StepKind::Truncate, shard, now.lo, now.lo)
            }
            (Some(now), ..) => Step::adding(StepKind::Append, shard, now.head.next().unwrap(), data),
            (_, Some(end), 0..3) => Step::adding(StepKind::Recreate, shard, end.head.next().unwrap(), data),
            (_, Some(end), _) => Step::expiring(shard, end.head, 1),
            _ => Step::adding(StepKind::Append, shard, Seqno::ZERO, data),
        });
        replay(&log, &steps, number..number + 1);
    }
    (steps, log)
}

pub(super) fn in_format_4() -> Node {
    let node = Node::new();
    node.log.record(Lsn::new(8), None).start_format(4);
    node
}

fn assert_same(node: &Node, model: &ShardLog) {
    assert_equal(node, model);
    assert_eq!(
        (node.log.names("", None, 99), node.log.expired_scopes()),
        (model.names("", None, 99), model.expired_scopes())
    );
    let mut reader = Reader::new(
        node.log.clone(),
        vec![String::new()],
        vec![node.log.watch_prefix("")],
        Cursor::default(),
    );
    let windows = feed::windows(&mut reader, 20_000, drop);
    let appends =
        windows.iter().flat_map(|window| &window.changes).filter(|change| change.kind == ChangeKind::Append);
    assert_eq!(
        (appends.count() as u64, windows.iter().find_map(|window| window.gap.clone())),
        (model.entries(), None)
    );
}

#[test]
fn t6_compaction_repair_and_rebuilds_keep_the_shards_of_one_name_apart() {
    for seed in 0..12 {
        let ((steps, model), [node, peer, behind]) =
            (reusing(seed, 600, 40), [(); 3].map(|()| in_format_4()));
        let mut early = None;
        for end in (20..=600).step_by(20) {
            for node in [&node, &peer] {
                node.apply(&steps, end - 20..end);
                node.worker.evict_to(lsn(end - 3)).unwrap();
                node.evict_heads();
            }
            if end % 200 == 0 {
                early.get_or_insert_with(|| checkpoint_of(&node, end).path);
                node.worker.compact().unwrap();
            }
        }
        assert_same(&peer, &model);
        assert_same(&node, &model);
        assert_eq!(node.log.data_bytes(), model.data_bytes());

        // Its layers are ahead of it, and have later shards of the same names.
        let node = Node::open(node.dir);
        checkpoint::load(&early.unwrap(), &node.log).unwrap();
        for end in (250..=600).step_by(50) {
            node.apply(&steps, end - 50..end);
            node.worker.compact().unwrap();
        }
        node.log.evict(node.store.end());
        assert_same(&node, &model);

        behind.apply(&steps, 0..100);
        checkpoint::load(&checkpoint_of(&node, 600).path, &behind.log).unwrap();
        behind.store.repair(&behind.store.layers()[0], &peer.store.layers(), &|| false).unwrap();
        assert_same(&behind, &model);
    }
}

/// Calls its function before each write.
struct Interrupted<F>(Vec<u8>, F);

impl<F: Fn()> std::io::Write for Interrupted<F> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.1();
        self.0.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn t6_names_expire_while_a_checkpoint_or_a_copy_is_written() {
    for (seed, is_copy) in (0..40).map(|seed| (seed, seed % 2 == 0)) {
        let (node, at, (steps, _)) = (in_format_4(), Cell::new(100), reusing(seed, 500, 100_000));
        node.apply(&steps, 0..100);
        let advance = |count: usize| {
            let end = steps.len().min(at.get() + count);
            node.apply(&steps, at.replace(end)..end);
        };
        let whole = || lsn(at.get() - 1);
        let loaded = if is_copy {
            let mut out = Interrupted(Vec::new(), || advance(9));
            copy::write(&node.log, &Selection::new(vec![String::new()], None), &mut out, whole).unwrap();
            copy::read(&mut &out.0[..], u64::MAX).unwrap().log
        } else {
            let written = checkpoint::write_with_pauses(
                node.dir.path(),
                &metadata(100),
                &node.log,
                whole,
                &false.into(),
                &|_| advance(80),
            );
            let log = ShardLog::new();
            checkpoint::load(&written.unwrap().unwrap().path, &log).unwrap();
            log
        };
        replay(&loaded, &steps, 100..at.get());
        assert_eq!(loaded.names("", None, 99), node.log.names("", None, 99), "seed {seed}");
        for shard in node.log.all_shards() {
            let scan = |log: &ShardLog| log.scan(shard.as_str(), Seqno::ZERO, u32::MAX, u32::MAX);
            assert!(scan(&loaded) == scan(&node.log), "seed {seed}: {shard}");
        }
    }
}

#[test]
fn t6_a_read_in_progress_does_not_continue_in_a_later_shard() {
    let (node, shard, seqno) = (in_format_4(), name("s"), |number| Seqno::new(number).unwrap());
    let appends =
        || (0..9).map(|number| Step::adding(StepKind::Append, name("s"), seqno(number), "x".into()));
    let removal = [
        Step::removing(StepKind::Delete, name("s"), seqno(0), seqno(8)),
        Step::expiring(name("s"), seqno(8), 0),
    ];
    let steps = Vec::from_iter(appends().chain(removal).chain(appends()));
    node.apply(&steps, 0..9);
    let range = Range::new(Start::From(seqno(0)), 9, 99, false);
    let mut progress = node.log.read("s", |shard| range.begin(shard, 1)).unwrap();
    node.worker.evict_to(lsn(8)).unwrap();
    let read =
        node.log.read("s", |now| ColdRead::new(&shard, now.cold().unwrap(), 0..9, false, 999)).unwrap();
    node.apply(&steps, 9..20);
    assert_eq!(node.log.read("s", |shard| range.advance(&mut progress, shard, 1)), Some(false));
    node.worker.evict_to(lsn(15)).unwrap();
    node.worker.compact().unwrap();
    assert_eq!((node.store.layers().len(), node.log.store().unwrap().read(&read).unwrap()), (1, vec![]));
}
