//! The manifest, which names an export's shards and proves that it is complete.

use std::path::{Component, PathBuf};

use headwater_protocol::{Seqno, ShardName};
use headwater_settings::file::skip_bom;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

/// The directory in which shards are written. Those whose names cannot be directory names stay there.
const STAGING_DIR: &str = "_headwater-export";
/// The manifest is named like that directory, with this extension.
pub(crate) const EXTENSION: &str = "json";
/// Format 1 has no manifest.
const FORMAT: u64 = 2;

#[derive(Serialize, Deserialize, Debug)]
pub(crate) struct Manifest {
    format: u64,
    /// Length of `shards` and `failed` together.
    count: usize,
    pub(super) shards: Vec<Shard>,
    /// Names of the shards that could not be exported.
    pub(super) failed: Vec<String>,
}

/// An exported shard.
#[derive(Serialize, Deserialize, Debug)]
pub(crate) struct Shard {
    pub(crate) name: String,
    /// Its directory, relative to the export.
    pub(crate) path: PathBuf,
    pub(crate) first: Seqno,
    pub(crate) last: Seqno,
    pub(crate) checksum: String,
}

impl Manifest {
    pub(crate) fn new(shards: Vec<Shard>, failed: Vec<String>) -> Manifest {
        Manifest { format: FORMAT, count: shards.len() + failed.len(), shards, failed }
    }

    pub(super) fn parse(json: &[u8]) -> Result<Manifest, String> {
        #[derive(Deserialize)]
        struct Header {
            format: u64,
        }
        let json = skip_bom(json).map_err(|error| error.to_string())?;
        let corrupt = |why: String| format!("corrupt manifest ({why}); use another copy of the export");
        let Header { format } = serde_json::from_slice(json).map_err(|e| corrupt(e.to_string()))?;
        if format != FORMAT {
            return Err(format!(
                "unsupported export format {format}; import it with the release that wrote it"
            ));
        }
        let manifest: Manifest = serde_json::from_slice(json).map_err(|e| corrupt(e.to_string()))?;
        let listed = manifest.shards.len() + manifest.failed.len();
        if listed != manifest.count {
            return Err(corrupt(format!("it lists {listed} of {} shards", manifest.count)));
        }
        for Shard { path, .. } in &manifest.shards {
            if !path.components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(corrupt(format!("{} is outside the export", path.display())));
            }
        }
        Ok(manifest)
    }
}

/// A name for the staging directory and the manifest that collides with none of `shards`.
pub(crate) fn staging_name(shards: &[ShardName]) -> String {
    let (mut name, mut suffix) = (STAGING_DIR.to_owned(), 0);
    while shards.iter().any(|shard| collides(shard.as_str(), &name)) {
        suffix += 1;
        name = format!("{STAGING_DIR}{suffix}");
    }
    name
}

/// Whether a directory named `shard` could take the place of the staging directory or the manifest.
pub(crate) fn collides(shard: &str, staging: &str) -> bool {
    shard.to_ascii_lowercase().split('.').next() == Some(staging)
}

/// Whether [`staging_name`] can return `name`.
pub(super) fn is_staging_name(name: &str) -> bool {
    name.trim_end_matches(|c: char| c.is_ascii_digit()) == STAGING_DIR
}

/// The checksum of a shard's name and entries.
pub(crate) struct Checksum(Xxh3Default);

impl Checksum {
    pub(crate) fn new(shard: &ShardName) -> Checksum {
        let mut hash = Xxh3Default::new();
        hash.update(shard.as_str().as_bytes());
        Checksum(hash)
    }

    pub(crate) fn add(&mut self, seqno: Seqno, data: &[u8]) {
        self.0.update(&seqno.get().to_le_bytes());
        self.0.update(&(data.len() as u64).to_le_bytes());
        self.0.update(data);
    }

    pub(crate) fn hex(&self) -> String {
        format!("{:032x}", self.0.digest128())
    }
}
