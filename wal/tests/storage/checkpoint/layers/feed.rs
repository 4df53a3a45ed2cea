//! A feed has exactly the changes that a list of all steps predicts, wherever the entries are.

use std::collections::BTreeMap;

use headwater_protocol::feed::{ChangeKind, Cursor, FeedChange};
use headwater_protocol::{EntryMeta, ShardName};
use headwater_shard_log::feed::{Effort, Reader, Sorted};

use super::*;

/// Of the shards of a [`workload`], this leaves out "1", "3" and the rarest.
const PREFIXES: [&str; 4] = ["0", "2", "4", "5"];

fn reader(log: &Arc<ShardLog>, cursor: Cursor) -> Reader {
    Reader::new(
        log.clone(),
        PREFIXES.map(String::from).into(),
        PREFIXES.map(|prefix| log.watch_prefix(prefix)).into(),
        cursor,
    )
}

/// Reads until the reader is idle. `meanwhile` runs within the reads.
pub(super) fn windows(reader: &mut Reader, memory_max: u64, mut meanwhile: impl FnMut(u64)) -> Vec<Sorted> {
    let mut windows = Vec::new();
    for _ in 0..10_000 {
        let mut meter = |bytes| {
            meanwhile(bytes);
            Ok(())
        };
        windows.extend(reader.read(reader.effort(), memory_max, &mut meter).unwrap());
        if reader.idle_watches().is_some_and(|watches| watches.iter().all(|watch| watch.is_quiet())) {
            return windows;
        }
    }
    panic!("the feed does not end");
}

/// The changes, and the gaps.
fn flatten(windows: &[Sorted]) -> (Vec<FeedChange>, Vec<(ShardName, Seqno)>) {
    let gaps =
        windows.iter().flat_map(|window| window.gap.clone()).inspect(|gap| assert!(gap.is_certain, "{gap}"));
    (
        windows.iter().flat_map(|window| window.changes.clone()).collect(),
        gaps.flat_map(|gap| gap.shards).collect(),
    )
}

fn read(log: &Arc<ShardLog>, cursor: Cursor, memory_max: u64) -> (Vec<FeedChange>, Vec<(ShardName, Seqno)>) {
    flatten(&windows(&mut reader(log, cursor), memory_max, |bytes| assert!(bytes <= 2 * memory_max + 70_000)))
}

/// Every change under the prefixes in the feed's order, and whether a later one has removed or superseded it.
fn model(steps: &[Step]) -> Vec<(FeedChange, bool)> {
    let (mut all, mut removed) = (Vec::new(), BTreeMap::new());
    for (number, step) in
        steps.iter().enumerate().rev().filter(|(_, step)| PREFIXES.contains(&step.shard.as_str()))
    {
        let meta = (number > FORMAT_RECORD).then(|| EntryMeta::new(lsn(number), 0, number as u64));
        let is_gone = removed.get(&step.shard).is_some_and(|last| step.last <= *last);
        let kind = match step.kind {
            StepKind::Truncate => ChangeKind::Truncate,
            StepKind::Delete => ChangeKind::Delete,
            _ => ChangeKind::Append,
        };
        if !step.kind.adds() {
            removed.entry(&step.shard).or_insert(step.last);
        }
        if meta.is_some() || step.kind.adds() {
            all.push((
                FeedChange::new(kind, step.shard.clone(), step.last, step.data.clone(), meta),
                is_gone,
            ));
        }
    }
    all.sort_by_key(|(change, _)| (change.meta, change.shard.clone(), change.seqno));
    all
}

/// What a feed of this part of a [`model`] delivers, and its gaps.
fn expected(part: &[(FeedChange, bool)]) -> (Vec<FeedChange>, Vec<(ShardName, Seqno)>) {
    let lost = part.iter().filter(|(change, is_gone)| *is_gone && change.kind == ChangeKind::Append);
    let lost = BTreeMap::from_iter(lost.map(|(change, _)| (change.shard.clone(), change.seqno)));
    (
        part.iter().filter(|(_, is_gone)| !is_gone).map(|(change, _)| change.clone()).collect(),
        lost.into_iter().collect(),
    )
}

pub(super) fn assert_exact(log: &Arc<ShardLog>, steps: &[Step]) {
    let all = model(steps);
    for memory_max in [1, 5000, 1 << 20] {
        assert_eq!(read(log, Cursor::default(), memory_max), (expected(&all).0, vec![]));
    }
    let edges = expected(&all).1;
    for (index, (change, _)) in all.iter().enumerate() {
        let is_edge = edges.contains(&(change.shard.clone(), change.seqno));
        let Some(meta) = change.meta.filter(|_| is_edge || index % 40 == 0) else { continue };
        assert_eq!(read(log, Cursor::after_change(change, Lsn::ZERO), 20_000), expected(&all[index + 1..]));
        let mut since = Cursor::after_lsn(lsn(FORMAT_RECORD));
        since.since_ms = meta.time_ms;
        assert_eq!(read(log, since, 20_000), expected(&all[index..]));
    }
}

