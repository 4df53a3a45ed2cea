//! Corrupt checkpoints: changed bytes, wrong lengths and misplaced blocks.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use xxhash_rust::xxh3::xxh3_64;

use headwater_wal::DataDir;

use super::*;

/// A small file, and one of three blocks.
fn small_and_large(dir: &Path) -> [(PathBuf, Vec<u8>); 2] {
    let mut changes = changes(&(0..40u8).map(|n| xxh3_64(&[n])).collect::<Vec<_>>());
    let small = write(dir, &state(&changes), changes.len()).path;
    changes.extend((0..2200).map(|n| append("large", n, vec![n as u8; 1000])));
    let large = write(dir, &state(&changes), changes.len()).path;
    [small, large].map(|path| {
        let bytes = fs::read(&path).unwrap();
        (path, bytes)
    })
}

#[test]
fn every_changed_byte_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let [(path, bytes), _] = small_and_large(dir.path());
    let file = File::options().write(true).open(&path).unwrap();
    for at in 0..bytes.len() {
        file.write_all_at(&[bytes[at] ^ 1 << (at % 8)], at as u64).unwrap();
        match load(&path).err() {
            Some(OpenError::Checkpoint { file, offset, .. }) => {
                assert_eq!(file, path);
                assert!(offset <= at as u64, "byte {at}: reported at {offset}");
            }
            Some(OpenError::Version { file, .. }) => assert_eq!((file, at / 4), (path.clone(), 2)),
            other => panic!("byte {at}: {other:?}"),
        }
        let in_blocks = (BLOCKS_AT..bytes.len() as u64 - TRAILER_BYTES).contains(&(at as u64));
        assert_eq!(checkpoint::inspect(&path).is_ok(), in_blocks, "byte {at}");
        assert!(checkpoint::verify(&path).is_err(), "byte {at}");
        file.write_all_at(&bytes[at..=at], at as u64).unwrap();
    }
    load(&path).unwrap();
    checkpoint::verify(&path).unwrap();
}

/// The fallback is an older checkpoint, or the complete log.
#[test]
fn a_corrupt_checkpoint_is_quarantined_only_if_there_is_a_fallback() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(temp.path()).unwrap();
    let [(older, _), (newer, _)] = small_and_large(temp.path());
    let damage =
        |path: &Path| File::options().write(true).open(path).unwrap().write_all_at(&[7; 64], BLOCKS_AT);
    damage(&newer).unwrap();
    let (log, from) = dir.load_checkpoint().unwrap();
    assert!(from.is_some() && !log.is_empty());
    assert!(!newer.exists() && newer.with_extension("damaged").exists());

    damage(&older).unwrap();
    for _ in 0..2 {
        let loaded = dir.load_checkpoint();
        assert!(matches!(loaded, Err(OpenError::Checkpoint { .. })));
    }
}

#[test]
fn every_wrong_length_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let [(path, bytes), (_, large)] = small_and_large(dir.path());
    for end in 0..bytes.len() {
        fs::write(&path, &bytes[..end]).unwrap();
        let (_, what) = flaw(&path);
        let short = (end as u64) < HEADER_BYTES + TRAILER_BYTES;
        assert_eq!(what, if short { CheckpointFlaw::Short } else { CheckpointFlaw::Trailer }, "{end} bytes");
        checkpoint::inspect(&path).unwrap_err();
    }
    // A crash can leave a file of the right length that ends in zeros.
    for end in (0..bytes.len()).step_by(7) {
        let torn = [&bytes[..end], &vec![0; bytes.len() - end]].concat();
        fs::write(&path, torn).unwrap();
        flaw(&path);
    }
    for more in [&[0][..], &bytes[bytes.len() - TRAILER_BYTES as usize..], &bytes, &large] {
        fs::write(&path, [&bytes, more].concat()).unwrap();
        flaw(&path);
    }
}

#[test]
fn reordered_missing_and_foreign_blocks_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let [(path, small), (_, large)] = small_and_large(dir.path());
    let block = |n: u64| (BLOCKS_AT + n * BLOCK_BYTES) as usize..(BLOCKS_AT + (n + 1) * BLOCK_BYTES) as usize;
    let (head, rest) = (&large[..block(0).start], &large[block(1).end..]);
    fs::write(&path, [head, &large[block(0)], &large[block(1)], rest].concat()).unwrap();
    load(&path).unwrap();
    fs::write(&path, [head, &large[block(1)], &large[block(0)], rest].concat()).unwrap();
    assert_eq!(flaw(&path), (block(0).start as u64, CheckpointFlaw::Checksum));
    // The length in the trailer reveals a missing block.
    let (found, expected) = (large.len() as u64 - BLOCK_BYTES, large.len() as u64);
    fs::write(&path, [head, &large[block(0)], rest].concat()).unwrap();
    assert_eq!(flaw(&path), (found - TRAILER_BYTES, CheckpointFlaw::Length { found, expected }));
    assert!(checkpoint::inspect(&path).is_err());
    // A header of another file.
    fs::write(&path, [&small[..block(0).start], &large[block(0).start..]].concat()).unwrap();
    assert_eq!(flaw(&path), (expected - TRAILER_BYTES, CheckpointFlaw::Trailer));
}
