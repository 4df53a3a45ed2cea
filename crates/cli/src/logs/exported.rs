//! Reads an export and verifies it against its manifest.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use headwater_protocol::retention;

use super::listing::{Listing, base_name};
use super::manifest::{self, Checksum, Manifest};
use super::{Log, Logs, Versions};
use crate::failure::Failure;

/// The path of the staging directory, if `root` is an export. Either it or the manifest may be absent.
pub(super) fn staging_dir(root: &Listing) -> Option<PathBuf> {
    let is_named = |dir: &PathBuf| manifest::is_staging_name(base_name(dir));
    // A shard can have the same name, but always has a version.
    let is_shard = |dir: &PathBuf| Listing::read(dir).is_ok_and(|dir| dir.has_versions());
    let manifests = root.files.iter().filter(|file| file.extension() == Some(manifest::EXTENSION.as_ref()));
    let complete = manifests.map(|file| file.with_extension("")).find(is_named);
    complete.or_else(|| root.dirs.iter().find(|dir| is_named(dir) && !is_shard(dir)).cloned())
}

pub(super) fn read(root: &Listing, staging: &Path) -> Result<Logs, Failure> {
    let file = staging.with_extension(manifest::EXTENSION);
    let manifest = read_manifest(&file)?;
    let ignored = root.files.iter().filter(|other| **other != file).count() as u64;
    let mut found = Logs { ignored, ..Logs::default() };
    let mut listed = HashSet::from([staging.to_owned()]);
    for shard in &manifest.shards {
        let dir = root.path.join(&shard.path);
        let versions = Listing::read(&dir).map_err(|failure| failure.to_string()).and_then(|listing| {
            found.ignored += listing.others();
            verify(Log::new(shard.name.as_ref(), &listing).versions?, shard)
        });
        let versions = versions.map_err(|why| format!("corrupt export: {why}; use another copy"));
        found.logs.push(Log { name: shard.name.clone(), versions });
        listed.insert(dir);
    }
    for name in &manifest.failed {
        found.logs.push(Log::failed(name.as_ref(), "the export of this shard failed; export it again"));
    }
    for dir in root.dirs.iter().filter(|dir| !listed.contains(*dir)) {
        found.ignored += 1;
        if Listing::read(dir).is_ok_and(|listing| listing.has_versions()) {
            let error = "not in the export's manifest; pass --plain to import it unverified";
            found.logs.push(Log::failed(dir.file_name().unwrap_or_default().as_ref(), error));
        } else {
            found.warnings.push(format!("skipped {}: it is not part of the export", dir.display()));
        }
    }
    // Earlier releases export this shard, but nodes reject appends to it (T1).
    if let Some(index) = found.logs.iter().position(|log| log.name == retention::SHARD) {
        let name = found.logs.remove(index).name;
        found.ignored += 1;
        found.warnings.push(format!("skipped {name}: set retention policies with `headwater retention set`"));
    }
    found.verified = found.logs.iter().all(|log| log.versions.is_ok());
    Ok(found)
}

fn read_manifest(file: &Path) -> Result<Manifest, Failure> {
    match fs::read(file) {
        Ok(json) => {
            Manifest::parse(&json).map_err(|why| Failure::Failed(format!("{}: {why}", file.display())))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Failure::Failed(format!(
            "incomplete export: {} is missing; repeat the export or the copy",
            file.display()
        ))),
        Err(error) => Err(Failure::file("read", file)(error)),
    }
}

fn verify(versions: Versions, expected: &manifest::Shard) -> Result<Versions, String> {
    let (first, last) = (versions.first, versions.last());
    if (first, last) != (expected.first, expected.last) {
        return Err(format!(
            "found versions {first} to {last}, expected {} to {}",
            expected.first, expected.last
        ));
    }
    let mut checksum = Checksum::new(&versions.shard);
    for (index, source) in versions.sources.iter().enumerate() {
        checksum.add(versions.at(index), &source.read().map_err(|failure| failure.to_string())?);
    }
    if checksum.hex() != expected.checksum {
        return Err(format!("checksum mismatch in {}", expected.path.display()));
    }
    Ok(versions)
}