/// Checks a whole feed, and one that resumes. If another node has compacted the layers, a gap may be uncertain (O3).
pub(super) fn assert_complete(log: &Arc<ShardLog>, steps: &[Step], random: &mut fastrand::Rng) {
    let (all, memory_max) = (model(steps), 2000 << random.u8(..8));
    assert_eq!(read(log, Cursor::default(), memory_max), (expected(&all).0, vec![]));
    let index = random.usize(all.partition_point(|(change, _)| change.meta.is_none())..all.len());
    let windows = windows(&mut reader(log, Cursor::after_change(&all[index].0, Lsn::ZERO)), memory_max, drop);
    let (changes, lost) = expected(&all[index + 1..]);
    assert_eq!(Vec::from_iter(windows.iter().flat_map(|window| window.changes.clone())), changes);
    let gaps = Vec::from_iter(windows.iter().flat_map(|window| &window.gap));
    assert!(lost.iter().all(|shard| gaps.iter().any(|gap| gap.shards.contains(shard))), "{lost:?} {gaps:?}");
    assert!(!lost.is_empty() || gaps.iter().all(|gap| !gap.is_certain), "{gaps:?}");
}

#[test]
fn o3_changes_and_gaps_are_exact_in_memory_on_disk_and_after_compaction_and_a_restart() {
    for (seed, removals) in (0..6).zip([10, 40, u32::MAX].into_iter().cycle()) {
        let ((steps, in_memory), [node, compacted]) =
            (workload(seed, 400, removals), [Node::new(), Node::new()]);
        assert_exact(&Arc::new(in_memory), &steps);
        for (end, node) in (40..=400).step_by(40).flat_map(|end| [(end, &node), (end, &compacted)]) {
            node.apply(&steps, end - 40..end);
            node.worker.evict_to(lsn(end - 10)).unwrap();
        }
        assert_exact(&node.log, &steps);
        assert!(compacted.worker.compact().unwrap().0 > 0);
        let (path, node) = (checkpoint_of(&compacted, 400).path, Node::open(compacted.dir));
        checkpoint::load(&path, &node.log).unwrap();
        assert_exact(&node.log, &steps);
    }
}

#[test]
fn o1_writes_eviction_and_compaction_within_a_read_cause_no_repeat_and_no_silent_loss() {
    let mut gap_count = 0;
    for (seed, has_idle) in (0..36).map(|run| (run % 24, run >= 24)) {
        let (steps, node, mut random) =
            (workload(seed, 500, 50).0, Node::new(), fastrand::Rng::with_seed(seed));
        let (mut applied, mut reader, mut read) =
            (FORMAT_RECORD + 1, reader(&node.log, Cursor::default()), Vec::new());
        node.apply(&steps, 0..applied);
        let lost_before = expected(&model(&steps[..applied])).1;
        let mut change = || {
            match random.u8(..40) {
                0..3 => _ = node.worker.evict_to(lsn(applied - 1)).unwrap(),
                3 => _ = node.worker.compact().unwrap(),
                4..20 if has_idle => _ = node.evict_heads(),
                shard @ 20..26 if has_idle => node.read_head(&(shard - 20).to_string()),
                _ => {}
            }
            let end = steps.len().min(applied + random.usize(..2 + seed as usize));
            node.apply(&steps, std::mem::replace(&mut applied, end)..end);
        };
        while read.last().is_none_or(|window: &Sorted| window.end.lsn < lsn(499)) {
            read.extend(windows(&mut reader, 1000 << (seed % 4), |_| change()));
            change();
        }
        let (changes, gaps) = flatten(&read);
        let mut changes = changes.into_iter().peekable();
        for (change, is_gone) in model(&steps) {
            let is_reported = gaps
                .iter()
                .chain(&lost_before)
                .any(|(shard, last)| *shard == change.shard && *last >= change.seqno);
            let may_lack = is_gone && (is_reported || change.kind != ChangeKind::Append);
            assert!(changes.next_if_eq(&change).is_some() || may_lack, "seed {seed}: {change:?}");
        }
        assert_eq!(changes.next(), None, "seed {seed}");
        gap_count += gaps.len();
    }
    assert!(gap_count > 10, "{gap_count}");
}

fn appends(count: u64, bytes: usize) -> Vec<Step> {
    let append =
        |seqno| Step::adding(StepKind::Append, name("0"), Seqno::new(seqno).unwrap(), vec![7; bytes].into());
    (0..count).map(append).collect()
}

