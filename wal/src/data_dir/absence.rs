//! Stores which members have stopped confirming this RW's writes (F17).

use headwater_protocol::internal::Absence;

use super::DataDir;
use super::small_files::ABSENCE;
use crate::error::{FileError, OpenError};

/// The last absence that this node has recorded, in any of its epochs.
pub fn absence(dir: &DataDir) -> Result<Option<Absence>, OpenError> {
    dir.read_json(ABSENCE)
}

/// Whether `dir` can store an absence. Before log format 4, a node would not notice that an older one was put back.
pub fn can_store_absence(dir: &DataDir) -> bool {
    dir.files.has_state()
}

/// Replaces the absence durably. After an error, a restart finds the old or the new one.
pub fn set_absence(dir: &DataDir, absence: Option<&Absence>) -> Result<(), FileError> {
    dir.write_json(ABSENCE, &absence)
}
