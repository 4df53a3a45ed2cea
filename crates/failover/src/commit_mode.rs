//! The default commit mode belongs to the cluster (F21).
//!
//! It is fixed for an epoch. Every node stores its RW's mode, and continues with that one if it is promoted.

use headwater_protocol::CommitMode;
use headwater_protocol::formats::EPOCH_IDS;
use headwater_protocol::replication::{MemberList, Members};
use thiserror::Error;

use crate::NodeView;

/// The default commit mode of a new epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochMode {
    /// The mode.
    pub mode: CommitMode,
    /// From this epoch on, only a command changes it.
    pub pinned: bool,
}

impl EpochMode {
    /// The mode of a node that has `stored` the cluster's, and has the `setting`.
    pub fn of(stored: Option<CommitMode>, pinned: bool, setting: Option<CommitMode>) -> EpochMode {
        let mode = if pinned { stored.or(setting) } else { setting.or(stored) };
        EpochMode { mode: mode.unwrap_or_default(), pinned }
    }

    /// A mode that overrides the settings.
    pub fn pinned(mode: CommitMode) -> EpochMode {
        EpochMode { mode, pinned: true }
    }

    /// Whether it gives up any guarantee of `stored`.
    pub fn weakens(self, stored: CommitMode) -> bool {
        let keeps_level = matches!(stored, CommitMode::Local | CommitMode::Received(_))
            || std::mem::discriminant(&stored) == std::mem::discriminant(&self.mode);
        !keeps_level || self.mode.replicas() < stored.replicas()
    }

    /// A promoted node weakens the mode only if the `others`, the members except the previous RW, have the
    /// same setting. Otherwise it pins the `stored` mode, so that its next restart does not weaken it either.
    pub fn after_promotion(self, stored: CommitMode, others: &[NodeView]) -> EpochMode {
        let agrees = |node: &NodeView| node.log.commit_setting == Some(self.mode);
        if self.weakens(stored) && !others.iter().all(agrees) { EpochMode::pinned(stored) } else { self }
    }
}

/// What a missing setting means on a node that has stored `list`. Before version 0.1.2 it meant `local`, and so it does
/// until a member is known to be upgraded: a directory of those versions must open as it did.
pub fn implied_setting(list: &MemberList) -> Option<CommitMode> {
    let newest = list.members.nodes.iter().map(|member| list.formats.of(member.node)).max()?;
    (newest < EPOCH_IDS).then_some(CommitMode::Local)
}

/// Why a change of the mode would stop all writes.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Obstacle {
    /// The mode needs more than this number of members.
    #[error("`{0}` needs {needed} voters, but the cluster has {1}; add ROs first", needed = .0.replicas() + 1)]
    TooFewMembers(CommitMode, usize),
    /// The members at these addresses would derive promotion quorums from the old mode.
    #[error("every member must learn of it; start {absent}, or use `headwater forget`", absent = .0.join(" and "))]
    Absent(Vec<String>),
}

/// Whether a cluster can change to `mode`, while the members at the addresses `absent` are.
pub fn check_change(mode: CommitMode, members: &Members, absent: Vec<String>) -> Result<(), Obstacle> {
    match usize::from(mode.replicas()) {
        0 => Ok(()),
        k if members.nodes.len() <= k => Err(Obstacle::TooFewMembers(mode, members.nodes.len())),
        _ if !absent.is_empty() => Err(Obstacle::Absent(absent)),
        _ => Ok(()),
    }
}

/// Whether an RO that knows the mode `known` persists its RW's member `list` before the mode `next`.
///
/// A higher *k* shrinks the promotion quorum, and lets a promotion claim more. That is safe only with the new list, in
/// which no member counts until the earlier writes meet the new mode. But `local` waives the quorum, so it must not stay
/// beside a list under which writes may have committed.
pub fn stores_list_first(known: Option<CommitMode>, next: CommitMode, list: &Members) -> bool {
    match known.map(CommitMode::replicas) {
        Some(0) => next.replicas() > 0 && list.nodes.iter().all(|member| !member.counts),
        known => known.is_some_and(|known| known < next.replicas()),
    }
}
