//! Checks the file format against a second encoder that follows its documentation.

use headwater_wal::CheckpointFlaw;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::*;

/// A file with these blocks, to which it adds the checksums.
pub(super) fn file(metadata: &Metadata, created: u64, blocks: &[&[u8]], trailer: [u64; 4]) -> Vec<u8> {
    let mut history = Vec::new();
    for epoch in &metadata.history.0 {
        let EpochStart { epoch, start, previous_end, previous_chain, lease_ms, node, .. } = *epoch;
        for word in [epoch.get(), start.get(), previous_end.get(), previous_chain, lease_ms.into()] {
            history.extend(word.to_le_bytes());
        }
        history.extend(node.as_bytes());
    }
    let mut file = b"HEADCKP\0".to_vec();
    file.extend(1u32.to_le_bytes());
    file.extend((metadata.cluster.len() as u32).to_le_bytes());
    file.extend(metadata.cluster_id.as_bytes());
    let LastRecord { lsn, start, chain, epoch, time_ms } = metadata.from;
    let epochs = metadata.history.0.len() as u64;
    let from = [lsn.get(), start.get(), chain, epoch.get(), time_ms];
    for word in [metadata.segment_bytes].into_iter().chain(from).chain([created, epochs, xxh3_64(&history)]) {
        file.extend(word.to_le_bytes());
    }
    file.extend(metadata.cluster.as_bytes());
    file.resize(4088, 0);
    let header = xxh3_64(&file);
    file.extend(header.to_le_bytes());
    file.extend(history);
    let mut chain = header;
    for block in blocks {
        chain = xxh3_64_with_seed(block, chain);
        file.extend(*block);
        file.extend(chain.to_le_bytes());
    }
    let mut end = b"HEADEND\0".to_vec();
    let [whole, shards, entries, data_bytes] = trailer;
    for word in [file.len() as u64 + 64, whole, shards, entries, data_bytes, chain] {
        end.extend(word.to_le_bytes());
    }
    end.extend(xxh3_64_with_seed(&end, header).to_le_bytes());
    file.extend(end);
    file
}

pub(super) fn run(lsn: u64, head: u64, first: u64, name: &str, entries: &[&[u8]]) -> Vec<u8> {
    let mut run = Vec::new();
    for word in [lsn, head, first] {
        run.extend(word.to_le_bytes());
    }
    run.extend((entries.len() as u32).to_le_bytes());
    run.extend((name.len() as u16).to_le_bytes());
    run.extend([0; 2]);
    run.extend(name.as_bytes());
    for entry in entries {
        run.extend((entry.len() as u32).to_le_bytes());
        run.extend(*entry);
    }
    run
}

#[test]
fn the_bytes_are_those_of_the_format() {
    let changes = [
        append("b", 7, "x"),
        append("a", 0, "one"),
        append("a", 1, ""),
        append("a", 2, "three"),
        truncate("a", 1),
    ];
    let dir = tempfile::tempdir().unwrap();
    let info = write(dir.path(), &state(&changes), changes.len());
    assert_eq!(files(dir.path()), ["00000000000000000040.checkpoint"]);
    let runs = [run(40, 2, 1, "a", &[b"", b"three"]), run(8, 7, 7, "b", &[b"x"])].concat();
    let expected = file(&metadata(5), info.created, &[&runs], [48, 2, 3, 6]);
    assert_eq!(fs::read(&info.path).unwrap(), expected);
}

#[test]
fn a_gap_between_runs_discards_the_earlier_runs() {
    let runs = [
        run(8, 9, 1, "a", &[b"1", b"2"]),
        run(8, 9, 3, "", &[b"3"]),
        run(8, 9, 7, "", &[b"7", b"8"]),
        run(8, 9, 9, "", &[b"9"]),
    ]
    .concat();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c");
    fs::write(&path, file(&metadata(1), 0, &[&runs], [16, 1, 3, 3])).unwrap();
    let expected = ShardLog::new();
    for n in 7..10 {
        expected.apply(append("a", n, n.to_string()), Lsn::new(8)).unwrap();
    }
    expect_equal(&load(&path).unwrap(), &expected);
}

/// The end of the first block falls on every byte of a run.
#[test]
fn a_run_may_lie_in_two_blocks() {
    const CONTENT_BYTES: usize = BLOCK_BYTES as usize - 8;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c");
    let second = run(16, 4, 3, "bb", &[b"", b"xyz"]);
    for in_first in 0..=second.len() {
        let data = vec![7; CONTENT_BYTES - run(8, 0, 0, "a", &[b""]).len() - in_first];
        let runs = [run(8, 0, 0, "a", &[&data]), second.clone()].concat();
        let blocks: Vec<&[u8]> = runs.chunks(CONTENT_BYTES).collect();
        fs::write(&path, file(&metadata(1), 0, &blocks, [16, 2, 3, data.len() as u64 + 3])).unwrap();
        let expected = ShardLog::new();
        expected.apply(append("a", 0, data), Lsn::new(8)).unwrap();
        expected.apply(append("bb", 3, ""), Lsn::new(16)).unwrap();
        expected.apply(append("bb", 4, "xyz"), Lsn::new(16)).unwrap();
        expect_equal(&load(&path).unwrap(), &expected);
        // The real writer splits the blocks at the same byte.
        if in_first % 16 == 1 {
            let info = write(dir.path(), &expected, 1);
            assert_eq!(
                fs::read(info.path).unwrap(),
                file(&metadata(1), info.created, &blocks, [16, 2, 3, info.data_bytes])
            );
        }
    }
}

