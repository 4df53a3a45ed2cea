//! An RW's permit for elections that only a quorum fences (F25).
//!
//! The permit is stored with the member list, and holds for one epoch. An RO stores that list before it confirms anything,
//! so a promotion quorum knows the list of every RW that has served in a mode that waits for an RO.

use headwater_protocol::election::{ElectionMethod, ElectionPermit};
use headwater_protocol::replication::MemberList;
use headwater_protocol::{CommitMode, Epoch};

use crate::NodeView;
use crate::quorum::Quorum;

/// The permit that the RW of `epoch` gives, if its `election_timeout` is not off, so that it has a `method`. No quorum fences `local`.
pub fn grant_permit(
    method: Option<ElectionMethod>,
    epoch: Epoch,
    mode: CommitMode,
) -> Option<ElectionPermit> {
    method.filter(|_| mode.replicas() > 0).map(|method| ElectionPermit::new(epoch, method))
}

/// The method of the latest RW that `nodes` know, if it has given a permit.
pub fn permitted_method<'a>(nodes: impl Iterator<Item = &'a NodeView> + Clone) -> Option<ElectionMethod> {
    let quorum = Quorum::of(nodes.clone());
    let epoch = quorum.members.epoch;
    // The latest revision prevails, because the RW may have withdrawn its permit.
    let permits = nodes
        .filter(|node| node.members.epoch == epoch)
        .filter_map(|node| Some((node.members.revision, node.log.annotations.election_permit?)));
    let (_, permit) = permits.max_by_key(|(revision, permit)| (*revision, permit.epoch))?;
    (permit.epoch == epoch && quorum.fences()).then_some(permit.method)
}

/// What the RW of `epoch` stores in place of `permit` before a change to `local`. It is dated back and not removed, so that a
/// restart still knows that members may act on it.
pub fn withdraw_permit(permit: ElectionPermit, epoch: Epoch) -> ElectionPermit {
    let earlier = Epoch::new(epoch.get().saturating_sub(1));
    ElectionPermit::new(permit.epoch.min(earlier), permit.method)
}

/// Whether members of the stored `list` that miss a change to `local` could elect a second RW. `confirmed` is the latest epoch
/// whose list a commit quorum is known to have stored.
pub fn voters_may_elect(list: &MemberList, confirmed: Epoch) -> bool {
    let is_in_force =
        |permit: ElectionPermit| permit.method == ElectionMethod::Voters && permit.epoch >= confirmed;
    list.members.nodes.len() > 1 && list.annotations.election_permit.is_some_and(is_in_force)
}
