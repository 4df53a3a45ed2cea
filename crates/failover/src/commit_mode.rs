//! The default commit mode belongs to the cluster (F21), and follows its voters unless an operator has chosen one (F28).
//!
//! It is fixed for an epoch. Every node stores its RW's mode, and continues with that one if it is promoted.

use headwater_protocol::annotations::Annotations;
use headwater_protocol::formats::EPOCH_IDS;
use headwater_protocol::replication::{MemberList, Members};
use headwater_protocol::{COMMIT_REPLICAS_MAX, CommitChoice, CommitMode};
use thiserror::Error;

use crate::NodeView;

/// F28. The mode of `auto` for this many voters, including the RW.
///
/// From three voters on, *k* is the most that leaves a commit quorum after *k* failures. Replacing one of three or five
/// voters thus never changes it.
pub fn auto_mode(voters: usize) -> CommitMode {
    if voters <= 1 {
        return CommitMode::Local;
    }
    let replicas = ((voters - 1) / 2).clamp(1, COMMIT_REPLICAS_MAX.into());
    CommitMode::Flushed(replicas as u8)
}

/// The default commit mode of an epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpochMode {
    /// The mode.
    pub mode: CommitMode,
    /// From this epoch on, the nodes' settings do not apply.
    pub pinned: bool,
    /// Whether the RW adapts the mode to the number of voters.
    pub is_auto: bool,
}

impl EpochMode {
    /// What `choice` means for this many voters.
    pub fn chosen(choice: CommitChoice, voters: usize) -> EpochMode {
        let mode = choice.fixed().unwrap_or(auto_mode(voters));
        EpochMode { mode, pinned: false, is_auto: choice == CommitChoice::Auto }
    }

    /// The `mode` that a node has stored beside a member list with these `annotations`.
    pub fn stored(mode: CommitMode, annotations: &Annotations) -> EpochMode {
        EpochMode { mode, pinned: annotations.commit_pinned, is_auto: annotations.is_auto(mode) }
    }

    /// The same mode, overriding the settings.
    pub fn pin(self) -> EpochMode {
        EpochMode { pinned: true, ..self }
    }

    /// The choice that it results from.
    pub fn choice(self) -> CommitChoice {
        if self.is_auto { CommitChoice::Auto } else { CommitChoice::Fixed(self.mode) }
    }

    /// The mode with which a node that has stored this one starts an epoch, given its `setting`.
    pub fn with_setting(self, setting: Option<CommitChoice>, voters: usize) -> EpochMode {
        match setting {
            Some(choice) if !self.pinned && choice != self.choice() => EpochMode::chosen(choice, voters),
            _ => self,
        }
    }

    /// F28. The mode to which the RW changes once all `voters` have caught up.
    ///
    /// That is never `local`, because a cluster whose `peers` have yet to join has one voter too, and must wait for them.
    pub fn due_change(self, voters: usize) -> Option<EpochMode> {
        let mode = auto_mode(voters);
        (self.is_auto && voters > 1 && mode != self.mode).then_some(EpochMode { mode, ..self })
    }

    /// Whether it gives up any guarantee of `stored`.
    pub fn weakens(self, stored: CommitMode) -> bool {
        let keeps_level = matches!(stored, CommitMode::Local | CommitMode::Received(_))
            || std::mem::discriminant(&stored) == std::mem::discriminant(&self.mode);
        !keeps_level || self.mode.replicas() < stored.replicas()
    }

    /// A promoted node weakens the mode only if the `others`, the members except the previous RW, have the
    /// same setting. Otherwise it pins the `stored` mode, so that its next restart does not weaken it either.
    pub fn after_promotion(self, stored: EpochMode, others: &[NodeView]) -> EpochMode {
        let agrees = |node: &NodeView| node.log.commit_setting == Some(self.mode);
        if self.weakens(stored.mode) && !others.iter().all(agrees) { stored.pin() } else { self }
    }
}

/// Whether `list` is from before version 0.1.2, and no member is known to be upgraded. Without a setting, those versions ignored
/// the stored mode and served alone. Their directories must open as they did.
pub fn predates_stored_mode(list: &MemberList) -> bool {
    let newest = list.members.nodes.iter().map(|member| list.formats.of(member.node)).max();
    newest.is_some_and(|newest| newest < EPOCH_IDS)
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