fn truncate(last: u64) -> Step {
    Step::removing(StepKind::Truncate, name("0"), Seqno::ZERO, Seqno::new(last).unwrap())
}

#[test]
fn o3_a_truncate_that_overtakes_a_checkpoint_stays_exact() {
    let (steps, node) = ([appends(100, 20_000), vec![truncate(90)]].concat(), Node::new());
    node.apply(&steps, 0..100);
    let (stop, pause) = (AtomicBool::new(false), |_| node.apply(&steps, 100..101));
    let info =
        checkpoint::write_with_pauses(node.dir.path(), &metadata(100), &node.log, || lsn(99), &stop, &pause);
    let (info, node) = (info.unwrap().unwrap(), Node::open(node.dir));
    assert_eq!((info.entries, info.whole), (9, lsn(100)));
    checkpoint::load(&info.path, &node.log).unwrap();
    node.apply(&steps, 100..101);
    assert_exact(&node.log, &steps);
}

#[test]
fn o3_a_gap_is_uncertain_if_a_checkpoint_precedes_the_compaction_of_its_entry() {
    let (steps, node) = ([appends(100, 100), vec![truncate(80)]].concat(), Node::new());
    node.apply(&steps, 0..100);
    [40, 90].into_iter().for_each(|end| assert!(node.worker.evict_to(lsn(end)).unwrap()));
    let path = checkpoint_of(&node, 100).path;
    node.apply(&steps, 100..101);
    node.worker.compact().unwrap();
    let node = Node::open(node.dir);
    checkpoint::load(&path, &node.log).unwrap();
    node.apply(&steps, 100..101);
    let gap =
        |after| windows(&mut reader(&node.log, Cursor::after_lsn(lsn(after))), 1 << 20, drop)[0].gap.clone();
    assert_eq!(
        [30, 79, 80, 90].map(|after| Some(gap(after)?.is_certain)),
        [Some(true), Some(false), Some(false), None]
    );
}

#[test]
fn overlapping_layers_cause_no_repeat_and_a_search_reads_few_of_them() {
    let steps = appends(1000, 100);
    let [node, peer] = [30, 70].map(|span| {
        let node = Node::new();
        node.apply(&steps, 0..1000);
        (span..1000).step_by(span).for_each(|end| assert!(node.worker.evict_to(lsn(end)).unwrap()));
        node
    });
    let (path, copied) = (checkpoint_of(&node, 1000).path, &peer.store.layers()[4]);
    fs::copy(&copied.path, node.store.dir().join(copied.name.to_string())).unwrap();
    let node = Node::open(node.dir);
    checkpoint::load(&path, &node.log).unwrap();
    assert!(node.store.layers().windows(2).any(|pair| pair[1].name.from < pair[0].name.to));
    let mut since = Cursor::after_lsn(lsn(FORMAT_RECORD));
    since.since_ms = 950;
    assert_eq!(read(&node.log, since, 1 << 20).0.len(), 50);
    assert!(layers::status(&node.log, Some(&node.store)).unwrap().read_bytes < 20_000);
    assert_eq!(read(&node.log, Cursor::default(), 1 << 20), expected(&model(&steps)));
}

#[test]
fn o4_a_feed_that_has_caught_up_needs_no_disk_and_keeps_changes_whose_time_falls() {
    let (steps, node) = (appends(104, 10), Node::new());
    node.apply(&steps, 0..100);
    node.worker.evict_to(lsn(90)).unwrap();
    let mut since = Cursor::after_lsn(lsn(FORMAT_RECORD));
    since.since_ms = 500;
    let mut reader = reader(&node.log, since);
    assert_eq!(flatten(&windows(&mut reader, 1 << 20, drop)).0, []);
    fs::remove_dir_all(node.store.dir()).unwrap();
    for (number, time) in (100..).zip([499, 500, 7, 501]) {
        node.log.record(lsn(number), Some(time)).commit(vec![steps[number].clone()]).unwrap();
    }
    assert_eq!(reader.effort(), Effort::Short);
    let changes = flatten(&windows(&mut reader, 1 << 20, drop)).0;
    assert_eq!(Vec::from_iter(changes.iter().map(|change| change.seqno.get())), [101, 102, 103]);
}

#[test]
fn o1_a_file_that_exceeds_the_window_is_read_in_parts() {
    let (steps, node) = (workload(1, 8000, u32::MAX).0, Node::new());
    node.apply(&steps, 0..8000);
    node.worker.evict_to(lsn(7990)).unwrap();
    assert!(read(&node.log, Cursor::default(), 300_000) == expected(&model(&steps)));
}

