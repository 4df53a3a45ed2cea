//! Corrupts and deletes a killed node's files.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use headwater_wal::{OpenError, check_log, layers};

/// Bytes of a segment file before its log (`docs/internals/formats.md`).
const SEGMENT_HEADER_BYTES: u64 = 4096;
/// Bytes that are written after the last record, at most.
const GARBAGE_BYTES_MAX: usize = 400;

/// Writes something that is no record after the last record of a log, as a write that was cut short would have. Says what.
pub(super) fn tear_tail(dir: &Path, rng: &mut Rng) -> Result<String, String> {
    let mut last = None;
    let checked = check_log(dir, |file, offset, info, _| {
        last = Some((file.to_owned(), offset, info.end.get() - info.start.get()));
    });
    match checked {
        // A file that it lost before, and did not need.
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

/// As much of a record as lies in its first segment.
fn read_record(file: &Path, offset: u64, bytes: u64) -> std::io::Result<Vec<u8>> {
    let file = File::open(file)?;
    let there = file.metadata()?.len().saturating_sub(offset).min(bytes);
    let mut record = vec![0; there as usize];
    file.read_exact_at(&mut record, offset)?;
    Ok(record)
}

/// The file and the byte in it that follow a record: records straddle segments.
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
    // It ends where its segment does: there is no place after it.
    Ok((File::options().write(true).open(file)?, file_bytes))
}

/// Removes a segment, a checkpoint, a history file or a stub. Says which.
pub(super) fn lose_one(dir: &Path, rng: &mut Rng) -> Result<String, String> {
    change_one(dir, rng, |file, _| fs::remove_file(file).map(|()| "is deleted".into()))
}

/// Cuts such a file short, or flips a bit in it. Says what.
pub(super) fn damage_one(dir: &Path, rng: &mut Rng) -> Result<String, String> {
    change_one(dir, rng, |path, rng| {
        let file = File::options().read(true).write(true).open(path)?;
        let bytes = file.metadata()?.len();
        let at = rng.u64(..bytes.max(1));
        // A stub can be empty.
        if rng.bool() || bytes == 0 {
            file.set_len(at)?;
            return Ok(format!("is truncated at byte {at}"));
        }
        let mut byte = [0];
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 1 << rng.u32(..8)], at)?;
        Ok(format!("has a flipped bit in byte {at}"))
    })
}

fn change_one(
    dir: &Path,
    rng: &mut Rng,
    change: impl FnOnce(&Path, &mut Rng) -> std::io::Result<String>,
) -> Result<String, String> {
    let listed = fs::read_dir(dir).map_err(|error| error.to_string())?;
    let is_of_the_log = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension == "wal" || extension == "checkpoint")
    };
    let mut files: Vec<_> = listed.flatten().map(|entry| entry.path()).filter(is_of_the_log).collect();
    files.sort();
    let history = dir.join(layers::DIRECTORY);
    let names = layers::list(&history).map_err(|error| error.to_string())?;
    if rng.u8(..3) == 0 && !names.is_empty() {
        let paths =
            names.iter().map(|name| layers::Layer::at(&history, *name).map(|layer| layer.path.clone()));
        files = paths.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    }
    let Some(file) = rng.choice(&files) else { return Ok("it has no segment or checkpoint file".into()) };
    let what = change(file, rng).map_err(|error| error.to_string())?;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    Ok(format!("its file {name}, one of {}, {what}", files.len()))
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

/// How often a node has set its files aside, and why.
pub(super) struct SetAside {
    pub(super) damaged: u64,
    pub(super) diverged: u64,
}

/// Counts the folders.
pub(super) fn quarantine(dir: &Path) -> SetAside {
    let count = |prefix| quarantined(dir, prefix).count() as u64;
    SetAside { damaged: count("damaged-"), diverged: count("diverged-") }
}
