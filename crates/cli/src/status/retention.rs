//! The summary of the RW's retention activity.

use headwater_protocol::status::NodeStatus;
use headwater_protocol::text::Name;

use crate::units;

/// `None` unless the node is an RW with policies.
pub(super) fn line(node: &NodeStatus) -> Option<String> {
    let retention = node.retention.as_ref().filter(|retention| retention.policies > 0)?;
    Some(format!(
        "retention on {}: {}; {} removed in {}",
        Name(&node.name),
        units::of(retention.policies, "policy", "policies"),
        units::of(retention.removed_entries, "entry", "entries"),
        units::of(retention.passes, "pass", "passes"),
    ))
}