#[test]
fn o4_a_backlog_in_one_shard_is_no_short_read() {
    let (steps, node) = (appends(3000, 1), Node::new());
    node.apply(&steps, 0..100);
    let mut reader = reader(&node.log, Cursor::default());
    windows(&mut reader, 1 << 20, drop);
    node.apply(&steps, 100..3000);
    assert!(reader.read(Effort::Short, 1 << 20, &mut |_| Ok(())).unwrap().is_none());
    assert_eq!(reader.effort(), Effort::Long);
    assert_eq!(flatten(&windows(&mut reader, 1 << 20, drop)).0.len(), 2900);
}

#[test]
fn h7_a_feed_reads_only_the_files_between_its_first_and_last_evicted_entry() {
    let (mut steps, node) = (appends(300, 10), Node::new());
    for (range, shard) in [(0..110, "1"), (190..300, "3")] {
        steps[range].iter_mut().for_each(|step| step.shard = name(shard));
    }
    node.apply(&steps, 0..300);
    [100, 150, 200, 290].into_iter().for_each(|end| assert!(node.worker.evict_to(lsn(end)).unwrap()));
    let lose = |index: usize| fs::remove_file(&node.store.layers()[index].path).unwrap();
    [0, 3].into_iter().for_each(lose);
    assert_eq!(read(&node.log, Cursor::default(), 1 << 20), expected(&model(&steps)));
    lose(2);
    let mut reader = reader(&node.log, Cursor::default());
    let counts = [(); 3]
        .map(|()| Some(reader.read(reader.effort(), 1 << 20, &mut |_| Ok(())).ok()?.unwrap().changes.len()));
    assert_eq!(counts, [Some(0), Some(41), None]);
}

#[test]
fn o1_small_windows_of_many_shards_have_every_change() {
    for evicted in [0, 900, 2000] {
        let (node, mut random, mut steps) = (Node::new(), fastrand::Rng::with_seed(1), Vec::new());
        node.log.record(Lsn::new(1), None).start_format(4);
        let mut append = |number: usize| {
            let shard = name(&format!("0{}", random.u16(..800)));
            let seqno = node.log.bounds(shard.as_str()).map_or(Seqno::ZERO, |now| now.head.next().unwrap());
            steps.push(Step::adding(StepKind::Append, shard, seqno, "x".into()));
            node.apply(&steps, number..number + 1);
        };
        (0..2500).for_each(&mut append);
        (300..evicted).step_by(300).for_each(|end| _ = node.worker.evict_to(lsn(end)).unwrap());
        let (mut reader, mut found) = (reader(&node.log, Cursor::default()), Vec::new());
        for number in 2500..2600 {
            found.extend(reader.read(reader.effort(), 6000, &mut |_| Ok(())).unwrap());
            append(number);
            if number % 30 == 0 {
                node.worker.evict_to(lsn((number - 2500) * 25)).unwrap();
                node.evict_heads();
            }
        }
        found.extend(windows(&mut reader, 6000, drop));
        assert!(flatten(&found).0.iter().map(FeedChange::lsn).eq((0..2600).map(lsn)), "{evicted}");
    }
}

#[test]
fn o1_a_read_does_not_overtake_a_commit_whose_note_it_has_taken() {
    let (log, append) = (Arc::new(ShardLog::new()), |shard| {
        Step::adding(StepKind::Append, name(shard), Seqno::ZERO, "x".into())
    });
    log.record(Lsn::new(8), None).start_meta();
    let ((start, started), (note, noted)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel());
    // The reader starts the commit as it takes the note of `a`. The commit then pauses after its note of `b`.
    let first = log
        .watch_prefix_within("a", move |bytes| bytes > 0 || start.send(()).is_ok() && noted.recv().is_ok());
    let _last = log.watch_prefix_within("c", move |bytes| {
        if bytes > 0 && note.send(()).is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        true
    });
    let mut reader = Reader::new(
        log.clone(),
        vec!["a".into(), "b".into()],
        vec![first, log.watch_prefix("b")],
        Cursor::default(),
    );
    windows(&mut reader, 9999, drop);
    log.record(lsn(1), Some(1)).commit(vec![append("a")]).unwrap();
    let applier = std::thread::spawn(move || {
        started.recv().unwrap();
        log.record(lsn(2), Some(1)).commit(vec![append("b"), append("c")]).unwrap();
    });
    let mut found = windows(&mut reader, 9999, drop);
    applier.join().unwrap();
    found.extend(windows(&mut reader, 9999, drop));
    assert_eq!(Vec::from_iter(flatten(&found).0.iter().map(FeedChange::lsn)), [1, 2].map(lsn));
}
