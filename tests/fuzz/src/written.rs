//! The valid log and checkpoint in `written/`: two epochs of a few records each, and the state between them.
//!
//! The files are stored without their trailing zeros. After a format change, regenerate them with
//! `cargo test -p headwater-fuzz -- --ignored`. That changes the meaning of the inputs in `corpus/`.

use std::fs::{self, File};
use std::path::Path;
use std::sync::LazyLock;

use headwater_protocol::{History, Lsn};
use headwater_wal::{DataDir, Record, RecordInfo, check_log};
use tempfile::TempDir;
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Bytes of a block at the beginning of every file. Its last word is its checksum.
pub(crate) const BLOCK_BYTES: usize = 4096;
/// Bytes of the log in a segment file.
const SEGMENT_BYTES: u64 = 64 << 10;
/// Bytes of a record before its body.
const HEADER_BYTES: usize = headwater_wal::HEADER_BYTES;

/// The files' names: the epochs' segments, then the checkpoint.
pub(crate) const NAMES: [&str; 3] =
    ["00000000000000000000.wal", "00000000000000131072.wal", "00000000000000000752.checkpoint"];

/// The files.
pub(crate) static FILES: [&[u8]; 3] = [
    include_bytes!("../written/00000000000000000000.wal"),
    include_bytes!("../written/00000000000000131072.wal"),
    include_bytes!("../written/00000000000000000752.checkpoint"),
];

/// What is in the log.
pub(crate) struct Written {
    pub(crate) history: History,
    pub(crate) records: Vec<(RecordInfo, Record)>,
}

/// The log as it is read when nobody has touched it.
pub(crate) static LOG: LazyLock<Written> = LazyLock::new(|| {
    let (folder, _dir) = data_dir(&[FILES[0].to_vec(), FILES[1].to_vec()]);
    let (records, report) = read(folder.path());
    let report = report.expect("the log is valid");
    assert!(report.torn.is_none() && report.history.0.len() == 2 && records.len() == 18, "{report:?}");
    Written { history: report.history, records }
});

/// Reads a log.
pub(crate) fn read(
    dir: &Path,
) -> (Vec<(RecordInfo, Record)>, Result<headwater_wal::Report, headwater_wal::OpenError>) {
    let mut records = Vec::new();
    let report = check_log(dir, |_, _, info, record| records.push((*info, record.clone())));
    (records, report)
}

/// A data directory with these files in it, by the order of [`NAMES`]. The newest segment gets the zeros back that it had.
pub(crate) fn data_dir(files: &[Vec<u8>]) -> (TempDir, DataDir) {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let write = || -> std::io::Result<()> {
        fs::write(folder.path().join("node"), Uuid::nil().to_string())?;
        for (i, (name, bytes)) in NAMES.iter().zip(files).enumerate() {
            let path = folder.path().join(name);
            fs::write(&path, bytes)?;
            if i == 1 && bytes.len() >= FILES[1].len() {
                File::options().write(true).open(&path)?.set_len(BLOCK_BYTES as u64 + SEGMENT_BYTES)?;
            }
        }
        Ok(())
    };
    write().expect("its files can be written");
    let dir = DataDir::open(folder.path()).expect("the directory is not locked");
    (folder, dir)
}

fn word(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn put(bytes: &mut [u8], at: usize, word: u64) {
    bytes[at..at + 8].copy_from_slice(&word.to_le_bytes());
}

/// Makes the checksum of a file's first block right.
fn seal_block(file: &mut [u8]) -> Option<u64> {
    let checksum = xxh3_64(file.get(..BLOCK_BYTES - 8)?);
    file.get(BLOCK_BYTES - 8..BLOCK_BYTES)?;
    put(file, BLOCK_BYTES - 8, checksum);
    Some(checksum)
}

/// Makes the checksums of the records in `log` right, the first of which follows one with the chained checksum `chain`. Gives that of the last.
pub(crate) fn seal_records(log: &mut [u8], mut chain: u64) -> u64 {
    let mut at = 0;
    while let Some(lengths) = word(log, at) {
        let body = at + HEADER_BYTES;
        let end = body + lengths as u32 as usize;
        let Some(hash) = log.get(body..end).map(xxh3_64) else { break };
        put(log, at + 40, hash);
        chain = xxh3_64_with_seed(&log[at..at + 48], chain);
        put(log, at + 48, chain);
        at = end.next_multiple_of(8);
    }
    chain
}

/// Makes all checksums of two segment files right, and what the second epoch says of the first one's. Gives that.
pub(crate) fn seal_segments(files: &mut [Vec<u8>]) -> u64 {
    let mut chain = 0;
    for (epoch, file) in files.iter_mut().take(2).enumerate() {
        if seal_block(file).is_none() {
            break;
        }
        let log = &mut file[BLOCK_BYTES..];
        if epoch == 1 && log.len() >= HEADER_BYTES + 24 {
            put(log, HEADER_BYTES + 16, chain);
        }
        if epoch == 0 {
            chain = seal_records(log, 0);
        } else {
            seal_records(log, chain);
        }
    }
    chain
}

/// Makes all checksums of a checkpoint right.
pub(crate) fn seal_checkpoint(file: &mut [u8]) {
    const TRAILER_BYTES: usize = 64;
    let bytes = file.len();
    let Some(trailer) = bytes.checked_sub(TRAILER_BYTES).filter(|trailer| *trailer >= BLOCK_BYTES) else {
        return;
    };
    let epochs = word(file, 88).unwrap_or_default() as usize;
    let blocks = epochs.saturating_mul(56).saturating_add(BLOCK_BYTES);
    if let Some(history) = file[..trailer].get(BLOCK_BYTES..blocks) {
        let hash = xxh3_64(history);
        put(file, 96, hash);
    }
    let Some(header) = seal_block(file) else { return };
    let mut chain = header;
    if let Some(blocks) = file[..trailer].get_mut(blocks..) {
        for block in blocks.chunks_mut(1 << 20).filter(|block| block.len() >= 8) {
            let content = block.len() - 8;
            chain = xxh3_64_with_seed(&block[..content], chain);
            put(block, content, chain);
        }
    }
    put(file, trailer + 8, bytes as u64);
    put(file, trailer + 48, chain);
    let checksum = xxh3_64_with_seed(&file[trailer..bytes - 8], header);
    put(file, bytes - 8, checksum);
}

/// Where the log's first epoch ends.
pub(crate) fn first_end() -> Lsn {
    LOG.history.0[1].previous_end
}
