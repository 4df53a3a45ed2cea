//! What reads of many short shards cost, in bytes and open files (H9, H10).

use std::os::unix::fs::FileExt;

use headwater_protocol::feed::Cursor;
use headwater_shard_log::ColdStore;
use headwater_shard_log::feed::Reader;

use super::*;
use crate::support::archive::{self, Archive};

/// Shards that get one entry each in turn. An entry's time is its record's number, from 1 on.
struct Streams {
    node: Node,
    shards: usize,
    entry_bytes: usize,
    records: usize,
}

fn shard(number: usize) -> headwater_protocol::ShardName {
    name(&format!("order/{number:05}"))
}

impl Streams {
    /// Writes `layers` layers with `each` entries of every shard, and then the heads.
    fn new(limits: Limits, shards: usize, entry_bytes: usize, layers: usize, each: usize) -> Streams {
        let node = Node::open_with(tempfile::tempdir().unwrap(), limits);
        let streams = Streams { node, shards, entry_bytes, records: (layers * each + 1) * shards };
        let node = &streams.node;
        node.log.record(lsn(0), Some(0)).start_meta();
        for n in 0..streams.records {
            let seqno = Seqno::new((n / shards) as u64).unwrap();
            let change = Change::Append { shard: shard(n % shards), seqno, data: streams.data(n) };
            node.log.record(lsn(n + 1), Some(n as u64 + 1)).change(change).unwrap();
        }
        node.applied.store(lsn(streams.records).get(), SeqCst);
        (1..=layers).for_each(|layer| assert!(node.worker.evict_to(lsn(layer * each * shards)).unwrap()));
        streams
    }

    fn data(&self, number: usize) -> Bytes {
        let mut data = vec![0; self.entry_bytes];
        fastrand::Rng::with_seed(number as u64).fill(&mut data);
        data.into()
    }

    /// Reads and checks a shard's evicted entries.
    fn load(&self, number: usize) -> std::io::Result<()> {
        let cold = self.node.log.read(shard(number).as_str(), |now| now.cold().cloned()).flatten().unwrap();
        let mut left = cold.seqnos();
        while !left.is_empty() {
            let entries =
                self.node.store.read(&ColdRead::new(&shard(number), &cold, left.clone(), false, 1 << 20))?;
            assert!(!entries.is_empty());
            for (entry, meta) in entries {
                let n = left.next().unwrap() as usize * self.shards + number;
                assert!(entry.data == self.data(n) && meta.lsn() == lsn(n + 1), "{n}");
            }
        }
        Ok(())
    }

    fn feed(&self) -> Reader {
        self.feed_after(Cursor::default())
    }

    fn feed_after(&self, cursor: Cursor) -> Reader {
        let log = &self.node.log;
        Reader::new(log.clone(), vec![String::new()], vec![log.watch_prefix("")], cursor)
    }

    fn disk_bytes(&self) -> u64 {
        self.node.store.layers().iter().map(|layer| layer.bytes).sum()
    }

    fn offload(&self, archive: &Arc<Archive>) {
        let store = &self.node.store;
        store.offloading.attach(archive.clone(), true);
        archive.upload(self.node.dir.path());
        for layer in store.layers().iter().filter(|layer| !layer.is_offloaded()) {
            archive::offload(store, layer, &[layer.name]).unwrap();
        }
    }

    /// The descriptors of the files in its directory that still have a name, or else of the others.
    fn open_files(&self, has_name: bool) -> Vec<std::path::PathBuf> {
        let dir = self.node.store.dir().canonicalize().unwrap();
        let all = fs::read_dir("/proc/self/fd").unwrap().flatten().map(|entry| entry.path());
        all.filter(|fd| {
            fs::read_link(fd).is_ok_and(|file| file.starts_with(&dir) && file.exists() == has_name)
        })
        .collect()
    }