#[test]
fn only_the_last_block_is_shorter() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c");
    let run = run(8, 0, 0, "a", &[b"x"]);
    fs::write(&path, file(&metadata(1), 0, &[&run[..20], &run[20..]], [8, 1, 1, 1])).unwrap();
    assert_eq!(flaw(&path), (BLOCKS_AT, CheckpointFlaw::Checksum));
    // An empty block.
    fs::write(&path, file(&metadata(1), 0, &[&run, &[]], [8, 1, 1, 1])).unwrap();
    assert_eq!(flaw(&path), (BLOCKS_AT, CheckpointFlaw::Checksum));
    fs::write(&path, file(&metadata(1), 0, &[&[]], [8, 0, 0, 0])).unwrap();
    assert_eq!(flaw(&path).1, CheckpointFlaw::Content("the data ends within a shard"));
}

#[test]
fn invalid_contents_with_valid_checksums_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c");
    let refused = |what: &str, runs: &[Vec<u8>], trailer: [u64; 4]| {
        fs::write(&path, file(&metadata(1), 0, &[&runs.concat()], trailer)).unwrap();
        match flaw(&path) {
            (offset, CheckpointFlaw::Content(why)) => {
                assert!(offset >= BLOCKS_AT, "{what}");
                assert_eq!(why, what);
            }
            other => panic!("{what}: {other:?}"),
        }
    };
    let good = || run(8, 1, 0, "a", &[b"x", b"y"]);
    let cut = |mut run: Vec<u8>, at: usize, bytes: &[u8]| {
        run[at..at + bytes.len()].copy_from_slice(bytes);
        vec![run]
    };
    let one = [8, 1, 2, 2];
    refused("invalid run header", &cut(good(), 30, &[1]), one);
    refused("invalid run header", &cut(good(), 24, &0u32.to_le_bytes()), one);
    refused("invalid run header", &cut(good(), 24, &16_385u32.to_le_bytes()), one);
    refused("invalid run header", &cut(good(), 28, &1025u16.to_le_bytes()), one);
    refused("invalid shard name", &[run(8, 1, 0, "", &[b"x", b"y"])], one);
    refused("invalid shard name", &cut(good(), 32, &[0xff]), one);
    refused("invalid shard head", &[run(8, u64::MAX, 0, "a", &[b"x"])], one);
    refused("invalid shard LSN", &[run(7, 1, 0, "a", &[b"x", b"y"])], one);
    refused("a shard's LSN is past the consistency point", &[run(16, 1, 0, "a", &[b"x", b"y"])], one);
    refused("invalid first seqno in a run", &[run(8, 1, 2, "a", &[b"x"])], one);
    refused("invalid first seqno in a run", &[run(8, 1, u64::MAX, "a", &[b"x"])], one);
    refused(
        "invalid first seqno in a run",
        &[run(8, 2, 0, "a", &[b"x", b"y"]), run(8, 2, 1, "", &[b"y", b"z"])],
        one,
    );
    refused("a run extends past its shard's head", &[run(8, 1, 0, "a", &[b"x", b"y", b"z"])], one);
    refused("invalid entry length", &cut(good(), 33, &u32::MAX.to_le_bytes()), one);
    refused("invalid entry length", &cut(good(), 33, &7u32.to_le_bytes()), one);
    refused("the data ends within a shard", &[run(8, 2, 0, "a", &[b"x", b"y"])], one);
    refused("the data ends within a shard", &[good()[..33].to_vec()], one);
    let other = |lsn, head, name| [run(8, 1, 0, "a", &[b"x"]), run(lsn, head, 1, name, &[b"y"])];
    let mismatch = "a run does not continue its shard";
    refused(mismatch, &other(7, 1, ""), one);
    refused(mismatch, &other(8, 2, ""), one);
    refused(mismatch, &other(8, 1, "b"), one);
    for trailer in [[8, 2, 2, 2], [8, 1, 3, 2], [8, 1, 2, 1]] {
        refused("the trailer's counts do not match the contents", &[good()], trailer);
    }
    let mut bytes = file(&metadata(1), 0, &[&good()], one);
    fs::write(&path, &bytes).unwrap();
    load(&path).unwrap();
    // A trailer of other blocks under the same header.
    let header = xxh3_64(&bytes[..4088]);
    let trailer = bytes.len() - TRAILER_BYTES as usize;
    bytes[trailer + 48] ^= 1;
    let checksum = xxh3_64_with_seed(&bytes[trailer..trailer + 56], header);
    bytes[trailer + 56..].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&path, &bytes).unwrap();
    assert_eq!(
        flaw(&path),
        (trailer as u64, CheckpointFlaw::Content("the trailer does not match the last block"))
    );
}

#[test]
fn invalid_lsns_and_histories_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c");
    let refused = |metadata: &Metadata, whole| {
        fs::write(&path, file(metadata, 0, &[&run(8, 0, 0, "a", &[b"x"])], [whole, 1, 1, 1])).unwrap();
        flaw(&path).1
    };
    let place = CheckpointFlaw::Content("invalid start LSN or consistency point");
    for lsn in [(64 << 10) - 3, u64::MAX - 7] {
        let from = LastRecord { lsn: Lsn::new(lsn), ..metadata(1).from };
        assert_eq!(refused(&Metadata { from, ..metadata(1) }, 16), place);
        assert_eq!(refused(&metadata(1), lsn), place);
    }
    let mut other = metadata(1);
    other.history.0.remove(0);
    assert_eq!(refused(&other, 16), CheckpointFlaw::Content("inconsistent epoch history"));
}
