//! Checkpoints of each format with valid checksums and arbitrary runs, removals and receipts.

use std::fs;

use headwater_shard_log::ShardLog;
use headwater_wal::checkpoint;

use crate::state::check_state;
use crate::written::{BLOCK_BYTES, FILES, NAMES, seal_checkpoint};

const VERSION_AT: usize = 8;
const META_SINCE_AT: usize = 168;
const HAS_COMMITS_AT: usize = 176;
const FORMAT_4_SINCE_AT: usize = 192;
/// The header, and a history of one epoch.
const HEAD_BYTES: usize = BLOCK_BYTES + 56;
const TRAILER_BYTES: usize = 64;
const COUNTS_AT: usize = 24;

/// The first three bytes are the trailer's counts of shards, entries and data bytes. The rest are the runs.
pub(crate) fn run(input: &[u8]) {
    let (counts, runs) = input.split_first_chunk().unwrap_or((&[0; 3], &[]));
    let mut trailer = FILES[2][FILES[2].len() - TRAILER_BYTES..].to_vec();
    for (field, count) in trailer[COUNTS_AT..].chunks_mut(8).zip(counts) {
        field.copy_from_slice(&u64::from(*count).to_le_bytes());
    }
    let checksum: &[u8] = if runs.is_empty() { &[] } else { &[0; 8] };
    let mut file = [&FILES[2][..HEAD_BYTES], runs, checksum, &trailer].concat();
    let dir = tempfile::tempdir().expect("a directory can be created");
    let mut load = |version: u8| {
        file[VERSION_AT] = version;
        if version == 3 {
            (file[META_SINCE_AT], file[HAS_COMMITS_AT]) = (128, 1);
        }
        if version == 4 {
            file[FORMAT_4_SINCE_AT] = 128;
        }
        seal_checkpoint(&mut file);
        let (path, log) = (dir.path().join(NAMES[2]), ShardLog::new());
        fs::write(&path, &file).expect("the file can be written");
        checkpoint::load(&path, &log).ok().map(|_| log)
    };
    let (first, second, third) = (load(1), load(2), load(3));
    if let Some(first) = first {
        assert_eq!((first.format(), first.tombstones()), (1, 0));
        assert_eq!(Some(first.digest()), second.as_ref().map(ShardLog::digest), "format 2 extends format 1");
    }
    assert!(second.is_some() && third.is_some() || !input.is_empty(), "the runs are not reached");
    let has_removal = third.as_ref().is_some_and(|log| log.removal("b").is_some());
    assert!(has_removal || input != include_bytes!("../corpus/tombstones/removals"), "no removal is reached");
    let fourth = load(4);
    assert!(
        fourth.is_some() || input != include_bytes!("../corpus/tombstones/receipts"),
        "no receipt is reached"
    );
    assert!(
        fourth.is_some() || input != include_bytes!("../corpus/tombstones/expired"),
        "no scope is reached"
    );
    for (format, log) in [(2, second), (3, third), (4, fourth)] {
        let Some(log) = log else { continue };
        assert_eq!(log.format(), format);
        check_state(&log.into());
    }
}
