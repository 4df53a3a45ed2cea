//! What the promise of a node with a damaged disk proves (F17).
//!
//! It fences the previous RW like any other. But the end of its log does not show that no later record was
//! acknowledged, so that takes a quorum of other nodes.
//!
//! A power loss can leave every log in doubt. The promotion then needs all members: an acknowledged write was on
//! *k* + 1 disks, of which at most *k* are damaged, so the most up-to-date log has it.

use headwater_protocol::Epoch;

use super::{Refusal, Survey};
use crate::NodeView;
use crate::quorum::Quorum;

/// Checks that the most up-to-date of the `promised` nodes, whose log ends in `epoch`, has every acknowledged write.
pub(super) fn check<'a>(
    survey: &Survey,
    quorum: &Quorum,
    promised: impl Iterator<Item = &'a NodeView> + Clone,
    epoch: Epoch,
) -> Result<(), Refusal> {
    if !quorum.fences() {
        return Ok(());
    }
    // A restored cluster has no member list either, but neither has it a commit mode.
    if quorum.members.nodes.is_empty() {
        return Err(Refusal::NoMemberList);
    }
    let trusted = promised.clone().filter(|node| survey.trusts(node));
    let Some(node) = trusted.clone().find(|node| node.is_in_doubt(epoch)) else { return Ok(()) };
    // With n ≤ k, all members can be copies from before the cluster grew. A new node knows nothing about that.
    let is_too_small = Some(quorum.members.nodes.len()) <= quorum.replicas();
    let is_member = |node: &&NodeView| quorum.members.nodes.iter().any(|member| node.is_member(member));
    if is_too_small && trusted.clone().filter(is_member).all(|node| node.is_in_doubt(Epoch::MAX)) {
        return Err(Refusal::CopiedMemberList(node.name.clone()));
    }
    let absent = absent(quorum, promised.clone());
    if absent.is_empty() || quorum.is_met_by(trusted.filter(|node| !node.is_in_doubt(epoch))) {
        return Ok(());
    }
    Err(Refusal::InDoubt { node: node.name.clone(), absent })
}

/// The names and addresses of the members that could have more than the `promised` nodes.
pub(super) fn absent<'a>(
    quorum: &Quorum,
    promised: impl Iterator<Item = &'a NodeView> + Clone,
) -> Vec<String> {
    let mut absent = quorum.missing(promised.clone());
    // A node with a new id has taken that member's place, so waiting for it would reveal nothing more.
    absent.retain(|member| {
        !promised.clone().any(|node| node.is_at(&member.address) && node.name == member.name)
    });
    absent.iter().map(|member| format!("{} at {}", member.name, member.address)).collect()
}
