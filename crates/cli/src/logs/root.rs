//! Classifies and names the directory given on the command line.

use std::path::{self, Path, PathBuf};

use super::delta::{self, LOG_DIR};
use super::listing::{Listing, base_name};
use crate::failure::Failure;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Root {
    /// A table's `_delta_log`.
    DeltaLog,
    Table,
    /// A table without other files, or a format 1 export with Delta commits in a shard named `_delta_log`.
    TableOrExport,
    /// A warehouse, plain logs or a format 1 export.
    Collection,
}

impl Root {
    pub(super) fn of(root: &Listing) -> Result<Root, Failure> {
        // An export can itself be named `_delta_log`, but has no files of its own.
        if !root.files.is_empty() && table_of(&root.path)?.is_some() {
            return Ok(Root::DeltaLog);
        }
        if !root.contains(LOG_DIR) {
            return Ok(Root::Collection);
        }
        let Some(log) = exported_shard(&root.path.join(LOG_DIR)) else { return Ok(Root::Table) };
        if root.files.iter().any(|file| file.extension().is_some_and(|extension| extension == "parquet")) {
            return Ok(Root::Table);
        }
        let mut has_data = !root.files.is_empty();
        for dir in root.dirs.iter().filter(|dir| !dir.ends_with(LOG_DIR)) {
            match exported_shard(dir) {
                Some(_) if delta::is_partition(dir) => {}
                Some(_) => return Ok(Root::Collection),
                None => has_data |= !is_unfinished(dir),
            }
        }
        Ok(match (has_data, delta::has_actions(&log)) {
            (true, _) => Root::Table,
            (false, true) => Root::TableOrExport,
            (false, false) => Root::Collection,
        })
    }
}

/// Whether `root` holds exported shards and nothing else.
pub(super) fn resembles_export(root: &Listing) -> bool {
    root.files.is_empty()
        && !root.dirs.is_empty()
        && root.dirs.iter().all(|dir| exported_shard(dir).is_some())
}

/// Lists `dir` if `export` could have written it.
fn exported_shard(dir: &Path) -> Option<Listing> {
    let dir = Listing::read(dir).ok()?;
    (dir.has_versions() && dir.dirs.is_empty() && dir.padded_versions() == dir.files.len()).then_some(dir)
}

/// Whether `dir` is named like the remains of an interrupted format 1 export.
pub(super) fn is_unfinished(dir: &Path) -> bool {
    base_name(dir).starts_with(".unfinished-")
}

/// The shard name for a table or log at `dir`. A link keeps its own name; `.` and `..` are resolved.
pub(super) fn shard_name(dir: &Path) -> Result<PathBuf, Failure> {
    let table = table_of(dir)?.unwrap_or_else(|| dir.to_owned());
    let named = if table.file_name().is_some() { table } else { resolve(&table)? };
    Ok(named.file_name().unwrap_or_default().into())
}

/// The table's directory, if `dir` is a `_delta_log` or a link to one.
fn table_of(dir: &Path) -> Result<Option<PathBuf>, Failure> {
    let paths = [path::absolute(dir).map_err(Failure::file("resolve", dir))?, resolve(dir)?];
    Ok(paths.iter().find(|path| path.ends_with(LOG_DIR)).and_then(|log| log.parent()).map(Path::to_owned))
}

pub(super) fn resolve(dir: &Path) -> Result<PathBuf, Failure> {
    dir.canonicalize().map_err(Failure::file("resolve", dir))
}