    fn corrupt_temporary_files(&self) {
        let files = self.open_files(false);
        assert!(!files.is_empty());
        for file in files.iter().map(|fd| fs::File::options().write(true).open(fd).unwrap()) {
            // A spill is read backwards, so the feed has already taken a part of its bucket.
            file.write_all_at(&vec![1; file.metadata().unwrap().len() as usize / 2], 0).unwrap();
        }
    }
}

/// The bytes that `work` reads from files on this thread.
fn bytes_read(work: impl FnOnce()) -> u64 {
    let total = || -> u64 {
        fs::read_to_string("/proc/thread-self/io")
            .unwrap()
            .split_whitespace()
            .nth(1)
            .unwrap()
            .parse()
            .unwrap()
    };
    let before = total();
    work();
    total() - before
}

fn shared() -> Limits {
    Limits::default().offloading(Some(0))
}

#[test]
fn h9_one_shard_costs_a_page_per_layer_and_all_shards_cost_each_layer_once() {
    let (streams, archive) = (Streams::new(shared(), 12_000, 200, 2, 1), Arc::default());
    let one = bytes_read(|| streams.load(7000).unwrap());
    assert!((2 * 200..2 * 14_000).contains(&one), "{one}");
    let load_all = || (0..streams.shards).for_each(|shard| streams.load(shard).unwrap());
    let (all, size) = (bytes_read(load_all), streams.disk_bytes());
    assert!(all < size * 5 / 4, "{all} of {size}");

    streams.offload(&archive);
    archive.take_downloaded();
    load_all();
    let downloaded = archive.take_downloaded();
    assert!((size / 2..size * 5 / 4).contains(&downloaded), "{downloaded} of {size}");
}

#[test]
fn h9_few_files_stay_open_and_none_that_was_replaced() {
    let streams = Streams::new(Limits::default(), 3, 10, 64, 1);
    streams.load(0).unwrap();
    assert_eq!(streams.open_files(true).len(), 48);
    assert_eq!(streams.node.worker.compact().unwrap().0, 2);
    assert_eq!([true, false].map(|has_name| streams.open_files(has_name).len()), [0, 0]);
    streams.load(0).unwrap();
}

#[test]
fn h7_the_cache_hides_no_deleted_or_shortened_file_and_no_repair() {
    for is_deleted in [false, true] {
        let streams = Streams::new(Limits::default(), 10, 10, 1, 1);
        let layer = streams.node.store.layers()[0].clone();
        let valid = fs::read(&layer.path).unwrap();
        streams.load(0).unwrap();
        if is_deleted { fs::remove_file(&layer.path) } else { fs::write(&layer.path, &valid[..100]) }
            .unwrap();
        assert!(streams.load(0).is_err() && layer.is_corrupt());
        fs::write(&layer.path, valid).unwrap();
        streams.load(0).unwrap();
    }
}

#[test]
fn h7_a_corrupt_download_does_not_stay_in_the_cache() {
    let (streams, valid) = (Streams::new(shared(), 10, 10, 1, 1), Arc::new(Archive::default()));
    let (corrupt, path) = (Arc::new(Archive::default()), streams.node.store.layers()[0].path.clone());
    valid.upload(streams.node.dir.path());
    fs::File::options().write(true).open(path).unwrap().write_all_at(b"corrupt", 10).unwrap();
    corrupt.upload(streams.node.dir.path());
    streams.offload(&valid);
    for (archive, is_valid) in [(corrupt, false), (valid, true)] {
        streams.node.store.offloading.attach(archive, true);
        assert_eq!(streams.load(0).is_ok(), is_valid);
    }
}

#[test]
fn h10_compaction_brings_the_entries_of_a_shard_together_once() {
    let streams = Streams::new(Limits::new(32 << 20, None), 1500, 3000, 5, 1);
    let counts =
        [(); 2].map(|()| (streams.node.worker.compact().unwrap().0, streams.node.store.layers().len()));
    assert_eq!(counts, [(1, 2), (0, 2)]);
    (0..streams.shards).for_each(|shard| streams.load(shard).unwrap());
}

