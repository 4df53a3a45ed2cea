//! Delta Lake's file names, and the table state that its commit files alone do not hold.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use headwater_settings::file::skip_bom;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::Versions;
use super::listing::{Listing, base_name};

/// The directory of a table's log.
pub(super) const LOG_DIR: &str = "_delta_log";
/// Directories in a log for commits that a catalog publishes later.
const STAGING_DIRS: [&str; 2] = ["_commits", "_staged_commits"];
const ACTIONS: [&str; 8] =
    ["commitInfo", "protocol", "metaData", "add", "remove", "txn", "cdc", "domainMetadata"];

/// Whether `dir` is named `COLUMN=VALUE`.
pub(super) fn is_partition(dir: &Path) -> bool {
    base_name(dir).contains('=')
}

/// Whether the log's first file starts with a Delta action.
pub(super) fn has_actions(log: &Listing) -> bool {
    let first = log.versions().map(|(_, file)| file).find(|file| file.is_file());
    let Some(Ok(file)) = first.map(|path| skip_bom(BufReader::new(File::open(path)?))) else { return false };
    let mut json = serde_json::Deserializer::from_reader(file);
    BTreeMap::<String, IgnoredAny>::deserialize(&mut json)
        .is_ok_and(|line| ACTIONS.iter().any(|action| line.contains_key(*action)))
}

/// The newest commit of a `_delta_log`, if it has no bytes.
pub(super) fn empty_last_commit(log: &Listing) -> Option<&Path> {
    let (_, last) = log.versions().max_by_key(|(digits, _)| digits.parse::<u64>().ok())?;
    (log.path.ends_with(LOG_DIR) && last.metadata().ok()?.len() == 0).then_some(last)
}

/// Describes what a Delta reader needs beyond `versions`. Empty for other kinds of log.
pub(super) fn warnings(log: &Listing, versions: &Versions) -> Vec<String> {
    let (first, last) = (versions.first.get(), versions.last().get());
    let checkpoints = checkpoints(log);
    let mut warnings = Vec::new();
    if first > 0 && (log.path.ends_with(LOG_DIR) || !checkpoints.is_empty() || has_actions(log)) {
        let sidecars = if log.contains("_sidecars") { " and the files in _sidecars" } else { "" };
        let needed = match checkpoints.range(first - 1..=last).next() {
            Some((_, file)) => format!("that was not imported; keep {file}{sidecars}"),
            None => format!("and {} has no usable one", log.path.display()),
        };
        warnings.push(format!("the log starts at version {first}, so readers need a checkpoint {needed}"));
    }
    if let Some((_, file)) = checkpoints.range(last + 1..).next_back() {
        warnings
            .push(format!("the log ends at version {last}; the newer checkpoint {file} was not imported"));
    }
    for dir in log.dirs.iter().filter(|dir| STAGING_DIRS.contains(&base_name(dir))) {
        let is_newer = |file: &Path| split_version(file).is_some_and(|(version, _)| version > last);
        match Listing::read(dir) {
            Ok(staged) if staged.files.iter().any(|file| is_newer(file)) => warnings.push(format!(
                "staged commits after version {last} in {} were not imported; import again once they are published",
                dir.display()
            )),
            Ok(_) => {}
            Err(failure) => warnings.push(failure.to_string()),
        }
    }
    warnings
}

/// Splits the file name `VERSION.REST`.
fn split_version(file: &Path) -> Option<(u64, &str)> {
    let (version, rest) = base_name(file).split_once('.')?;
    Some((version.parse().ok()?, rest))
}

/// The complete classic, V2 and multi-part checkpoints by version, each as a path or a pattern.
fn checkpoints(log: &Listing) -> BTreeMap<u64, String> {
    let mut complete = BTreeMap::new();
    let mut parts_found = BTreeMap::new();
    for file in &log.files {
        let Some((version, rest)) = split_version(file) else { continue };
        let path = match rest.split('.').collect::<Vec<_>>()[..] {
            ["checkpoint", "parquet"] | ["checkpoint", _, "parquet" | "json"] => file.clone(),
            ["checkpoint", _, parts, "parquet"] => {
                let found = parts_found.entry((version, parts)).or_insert(0_u64);
                *found += 1;
                if parts.parse() != Ok(*found) {
                    continue;
                }
                log.path.join(format!("{version:020}.checkpoint.*.{parts}.parquet"))
            }
            _ => continue,
        };
        complete.insert(version, path.display().to_string());
    }
    complete
}
