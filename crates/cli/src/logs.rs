//! Logs on disk: exports, Delta tables and plain directories of `NUMBER.json` files.
//! See `docs/guides/import-export.md` and `help/import.txt`.

mod delta;
mod discover;
mod exported;
mod listing;
pub(crate) mod manifest;
mod root;
mod versions;
#[cfg(test)]
mod tests;

use std::path::Path;

use headwater_protocol::ShardName;

use crate::failure::Failure;
use listing::Listing;
pub(crate) use versions::{Source, Versions, file_name};

/// The logs found in a directory.
#[derive(Debug, Default)]
pub(crate) struct Logs {
    pub(crate) logs: Vec<Log>,
    /// Number of skipped files and directories.
    pub(crate) ignored: u64,
    /// Problems that do not prevent the import.
    pub(crate) warnings: Vec<String>,
    /// Whether the logs are exactly those of an export's manifest.
    pub(crate) verified: bool,
}

/// One log.
#[derive(Debug)]
pub(crate) struct Log {
    /// The name to report, even if it is not a valid shard name.
    pub(crate) name: String,
    /// Its versions, or the reason why it cannot be imported.
    pub(crate) versions: Result<Versions, String>,
}

impl Log {
    /// The version files of a directory, as the log of the shard `name`.
    fn new(name: &Path, listing: &Listing) -> Log {
        let shard = ShardName::from_bytes(name.as_os_str().as_encoded_bytes()).map_err(|e| e.to_string());
        let versions = shard.and_then(|shard| Versions::from_files(shard, listing.versions()));
        Log { name: name.display().to_string(), versions }
    }

    fn failed(name: &Path, error: impl ToString) -> Log {
        Log { name: name.display().to_string(), versions: Err(error.to_string()) }
    }
}

/// Detects the layout of `dir` and finds its logs. Reads an export in full to verify it.
pub(crate) fn read(dir: &Path) -> Result<Logs, Failure> {
    let root = Listing::read(dir)?;
    match exported::staging_dir(&root) {
        Some(staging) => exported::read(&root, &staging),
        None => discover::all(&root),
    }
}

/// Reads each subdirectory of `dir` as the shard of the same name.
pub(crate) fn read_plain(dir: &Path) -> Result<Logs, Failure> {
    let root = Listing::read(dir)?;
    let mut found = discover::plain(&root)?;
    if let Some(staging) = exported::staging_dir(&root) {
        found.warnings.push(format!("--plain skips the manifest and any shards in {}", staging.display()));
    }
    Ok(found)
}
