//! Picks an attempt's term (F5).
//!
//! Where quorums can be disjoint, the member at index *i* owns the terms that equal *i* modulo *n*. An attempt needs
//! its promise, which it gives only once. Any owner is safe, so the attempt picks one that is likely to respond.

use headwater_protocol::Epoch;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::Member;

use super::Survey;
use crate::NodeView;
use crate::quorum::Quorum;

/// The first epoch of a term after that of `attempt`, and its owner if it needs one. That is `preferred`, or else
/// one of the healthiest ROs, picked by the attempt's random id.
pub(super) fn next(
    survey: &Survey,
    attempt: Pledge,
    preferred: Option<&NodeView>,
    unfit: &[String],
) -> (Epoch, Option<Member>) {
    // etcd may know terms that every responding node has missed, and lets no earlier one start.
    let recorded = survey.nodes.iter().filter_map(|node| node.etcd_epoch).max().unwrap_or_default();
    let mut epoch = survey.epoch().max(survey.promised()).max(attempt.epoch).max(recorded).next_term();
    let quorum = Quorum::of(survey.nodes.iter());
    let members = &quorum.members.nodes;
    let risk = |index: usize| {
        let node = preferred.into_iter().chain(survey.ros()).find(|node| node.is_member(&members[index]))?;
        Some((Some(node) != preferred, unfit.contains(&node.address), node.has_bad_disk()))
    };
    let Some(least) = (0..members.len()).filter_map(risk).min().filter(|_| quorum.can_split()) else {
        return (epoch, None);
    };
    let owners = Vec::from_iter((0..members.len()).filter(|index| risk(*index) == Some(least)));
    let owner = owners[(attempt.by.as_u128() % owners.len() as u128) as usize];
    while epoch.get() / Epoch::TERM % members.len() as u64 != owner as u64 {
        epoch = epoch.next_term();
    }
    (epoch, Some(members[owner].clone()))
}
