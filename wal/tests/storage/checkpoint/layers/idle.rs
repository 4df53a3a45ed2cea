//! H11: idle shards differ from others only in their memory.

use headwater_protocol::embedded::Selection;
use headwater_protocol::{Served, ShardInfo};
use headwater_shard_log::query::HeadQuery;
use headwater_shard_log::{Query, copy};

use super::*;

/// The states without their sizes, which a truncate leaves inexact.
fn listing(log: &ShardLog) -> Vec<ShardInfo> {
    let mut shards = log.snapshot().list("", "", u32::MAX, true).0;
    shards.iter_mut().for_each(|shard| shard.data_bytes = 0);
    shards
}

fn copy_of(log: &ShardLog) -> ShardLog {
    let mut bytes = Vec::new();
    copy::write(log, &Selection::new(vec![String::new()], None), &mut bytes, || Lsn::ZERO).unwrap();
    copy::read(&mut &bytes[..], u64::MAX).unwrap().log
}

fn is_idle(node: &Node, shard: &str) -> bool {
    node.log.read(shard, Shard::is_idle).unwrap()
}

/// A node in log format 4.
fn limited(dir: TempDir, quota: u64) -> Node {
    let node = Node::open_with(dir, Limits::new(quota, None));
    node.log.record(lsn(0), None).start_format(4);
    node.applied.store(lsn(0).get(), SeqCst);
    node
}

/// Applies a record of 256 bytes, and evicts what is then due.
fn change(node: &Node, change: Change) {
    let lsn = Lsn::new(node.applied.fetch_add(256, SeqCst) + 256);
    node.log.record(lsn, Some(1_800_000_000_000)).change(change).unwrap();
    node.worker.evict_excess().unwrap();
}

fn create(node: &Node, shards: std::ops::Range<u32>) {
    shards.for_each(|shard| change(node, append(&format!("{shard:05}"), 0, vec![7; 200])));
}

fn evict_all(node: &Node) -> u64 {
    node.worker.evict_to(Lsn::new(node.applied.load(SeqCst))).unwrap();
    node.evict_heads()
}

#[test]
fn h11_every_change_read_and_copy_works_on_idle_shards() {
    let mut changed_while_idle = [0; 5];
    for seed in 0..8 {
        let (steps, mut random) = (workload(seed, 400, 6).0, fastrand::Rng::with_seed(seed));
        let (node, model, mut written) = (Node::new(), ShardLog::new(), None);
        for (number, step) in steps.iter().enumerate() {
            let (was_idle, before) =
                (node.log.read(step.shard.as_str(), Shard::is_idle), node.log.memory_bytes());
            changed_while_idle[step.kind as usize] += u32::from(was_idle == Some(true));
            replay(&model, &steps, number..number + 1);
            // A single change takes another path than a commit. Replay then skips the commit.
            if let Some(change) = step.to_change().filter(|_| random.bool()) {
                node.log.record(lsn(number), Some(number as u64)).change(change).unwrap();
            }
            node.apply(&steps, number..number + 1);
            assert!(step.kind.adds() || node.log.memory_bytes() <= before);
            match random.u8(..30) {
                _ if number < FORMAT_RECORD => {}
                0..3 => _ = evict_all(&node),
                3 => _ = node.worker.compact().unwrap(),
                4 => assert_equal(&node, &model),
                5 => assert_eq!(copy_of(&node.log).digest(), copy_of(&model).digest()),
                6..12 => _ = node.evict_heads(),
                shard => node.read_head(&(shard - 12).to_string()),
            }
            assert_eq!((listing(&node.log), node.log.shard_count()), (listing(&model), model.len() as u64));
            let at = lsn(random.usize(number.saturating_sub(30)..=number));
            model.for_each_shard(|name, expected| {
                assert_eq!(node.log.head(name.as_str()).unwrap().0, expected.head_entry());
                assert_eq!(node.log.read(name.as_str(), Shard::head_entry), Some(expected.head_entry()));
                let head = node.log.read_with_removal(name.as_str(), |shard, _| shard.map(Shard::head_entry));
                assert_eq!(head, Some(expected.head_entry()));
                let earlier = node.log.read(name.as_str(), |shard| shard.at(at)).unwrap();
                assert!(earlier == expected.at(at) || (earlier.is_none() && at < expected.bounds().lsn));
            });
            if number == 300 {
                evict_all(&node);
                let path = written.insert(checkpoint_of(&node, 301).path);
                assert_eq!(checkpoint::resident_memory(path).unwrap(), node.log.memory_bytes());
            }
        }
        node.worker.compact().unwrap();
        assert_eq!(node.log.data_bytes(), model.data_bytes());
        feed::assert_exact(&node.log, &steps);

        let (node, in_memory) = (Node::open(node.dir), ShardLog::new());
        // Its shards are idle and outdated when the checkpoint arrives.
        node.apply(&steps, 0..200);
        evict_all(&node);
        for log in [&node.log, &in_memory] {
            checkpoint::load(written.as_ref().unwrap(), log).unwrap();
            replay(log, &steps, 301..400);
        }
        assert_equal(&node, &model);
        expect_equal(&load(&write(node.dir.path(), &in_memory, 400).path).unwrap(), &model);
    }
    assert!(changed_while_idle[1..4].iter().all(|count| *count > 20), "{changed_while_idle:?}");
}

