//! What running nodes do when they disagree about the log or the RW (F8, F9, F23).

use headwater_protocol::annotations::WriteLoss;
use headwater_protocol::order::Pledge;
use headwater_protocol::status::LogPosition;
use headwater_protocol::{Epoch, History, Lsn};

use crate::{NodeRole, NodeView};

/// What the RW does about a detached member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reconcile {
    /// Nothing.
    Ignore,
    /// Step down: the cluster has another RW, in this epoch.
    Superseded(Epoch),
    /// Step down and take a new id: the member has committed records that this RW has lost.
    RolledBack,
    /// Step down and take a new id: the member is the RW of the same epoch, so no promise keeps this node from resuming.
    LostTie,
    /// Make the member, a stale RW, step down.
    Fence,
    /// Make the member, an RO of an earlier epoch, follow this RW.
    Redirect,
}

/// F9. `own` must be taken after `member`. `refused_history`: this RW has refused an RO's log as diverged.
pub fn reconcile(own: &NodeView, member: &NodeView, refused_history: bool) -> Reconcile {
    // The address may belong to another cluster by now, or lead to this process.
    let is_itself = member.id == own.id && member.advertised == own.advertised;
    if is_itself || member.cluster_id.is_some_and(|id| Some(id) != own.cluster_id) {
        return Reconcile::Ignore;
    }
    // A restored disk can repeat an epoch. Then only the handshake's checksum shows the difference. A report
    // alone may be about an earlier process.
    let is_reported = refused_history && member.log.rollback_detected;
    if own.is_rolled_back(member) || (is_reported && own.owes_commits_to(member)) {
        return Reconcile::RolledBack;
    }
    let wins_tie = member.role == NodeRole::Rw && (member.followers, member.id) > (own.followers, own.id);
    match member.role {
        _ if member.epoch > own.epoch => Reconcile::Superseded(member.epoch),
        _ if member.epoch == own.epoch && wins_tie => Reconcile::LostTie,
        NodeRole::Rw if member.epoch < own.epoch => Reconcile::Fence,
        NodeRole::Ro if member.epoch < own.epoch => Reconcile::Redirect,
        _ => Reconcile::Ignore,
    }
}

/// F20. Whether `node` is an RW that the RO `own` should follow, and does not try already. No RW tells a non-voter that.
pub fn is_later_rw(own: &NodeView, node: &NodeView) -> bool {
    let is_same_cluster =
        own.cluster == node.cluster && own.cluster_id.is_none_or(|id| Some(id) == node.cluster_id);
    let is_known = own.upstream.as_ref() == Some(&node.advertised);
    is_same_cluster && node.role == NodeRole::Rw && node.epoch > own.epoch && !is_known
}

/// F5. Whether the RW of `epoch` steps down for `attempt`, if it is already doing so for `accepted`.
pub fn may_step_down(epoch: Epoch, accepted: Option<Pledge>, attempt: Pledge) -> bool {
    attempt.epoch > epoch && accepted.is_none_or(|accepted| accepted == attempt)
}

/// What an RO does when its applied log is not a prefix of the RW's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Divergence {
    /// Quarantine the log and resynchronize: a promotion or `fsync = off` explains the difference.
    Discard,
    /// Keep the log and report it: the RW has lost committed records.
    RwRolledBack,
    /// Keep the log and try again: the node is no longer an RW that this RO may follow.
    Undecided,
}

/// F8.
pub fn divergence(own: &NodeView, rw: &NodeView) -> Divergence {
    if rw.role != NodeRole::Rw || rw.cluster_id != own.cluster_id || rw.epoch < own.promised {
        Divergence::Undecided
    } else if rw.owes_commits_to(own) {
        Divergence::RwRolledBack
    } else {
        Divergence::Discard
    }
}

/// F23. The promotion in the RW's `history` that dropped writes of an RO whose log has diverged. That RO has applied the
/// log up to `applied`, in which `last_write` is the last record that changes a shard.
///
/// `None` if only other records were dropped, such as the start or the close of an epoch, or if no promotion explains
/// the loss.
pub fn proven_loss(history: &History, applied: Lsn, last_write: LogPosition) -> Option<WriteLoss> {
    let is_kept = last_write.lsn < applied
        && history.has(last_write.lsn)
        && LogPosition::at(history, last_write.lsn) == Some(last_write);
    let promotion = history.0.iter().find(|start| start.epoch >= last_write.epoch.next_term())?;
    (!is_kept).then(|| WriteLoss::new(promotion.epoch, promotion.previous_end, true))
}
