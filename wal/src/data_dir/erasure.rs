//! Finds the log and checkpoints that precede an erasure record, and the copies that only an operator deletes (X3).

use std::path::PathBuf;

use headwater_protocol::Lsn;

use super::DataDir;
use super::reuse::quarantines;
use crate::checkpoint::{self, DAMAGED};
use crate::error::OpenError;
use crate::segment::{Layout, files_with};

/// The most copies that a status names.
const COPIES_MAX: usize = 20;

/// What the checkpointer last found.
#[derive(Clone, Debug, Default)]
pub(super) struct Erasure {
    /// The last erasure record that no segment or checkpoint precedes.
    completed: Lsn,
    /// While some do: the first segment boundary at or after that record.
    boundary: Option<Lsn>,
    copies: Vec<PathBuf>,
}

impl DataDir {
    /// The log that an erasure is waiting to have deleted ends here.
    pub fn erasure_boundary(&self) -> Option<Lsn> {
        self.erasure.lock().boundary
    }

    /// Whether the log and the checkpoints start after the erasure record at `lsn`, and the other files that may have
    /// erased entries. It does not touch the disk.
    pub fn erasure_progress(&self, lsn: Lsn) -> (bool, Vec<PathBuf>) {
        let erasure = self.erasure.lock();
        (erasure.completed == lsn, erasure.copies.clone())
    }

    /// Compares the files with the erasure record at `lsn`.
    pub(crate) fn review_erasure(&self, lsn: Lsn, segment_bytes: u64) -> Result<(), OpenError> {
        let mut found = Erasure::default();
        if lsn > Lsn::ZERO {
            let layout = Layout { dir: self.path().to_owned(), segment_bytes };
            let has_log = layout.firsts()?.iter().any(|first| *first < lsn) && self.origin()? < lsn;
            if has_log || checkpoint::list(self.path())?.iter().any(|(from, _)| *from < lsn) {
                found.boundary = Some(layout.boundary(lsn));
            } else {
                if self.erasure.lock().completed != lsn {
                    // A power failure must not bring the deleted files back.
                    layout.sync_dir()?;
                }
                found.completed = lsn;
            }
            found.copies =
                [quarantines(self.path())?, files_with(self.path(), &[DAMAGED, "partial", "repair"])?]
                    .concat();
            found.copies.truncate(COPIES_MAX);
        }
        *self.erasure.lock() = found;
        Ok(())
    }
}
