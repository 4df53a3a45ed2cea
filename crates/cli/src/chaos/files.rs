//! Corrupts and deletes a killed node's files.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use headwater_harness::{FileDamage, files_with_extension};
use headwater_wal::{OpenError, check_log, layers};

/// The size of a segment file's header (`docs/internals/formats.md`).
const SEGMENT_HEADER_BYTES: u64 = 4096;
/// The most random bytes that a torn tail has.
const GARBAGE_BYTES_MAX: usize = 400;

/// Writes invalid data after the last record of a log, as an interrupted write would. Returns a description.
pub(super) fn tear_tail(dir: &Path, rng: &mut Rng) -> Result<String, String> {
    let mut last = None;
    let checked = check_log(dir, |file, offset, info, _| {
        last = Some((file.to_owned(), offset, info.end.get() - info.start.get()));
    });
    match checked {
        // An earlier fault has removed a segment that the node did not need.
        Err(OpenError::Damaged(_)) => return Ok("no torn tail injected: its log has a gap".into()),
        checked => checked.map_err(|error| error.to_string())?,
    };
    let Some((file, offset, bytes)) = last else {
        return Ok("no torn tail injected: its log has no record".into());
    };
    let mut tear = || -> std::io::Result<String> {
        let record = read_record(&file, offset, bytes)?;
        let (file, at) = place_after(&file, offset, bytes)?;
        let (what, garbage) = match rng.u32(..3) {
            0 => ("random data", (0..rng.usize(1..GARBAGE_BYTES_MAX)).map(|_| rng.u8(..)).collect()),
            1 => ("a copy of the last record", record),
            _ => ("a prefix of the last record", record[..rng.usize(1..=record.len())].to_vec()),
        };
        let file_bytes = file.metadata()?.len();
        let room = file_bytes.saturating_sub(at).min(garbage.len() as u64) as usize;
        file.write_all_at(&garbage[..room], at)?;
        Ok(format!("wrote {what} ({room} bytes) after the end of its log"))
    };
    tear().map_err(|error| error.to_string())
}

/// The part of a record that is in its first segment.
fn read_record(file: &Path, offset: u64, bytes: u64) -> std::io::Result<Vec<u8>> {
    let file = File::open(file)?;
    let there = file.metadata()?.len().saturating_sub(offset).min(bytes);
    let mut record = vec![0; there as usize];
    file.read_exact_at(&mut record, offset)?;
    Ok(record)
}

/// The segment file and the offset at which a record ends. A record can span two segments.
fn place_after(file: &Path, offset: u64, bytes: u64) -> std::io::Result<(File, u64)> {
    let file_bytes = file.metadata()?.len();
    let end = offset + bytes;
    if end < file_bytes {
        return Ok((File::options().write(true).open(file)?, end));
    }
    let first: u64 = file.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).unwrap_or_default();
    let next = file.with_file_name(format!("{:020}.wal", first + file_bytes - SEGMENT_HEADER_BYTES));
    if next.is_file() {
        return Ok((File::options().write(true).open(next)?, SEGMENT_HEADER_BYTES + end - file_bytes));
    }
    // The record ends with the last segment, so there is no room after it.
    Ok((File::options().write(true).open(file)?, file_bytes))
}

/// Removes a segment, a checkpoint, a history file or a stub. Returns a description.
pub(super) fn lose_one(dir: &Path, rng: &mut Rng) -> Result<String, String> {
    damage_random_file(dir, rng, |_, _| FileDamage::Remove)
}

/// Truncates such a file, or flips a bit in it. Returns a description.
pub(super) fn damage_one(dir: &Path, rng: &mut Rng) -> Result<String, String> {
    damage_random_file(dir, rng, |file_bytes, rng| {
        let offset = rng.u64(..file_bytes.max(1));
        // A stub can be empty.
        if rng.bool() || file_bytes == 0 {
            FileDamage::Truncate(offset)
        } else {
            FileDamage::FlipBit { offset, bit: rng.u8(..8) }
        }
    })
}

/// `choose_damage` receives the length of the file.
fn damage_random_file(
    dir: &Path,
    rng: &mut Rng,
    choose_damage: impl FnOnce(u64, &mut Rng) -> FileDamage,
) -> Result<String, String> {
    let mut files = files_with_extension(dir, &["wal", "checkpoint"]).map_err(|error| error.to_string())?;
    let history = dir.join(layers::DIRECTORY);
    let names = layers::list(&history).map_err(|error| error.to_string())?;
    if rng.u8(..3) == 0 && !names.is_empty() {
        let paths =
            names.iter().map(|name| layers::Layer::at(&history, *name).map(|layer| layer.path.clone()));
        files = paths.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    }
    let Some(file) = rng.choice(&files) else { return Ok("it has no segment or checkpoint file".into()) };
    let file_bytes = file.metadata().map_err(|error| error.to_string())?.len();
    let damage = choose_damage(file_bytes, rng);
    damage.apply(file).map_err(|error| error.to_string())?;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    Ok(format!("its file {name}, one of {}, {damage}", files.len()))
}

/// Fills a disk until the returned file is closed.
pub(super) fn ballast(disk: &Path) -> Result<File, String> {
    let ballast = tempfile::tempfile_in(disk).map_err(|error| format!("cannot fill the disk: {error}"))?;
    fill(&ballast);
    Ok(ballast)
}

/// Extends a file until its disk is full.
pub(super) fn fill(mut ballast: &File) {
    while ballast.write_all(&[0; 64 << 10]).is_ok() {}
}

/// Removes a directory, if it exists.
pub(super) fn remove_all(dir: &Path) -> std::io::Result<()> {
    if dir.exists() { fs::remove_dir_all(dir) } else { Ok(()) }
}

/// Removes the quarantined logs from a copy of a data directory, so that they are counted only once.
pub(super) fn remove_quarantined(dir: &Path) -> std::io::Result<()> {
    quarantined(dir, "damaged-").chain(quarantined(dir, "diverged-")).try_for_each(fs::remove_dir_all)
}

fn quarantined(dir: &Path, prefix: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(move |entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
}

/// How often a node has quarantined its files, by cause.
pub(super) struct Quarantines {
    pub(super) damaged: u64,
    pub(super) diverged: u64,
}

/// Counts the quarantine directories in a data directory.
pub(super) fn quarantine(dir: &Path) -> Quarantines {
    let count = |prefix| quarantined(dir, prefix).count() as u64;
    Quarantines { damaged: count("damaged-"), diverged: count("diverged-") }
}
