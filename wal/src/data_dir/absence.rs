//! Stores which members have stopped confirming this RW's writes (F17).

use headwater_protocol::status::Absence;

use super::DataDir;
use super::small_files::ABSENCE;
use crate::error::{FileError, OpenError};

impl DataDir {
    /// The last absence that this node has recorded, in any of its epochs.
    pub fn absence(&self) -> Result<Option<Absence>, OpenError> {
        self.read_json(ABSENCE)
    }

    /// Replaces the absence durably. After an error, a restart finds the old or the new one.
    pub fn set_absence(&self, absence: Option<&Absence>) -> Result<(), FileError> {
        self.write_json(ABSENCE, &absence)
    }
}
