//! What a node needs in order to discard the stored addresses after a move or a copy (F24).

use headwater_protocol::replication::MemberList;

use super::DataDir;
use super::small_files::MEMBERS;
use crate::error::FileError;
use crate::flush_mark::FlushMark;

impl DataDir {
    /// Whether it is known to be a copy. That is valid until its log is continued.
    pub fn is_copied(&self) -> bool {
        FlushMark::read(&self.path).is_copy
    }

    /// Replaces the member list. On a full disk, the change is in memory until the next write, so that the node can start.
    pub fn replace_members(&self, members: &MemberList) -> Result<(), FileError> {
        self.write_or_remember(MEMBERS, members)
    }
}
