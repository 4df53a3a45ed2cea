//! Members that have restarted with `voter` off, until an RW has removed them (F20).

use headwater_protocol::replication::Members;
use headwater_protocol::status::LogPosition;

use crate::startup::may_resume;
use crate::{NodeRole, NodeView};

/// Whether `node` takes part in promotions. A non-voter does while it is still among `members`, because commits may have
/// depended on it.
pub fn can_promise(node: &NodeView, members: &Members) -> bool {
    let is_non_voter = node.log.is_non_voter;
    node.keeps_log || (is_non_voter && members.nodes.iter().any(|member| member.node == node.id))
}

/// Whether `own` would resume as the RW, but has `voter` off. It runs a promotion instead.
pub fn needs_successor(own: &NodeView) -> bool {
    !own.keeps_log && may_resume(own)
}

/// Whether a switchover from the RW among `nodes` is likely to succeed: a voter with a good disk has reached `end`, where
/// the RW's log recently ended.
pub fn can_hand_over(nodes: &[NodeView], end: LogPosition) -> bool {
    let has_caught_up =
        |ro: &NodeView| ro.end().is_some_and(|own| (own.epoch, own.lsn) >= (end.epoch, end.lsn));
    let voters = nodes.iter().filter(|node| node.role == NodeRole::Ro && node.keeps_log);
    voters.filter(|ro| ro.attached && !ro.has_bad_disk()).any(has_caught_up)
}
