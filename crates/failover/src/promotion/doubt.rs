//! What the promise of a node with a damaged disk proves (F17).
//!
//! It fences the previous RW like any other. But the end of its log does not show that no later record was
//! acknowledged, so that takes a quorum of other nodes. The doubt does not matter if another log has all that this one can
//! have lost.
//!
//! A power loss can leave every log in doubt. The promotion then needs all members that can have confirmed a write: an
//! acknowledged write was on *k* + 1 of their disks, of which at most *k* are damaged, so the most up-to-date log has it.

use headwater_protocol::replication::Member;
use headwater_protocol::{Epoch, Lsn};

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
    let best = furthest_end(trusted.clone());
    let may_lack_more = |node: &&NodeView| node.is_in_doubt(epoch) && !node.is_doubt_covered_by(best);
    let Some(node) = trusted.clone().find(may_lack_more) else { return Ok(()) };
    // With n ≤ k, all members can be copies from before the cluster grew. A new node knows nothing about that.
    let is_too_small = Some(quorum.members.nodes.len()) <= quorum.replicas();
    let is_member = |node: &&NodeView| quorum.members.nodes.iter().any(|member| node.is_member(member));
    if is_too_small && trusted.clone().filter(is_member).all(|node| node.is_in_doubt(Epoch::MAX)) {
        return Err(Refusal::CopiedMemberList(node.name.clone()));
    }
    let mut absent = absent_members(quorum, promised.clone());
    absent.retain(|member| !has_confirmed_nothing_after(best, member, quorum, trusted.clone()));
    if absent.is_empty() || quorum.is_met_by(trusted.filter(|node| !may_lack_more(node))) {
        return Ok(());
    }
    Err(Refusal::InDoubt { node: node.name.clone(), absent: describe(&absent) })
}

/// The end of the most up-to-date log among `nodes`.
pub(super) fn furthest_end<'a>(nodes: impl Iterator<Item = &'a NodeView>) -> (Epoch, Lsn) {
    nodes.filter_map(NodeView::end).map(|end| (end.epoch, end.lsn)).max().unwrap_or_default()
}

/// Whether the last RW has recorded that `member` confirmed no write beyond `end`.
fn has_confirmed_nothing_after<'a>(
    end: (Epoch, Lsn),
    member: &Member,
    quorum: &Quorum,
    trusted: impl Iterator<Item = &'a NodeView> + Clone,
) -> bool {
    // If a later epoch has committed, a node of every quorum has stored its member list, or is a copy and doubts all epochs.
    let latest_epoch = |node: &NodeView| {
        let doubt = node.log.doubt.unwrap_or_default();
        node.epoch.max(node.members.epoch).max(doubt)
    };
    let latest = trusted.clone().map(latest_epoch).max();
    let mut absences = trusted.clone().filter_map(|node| node.log.absence.as_ref());
    absences.any(|absence| {
        Some(absence.epoch) == latest
            && (absence.epoch, absence.lsn) <= end
            && absence.nodes.contains(&member.node)
    }) && quorum.is_met_by(trusted)
}

/// The names and addresses of the members that could have more than the `promised` nodes.
pub(super) fn absent<'a>(
    quorum: &Quorum,
    promised: impl Iterator<Item = &'a NodeView> + Clone,
) -> Vec<String> {
    describe(&absent_members(quorum, promised))
}

fn absent_members<'a, 'q>(
    quorum: &'q Quorum,
    promised: impl Iterator<Item = &'a NodeView> + Clone,
) -> Vec<&'q Member> {
    let mut absent = quorum.missing(promised.clone());
    // A node with a new id has taken that member's place, so waiting for it would reveal nothing more.
    absent.retain(|member| {
        !promised.clone().any(|node| node.is_at(&member.address) && node.name == member.name)
    });
    absent
}

fn describe(members: &[&Member]) -> Vec<String> {
    members.iter().map(|member| format!("{} at {}", member.name, member.address)).collect()
}
