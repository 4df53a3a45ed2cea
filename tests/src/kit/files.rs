//! Lists and damages the files of nodes and archives.

use std::fs;
use std::path::{Path, PathBuf};

use headwater_harness::{FileDamage, files_with_extension};

use crate::cluster::report_skipped;
use crate::small_disk::SmallDisk;

fn children(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("cannot list {}: {error}", dir.display()));
    let mut paths = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
    paths.sort();
    paths
}

/// The files directly in `dir` that have this extension, in order.
pub fn files_in(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let files = files_with_extension(dir, &[extension]);
    files.unwrap_or_else(|error| panic!("cannot list {}: {error}", dir.display()))
}

/// All files in `dir` and its subdirectories, in order.
pub fn files_under(dir: &Path) -> Vec<PathBuf> {
    let files = |path: PathBuf| if path.is_dir() { files_under(&path) } else { vec![path] };
    children(dir).into_iter().flat_map(files).collect()
}

/// The objects of an archive whose names end with `suffix`, by epoch and LSN.
pub fn archived_objects(archive: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(children(archive).iter().flat_map(|epoch| children(epoch)));
    paths.retain(|path| path.to_str().unwrap().ends_with(suffix));
    paths
}

/// The LSN in the name of a segment, a checkpoint or an archived object.
pub fn start_lsn(file: &Path) -> u64 {
    file.file_name().unwrap().to_str().unwrap()[..20].parse().unwrap()
}

/// Deletes files, which must exist.
pub fn delete_files(files: impl IntoIterator<Item = impl AsRef<Path>>) {
    files.into_iter().for_each(|file| fs::remove_file(file).unwrap());
}

/// Flips a bit in the middle of a file. A second call undoes the first.
pub fn flip_bit(file: &Path) {
    let offset = file.metadata().unwrap().len() / 2;
    FileDamage::FlipBit { offset, bit: 0 }.apply(file).unwrap();
}

/// Mounts a disk of this size at `path`. Returns `None`, and reports a skip, if this host does not allow it.
pub fn mount_small_disk(path: &Path, bytes: u64) -> Option<SmallDisk> {
    SmallDisk::mount(path, bytes)
        .map_err(|why| report_skipped(format_args!("a small disk cannot be mounted here: {why}")))
        .ok()
}
