//! An RW's permit for elections that only a quorum fences (F25).
//!
//! The permit is stored with the member list, and holds for one epoch. An RO stores that list before it confirms anything,
//! so a promotion quorum knows the list of every RW that has served in a mode that waits for an RO.

use headwater_protocol::election::{ElectionMethod, ElectionPermit};
use headwater_protocol::replication::MemberList;
use headwater_protocol::{CommitMode, Epoch};

use crate::NodeView;
use crate::quorum::Quorum;

/// The permit that the RW of `epoch` gives, if it has `election_timeout` and so a `method`. No quorum fences `local`.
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
    let mut permits = nodes.filter_map(|node| node.log.annotations.election_permit);
    let permit = permits.find(|permit| permit.epoch == quorum.members.epoch)?;
    quorum.fences().then_some(permit.method)
}

/// Whether members of the stored `list` that miss a change to `local` could elect a second RW. `confirmed` is the latest epoch
/// whose list a commit quorum is known to have stored.
pub fn voters_may_elect(list: &MemberList, confirmed: Epoch) -> bool {
    let is_in_force =
        |permit: ElectionPermit| permit.method == ElectionMethod::Voters && permit.epoch >= confirmed;
    list.members.nodes.len() > 1 && list.annotations.election_permit.is_some_and(is_in_force)
}