#[test]
fn h11_the_least_recently_used_heads_leave_once_memory_is_short() {
    let node = limited(tempfile::tempdir().unwrap(), 1 << 20);
    let read = |shard| {
        HeadQuery::new(&name(shard), false)
            .execute(&node.log, Lsn::new(node.applied.load(SeqCst)), Served::Rw)
            .0
            .is_ok()
    };
    create(&node, 0..1100);
    assert!(node.store.layers().is_empty() && read("00001"));
    for first in (1100..6000).step_by(100) {
        assert!(read("00000") && node.log.memory_bytes() <= 1 << 20, "{first}");
        create(&node, first..first + 100);
    }
    assert_eq!(["00000", "00001", "05999"].map(read), [true, false, true]);
    // Without writes, the position no longer tells the reads apart.
    for shard in (1..3000).map(|shard| format!("{shard:05}")) {
        node.read_head(&shard);
        assert!(!is_idle(&node, &shard));
        node.worker.evict_excess().unwrap();
        assert!(read("00000"), "{shard}");
    }
    // Reads do not fill the quota while eviction lags.
    (0..6000).for_each(|shard| node.read_head(&format!("{shard:05}")));
    assert!(node.log.memory_bytes() < 1 << 20);
}

#[test]
fn h11_heads_stay_if_writes_need_them_or_no_valid_layer_has_them() {
    let node = Node::new();
    node.log.record(lsn(0), None).start_meta();
    change(&node, append("corrupt", 0, ""));
    node.worker.evict_to(Lsn::new(256)).unwrap();
    assert_eq!(node.store.evict_heads(&node.log, u64::MAX), 0, "earlier releases may read the checkpoint");
    node.store.failed(&node.store.layers()[0], std::io::ErrorKind::InvalidData.into());
    for shard in ["@pg/.retention", "@pg/tables", "@pg/s.t/row", "plain"] {
        change(&node, append(shard, 0, r#"{"shard":"s"}"#));
    }
    change(&node, append("producer", 0, r#"{"shard":"s","seqno":0,"checksum":"0"}"#));
    change(&node, append("last", Seqno::MAX.get(), ""));
    evict_all(&node);
    change(&node, append("recent", 0, ""));
    node.evict_heads();
    let idle = Vec::from_iter(node.log.all_shards().filter(|shard| is_idle(&node, shard.as_str())));
    assert_eq!(idle, ["@pg/s.t/row", "plain"].map(name));
}

#[test]
fn h11_a_slow_read_restores_no_outdated_head() {
    let node = limited(tempfile::tempdir().unwrap(), u64::MAX);
    change(&node, append("s", 0, "old"));
    let (old, meta) = node.log.read("s", resident).unwrap().remove(0);
    change(&node, append("s", 1, "new"));
    evict_all(&node);
    node.log.restore_head(&name("s"), &old, meta);
    assert_eq!(node.log.head("s").unwrap().0.data, "new");
}

#[test]
fn r7_a_pin_finds_the_head_of_an_idle_shard_after_its_removal() {
    let node = limited(tempfile::tempdir().unwrap(), u64::MAX);
    change(&node, append("s", 0, "old"));
    evict_all(&node);
    let pin = node.log.pin(|_| true, |_| true);
    change(&node, append("s", 1, "new"));
    change(&node, truncate("s", 1));
    let (log, read) = pin.evicted_entry(&name("s"), Seqno::ZERO).unwrap();
    assert_eq!(log.store().unwrap().read(&read).unwrap()[0].0.data, "old");
}

#[test]
fn h11_a_checkpoint_with_too_many_heads_loads_within_the_quota() {
    let node = limited(tempfile::tempdir().unwrap(), u64::MAX);
    create(&node, 0..6000);
    change(&node, append("00000", 1, ""));
    node.worker.evict_to(Lsn::new(node.applied.load(SeqCst))).unwrap();
    let (path, node) = (checkpoint_of(&node, 1).path, limited(node.dir, 1 << 20));
    checkpoint::load(&path, &node.log).unwrap();
    assert!(node.log.len() == 6000 && node.log.memory_bytes() <= 1 << 20, "{}", node.log.memory_bytes());
}

/// There are more shards than one pass over the indexes tallies.
#[test]
fn sizes_and_losses_are_found_for_all_idle_shards() {
    let node = limited(tempfile::tempdir().unwrap(), 16 << 20);
    let shards = || (0..5000).map(|shard| format!("{shard:05}"));
    create(&node, 0..5000);
    shards().for_each(|shard| change(&node, append(&shard, 1, vec![7; 300])));
    assert_eq!(evict_all(&node), 5000);
    shards().for_each(|shard| change(&node, truncate(&shard, 1)));
    assert_eq!(node.log.data_bytes(), 5000 * (200 + 300), "the sizes are upper bounds until a recount");
    assert_eq!([(); 2].map(|()| node.worker.compact().unwrap().0), [1, 0]);
    assert_eq!((node.log.data_bytes(), node.log.idle_shards()), (5000 * 300, 5000));

    let path = checkpoint_of(&node, 1).path;
    fs::remove_file(&node.store.layers()[0].path).unwrap();
    let (applied, node) = (node.applied.load(SeqCst), limited(node.dir, 16 << 20));
    checkpoint::load(&path, &node.log).unwrap();
    node.applied.store(applied, SeqCst);
    node.worker.compact().unwrap();
    assert_eq!(
        node.store.lost_entries(&node.log),
        Vec::from_iter(shards().map(|shard| (name(&shard), 1..2)))
    );
    // H7: a lost head is not a missing shard.
    let in_memory = ShardLog::new();
    checkpoint::load_available(&path, &in_memory).unwrap();
    for log in [in_memory, copy_of(&node.log)] {
        assert_eq!((listing(&log), log.idle_shards()), (listing(&node.log), 5000));
    }
}

#[test]
fn h2_a_shard_is_never_missing_while_it_moves_in_and_out_of_memory() {
    let node = limited(tempfile::tempdir().unwrap(), u64::MAX);
    create(&node, 0..20);
    evict_all(&node);
    let expected = listing(&node.log);
    std::thread::scope(|scope| {
        let mover = scope.spawn(|| {
            let mut moved = 0;
            while moved < 2000 {
                expected.iter().for_each(|shard| node.read_head(shard.name.as_str()));
                moved += node.evict_heads();
            }
        });
        while !mover.is_finished() {
            assert_eq!((&listing(&node.log), node.log.entries(), node.log.len()), (&expected, 20, 20));
            assert!(
                expected.iter().cycle().take(200).all(|shard| node.log.bounds(shard.name.as_str()).is_some())
            );
        }
    });
}
