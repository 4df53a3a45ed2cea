//! The only part of a node's state that a restore passes on to the new cluster: the commit mode (F21).

use headwater_protocol::CommitMode;
use headwater_protocol::annotations::Annotations;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::MemberList;
use serde::{Deserialize, Serialize};

use super::DataDir;
use super::small_files::{COMMIT, RESTORED_COMMIT};
use crate::error::OpenError;

/// A cluster's default commit mode. An unpinned `local` stands for `auto`, whose mode depends on the new cluster's voters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredMode {
    /// The mode.
    pub mode: CommitMode,
    /// Whether it overrides the nodes' settings.
    pub pinned: bool,
}

impl StoredMode {
    /// No operator has chosen a mode.
    pub const AUTO: StoredMode = StoredMode { mode: CommitMode::Local, pinned: false };

    /// A mode with these fields.
    pub fn new(mode: CommitMode, pinned: bool) -> StoredMode {
        StoredMode { mode, pinned }
    }

    /// The mode in `dir`, if it has one. This waits for a write of the node's state.
    pub fn of(dir: &DataDir) -> Result<Option<StoredMode>, OpenError> {
        let annotations = dir.member_list()?.annotations;
        Ok(dir.commit()?.map(|mode| StoredMode::passed_on(mode, &annotations)))
    }

    /// What a node that has stored `mode` and `annotations` passes on.
    pub(super) fn passed_on(mode: CommitMode, annotations: &Annotations) -> StoredMode {
        if annotations.is_auto(mode) {
            StoredMode::AUTO
        } else {
            StoredMode::new(mode, annotations.commit_pinned)
        }
    }
}

impl DataDir {
    /// The mode that a restore has stored for the first epoch; `None` once there is a [`DataDir::commit`].
    ///
    /// The two are separate, because that mode means that the node may have acknowledged writes. Without a member list, it
    /// would then not become the RW (F17).
    pub fn restored_mode(&self) -> Result<Option<StoredMode>, OpenError> {
        if self.commit()?.is_some() { Ok(None) } else { self.read_json(RESTORED_COMMIT) }
    }

    /// Leaves only `commit` in the state of it, which has no log. It can be repeated after a crash.
    pub fn reset_for_new_cluster(&self, commit: Option<StoredMode>) -> Result<(), OpenError> {
        let list = self.member_list()?;
        // F3: the id goes before the promise that was made under it.
        if !list.members.nodes.is_empty() || self.pledge()? != Pledge::default() {
            self.renew_node_id()?;
            self.clear_doubt()?;
            self.set_pledge(Pledge::default())?;
        }
        if list != MemberList::default() {
            self.set_member_list(&MemberList::default())?;
        }
        if self.commit()?.is_some() {
            self.write_json(COMMIT, &None::<CommitMode>)?;
        }
        if self.restored_mode()? != commit {
            self.write_json(RESTORED_COMMIT, &commit)?;
        }
        Ok(())
    }
}