#[test]
fn h9_a_feed_with_small_windows_downloads_each_layer_once() {
    for (shards, entry_bytes) in [(200, 200), (2, 70_000)] {
        let (streams, archive) = (Streams::new(shared(), shards, entry_bytes, 2, 20), Arc::default());
        let size = streams.disk_bytes();
        streams.offload(&archive);
        archive.take_downloaded();
        let windows = feed::windows(&mut streams.feed(), 100_000, drop);
        let data = windows.iter().flat_map(|window| &window.changes).map(|change| change.data.clone());
        assert!(windows.len() > 20 && data.eq((0..streams.records).map(|n| streams.data(n))));
        assert!(archive.take_downloaded() <= size);
    }
}

#[test]
fn h9_a_feed_omits_what_was_removed_since_its_spill_and_survives_a_corrupt_one() {
    let (streams, mut lsns) = (Streams::new(Limits::default(), 50, 200, 1, 20), Vec::new());
    let mut reader = streams.feed();
    let mut read_to = |end: usize| {
        while lsns.last() < Some(&lsn(end)) {
            let window = reader.read(reader.effort(), 30_000, &mut |_| Ok(()))?;
            lsns.extend(window.iter().flat_map(|window| &window.changes).map(|change| change.lsn()));
        }
        std::io::Result::Ok(lsns.len())
    };
    let before = read_to(1).unwrap();
    let truncate = Change::Truncate { shard: shard(49), cut: Seqno::new(20).unwrap() };
    streams.node.log.record(lsn(1051), Some(1051)).change(truncate).unwrap();
    read_to(500).unwrap();
    streams.corrupt_temporary_files();
    read_to(1051).unwrap();
    assert_eq!(lsns, Vec::from_iter((1..=1051).filter(|n| *n <= before || n % 50 > 0 || *n > 1000).map(lsn)));
    assert!(!streams.node.store.layers()[0].is_corrupt() && streams.open_files(false).is_empty());
}

#[test]
fn h9_an_age_limit_downloads_an_offloaded_layer_at_most_twice() {
    let (streams, archive) = (Streams::new(shared(), 100, 200, 1, 40), Arc::default());
    let (node, size, mut next) = (&streams.node, streams.disk_bytes(), streams.records + 1);
    streams.offload(&archive);
    archive.take_downloaded();
    for round in 1..=40 {
        retention::enforce(node, &mut next, retention::expired_before(round * 100 + 1)).unwrap();
        assert!((0..100).all(|n| node.log.bounds(shard(n).as_str()).unwrap().lo.get() == round));
        if round == 39 {
            streams.corrupt_temporary_files();
        }
        node.worker.compact().unwrap();
        assert!(!node.store.layers()[0].is_corrupt());
        streams.offload(&archive);
    }
    let downloaded = archive.take_downloaded();
    assert!(downloaded <= 2 * size, "{downloaded} of {size}");
    assert!(streams.open_files(false).is_empty());
}

#[test]
fn h9_a_feed_from_a_time_passes_through_a_spill_in_one_window() {
    let streams = Streams::new(Limits::default(), 50, 200, 1, 20);
    let (mut other, mut since) = (streams.feed(), Cursor::after_lsn(lsn(0)));
    for _ in 0..4 {
        other.read(other.effort(), 30_000, &mut |_| Ok(())).unwrap();
    }
    assert_eq!(streams.open_files(false).len(), 1);
    since.since_ms = 900;
    let windows = feed::windows(&mut streams.feed_after(since), 1 << 20, drop);
    assert_eq!(windows[0].changes.front().map(|change| change.lsn()), Some(lsn(900)));
}

#[test]
fn h9_retention_downloads_only_the_start_of_each_long_shard() {
    let (streams, archive) = (Streams::new(shared(), 8, 8000, 1, 100), Arc::default());
    streams.offload(&archive);
    archive.take_downloaded();
    retention::enforce(&streams.node, &mut (streams.records + 1), retention::expired_before(9)).unwrap();
    let downloaded = archive.take_downloaded();
    assert!((8 * 8000..8 * 100_000).contains(&downloaded), "{downloaded}");
}
