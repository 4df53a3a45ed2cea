//! Checkpoints and log in an object store: a folder, or a bucket that speaks S3.
//!
//! The RW keeps the archive ([`Keeper`]), ROs begin with its newest checkpoint ([`Archive::newest_checkpoint`]), and
//! [`Archive::restore`] makes a new cluster of what there was at some LSN or time.
//!
//! # Objects
//!
//! Each epoch has a folder, `<epoch, 20 digits>-<id of the node that reigned>`. Nobody writes over what another epoch's RW has written, so an RW
//! that was passed over and goes on spoils nothing: what it writes lies past its epoch's end, as the next epoch's history says, and is
//! not looked at.
//!
//! | object | what |
//! | --- | --- |
//! | `history.json` | the log's identity and all its epochs up to this one |
//! | `<from LSN>-<epoch that wrote it>.log` | the log's bytes from there on, cut anywhere; it grows until it has 8 MiB or its epoch ends |
//! | `<from LSN>-<whole LSN>-<time>.checkpoint` | a checkpoint as on disk; no record in it is of a later time, ms since 1970 |
//!
//! Numbers have 20 digits.

mod contents;
mod error;
mod keep;
mod restore;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_protocol::{History, Lsn};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, parse_url_opts};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use url::Url;
use uuid::Uuid;

pub use crate::contents::Checkpoint;
use crate::contents::Contents;
pub use crate::error::ArchiveError;
pub use crate::keep::Keeper;
pub use crate::restore::{Restored, Until};

/// Bytes of a checkpoint that are asked for at a time.
const PIECE_BYTES: u64 = 32 << 20;

/// An archive, of one cluster.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    root: Path,
    /// Where it is, if it is a folder.
    folder: Option<PathBuf>,
}

/// Which log an archive is of, as its `history.json` says.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Log {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// Bytes of the log in one segment file.
    pub segment_bytes: u64,
    /// Its epochs.
    pub history: History,
}

impl Archive {
    /// The archive in a folder, or at a URL (`s3://bucket/prefix`). Keys and settings of a bucket come from the usual variables
    /// (`AWS_ACCESS_KEY_ID`, `AWS_REGION`, `AWS_ENDPOINT`, ...). Neither folder nor bucket is looked at yet: they may be away for now.
    pub fn open(place: &str) -> Result<Archive, ArchiveError> {
        let wrong = |why: &dyn std::fmt::Display| ArchiveError::Place {
            place: place.to_owned(),
            why: why.to_string(),
        };
        let Some(url) = Url::parse(place).ok().filter(|_| place.contains("://")) else {
            let folder = std::path::absolute(place).map_err(|error| wrong(&error))?;
            let root = Path::from_absolute_path(&folder).map_err(|error| wrong(&error))?;
            let store = Arc::new(LocalFileSystem::new().with_fsync(true));
            return Ok(Archive { store, root, folder: Some(folder) });
        };
        // Only these: the package takes other names, too, and a variable `TOKEN` may be anybody's.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| name.starts_with("AWS_"))?;
            Some((name.to_lowercase(), value.into_string().ok()?))
        });
        let (store, root) = parse_url_opts(&url, variables).map_err(|error| wrong(&error))?;
        Ok(Archive { store: store.into(), root, folder: None })
    }

    /// Where it is a folder, that must be there. It is never made: where a disk is not mounted, its place would be filled instead.
    async fn prepare(&self) -> Result<(), ArchiveError> {
        let Some(folder) = self.folder.clone() else { return Ok(()) };
        let place = folder.display().to_string();
        match joined(spawn_blocking(move || std::fs::metadata(folder)).await) {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(_) => Err(ArchiveError::Place { place, why: "it is no folder".into() }),
            Err(error) => Err(ArchiveError::Place { place, why: error.to_string() }),
        }
    }

    /// The newest checkpoint of the log with that history; none if there is none.
    pub async fn newest_checkpoint(&self, history: &History) -> Result<Option<Checkpoint>, ArchiveError> {
        let contents = Contents::list(self).await?;
        Ok(contents.checkpoints_of(history).next().cloned())
    }

    /// Writes a checkpoint's bytes from `at` on to `file`.
    pub async fn copy_checkpoint(
        &self,
        checkpoint: &Checkpoint,
        mut at: u64,
        file: &mut (impl Write + Send),
    ) -> Result<(), ArchiveError> {
        while at < checkpoint.bytes {
            let piece = at..checkpoint.bytes.min(at + PIECE_BYTES);
            let bytes = self.store.get_range(&checkpoint.path, piece.clone()).await;
            let bytes = bytes.map_err(ArchiveError::store("read", &checkpoint.path))?;
            file.write_all(&bytes)
                .map_err(|source| ArchiveError::Write { object: checkpoint.path.to_string(), source })?;
            at = piece.end;
        }
        Ok(())
    }

    async fn get(&self, path: &Path) -> Result<bytes::Bytes, ArchiveError> {
        let failed = ArchiveError::store("read", path);
        self.store.get(path).await.map_err(&failed)?.bytes().await.map_err(&failed)
    }

    /// What the archive holds, for people: its newest log, how far it goes without a gap, and the checkpoints of it, newest first.
    pub async fn list(&self) -> Result<Option<(Log, Lsn, Vec<Checkpoint>)>, ArchiveError> {
        let contents = Contents::list(self).await?;
        let Some(log) = contents.newest_log(self).await? else { return Ok(None) };
        let checkpoints: Vec<_> = contents.checkpoints_of(&log.history).cloned().collect();
        let from = checkpoints.first().map_or(Lsn::ZERO, |newest| newest.from);
        let (_, end) = contents.log_from(&log.history, from);
        Ok(Some((log, end, checkpoints)))
    }
}

/// What a blocking task gave; its panic goes on here.
fn joined<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
