//! Continuous backup of checkpoints, history files and log to a directory or an S3 bucket.
//!
//! The RW writes the archive ([`Archiver`]), and new ROs start from its [newest checkpoint](Archive::newest_checkpoint).
//! Operators [restore](RestoreRequest::restore_archive), [verify](Archive::verify) and [prune](Archive::plan_prune) it.
//!
//! Any checkpoint with its history files and the log after it is enough to restore, and only verified data from the
//! log's history is restored. If an object that the latest state needs disappears, the RW uploads it again.
//! `docs/internals/formats.md` describes the layout.
//!
//! - The log is stored as ranges, not as segments, because a segment can take days to fill.
//! - Objects are immutable, because a late upload could truncate a growing one.
//! - Each RW writes under its own epoch, node id and epoch id, and the latest epoch's history says how much of each
//!   counts. RWs thus need no coordination. A shared manifest would need compare-and-swap, which some stores
//!   lack and a stale RW could win.
//! - There is no default location: on the data disk, an archive would grow without bound and be lost with the
//!   data.

mod archiver;
mod branches;
mod commit_mode;
mod contents;
mod coverage;
mod error;
mod history;
mod json_checksum;
mod layers;
mod listing;
mod location;
mod names;
mod owner;
mod period;
mod provenance;
mod prune;
mod read;
mod restore;
#[cfg(feature = "s3")]
mod s3;
mod samples;
mod shared;
mod time_search;
mod verify;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::{History, Lsn};
use object_store::ObjectStore;
use object_store::path::Path;

pub use crate::archiver::Archiver;
pub use crate::contents::Checkpoint;
use crate::contents::{Contents, Object};
pub use crate::error::ArchiveError;
pub use crate::history::Log;
pub use crate::layers::ArchivedLayer;
pub use crate::prune::PrunePlan;
pub use crate::restore::data_copy::{CopyListing, DataCopy};
pub use crate::restore::request::{RestoreOutcome, RestoreRequest};
pub use crate::restore::{Restored, Salvaged, Until};
pub use crate::shared::Catalog;
pub use crate::verify::{RestorableRange, Verification};

/// One cluster's archive.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    #[cfg(feature = "s3")]
    checksummed: Option<Arc<s3::Checksummed>>,
    root: Path,
    /// The root, if it is in the file system.
    directory: Option<PathBuf>,
    /// How long one step of listing or reading layers may take, if the store has no timeouts.
    step_max: Option<Duration>,
}

impl Archive {
    /// The newest checkpoint of the log with that history, if any.
    pub async fn newest_checkpoint(&self, history: &History) -> Result<Option<Checkpoint>, ArchiveError> {
        for dir in self.unambiguous_dirs().await?.into_iter().rev() {
            let mut contents = Contents::default();
            self.each_object(dir, Lsn::ZERO, |object| match object {
                Object::Log(_) | Object::Layer(_) => {}
                other => contents.add_recent(dir, other),
            })
            .await?;
            if let Some(newest) = contents.checkpoints_of(history).next() {
                return Ok(Some(newest.clone()));
            }
        }
        Ok(None)
    }

    /// The archived log, how far it extends without a gap after the newest checkpoint, and its checkpoints, newest first.
    pub async fn list(&self) -> Result<Option<(Log, Lsn, Vec<Checkpoint>)>, ArchiveError> {
        let mut contents = self.contents().await?;
        let Some(log) = self.salvage_log(&mut contents, history::warn_skipped).await? else {
            return Ok(None);
        };
        let checkpoints: Vec<_> = contents.checkpoints_of(&log.history).cloned().collect();
        let (_, end) = contents.log_from(&log.history, contents.newest_base(&log.history));
        Ok(Some((log, end, checkpoints)))
    }
}

/// Runs `work` on a blocking thread, and propagates its panic.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    joined(tokio::task::spawn_blocking(work).await).await
}

async fn joined<T>(result: Result<T, tokio::task::JoinError>) -> T {
    match result.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}
