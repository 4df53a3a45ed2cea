//! The summary of the RW's retention activity.

use std::time::Duration;

use headwater_protocol::status::NodeReport;
use headwater_protocol::text::Name;

use crate::units;

/// `None` unless the node is an RW with policies.
pub(super) fn line(node: &NodeReport) -> Option<String> {
    let retention = node.retention.as_ref().filter(|retention| retention.policies > 0)?;
    let mut text = format!(
        "retention on {}: {}; {} removed in {}",
        Name(&node.name),
        units::of(retention.policies, "policy", "policies"),
        units::of(retention.removed_entries, "entry", "entries"),
        units::of(retention.passes, "pass", "passes"),
    );
    // A doubt is shown as a problem. Only an RW of version 0.1.1 lags without one.
    if retention.clock_lag_ms > 0 && retention.clock_doubt.is_none() {
        let lag = units::time(Duration::from_millis(retention.clock_lag_ms));
        text += &format!(
            "\n    Entries expire {lag} late, for up to an hour after a clock jump or downtime. \
            If the RW's clock is ahead, correct it now, or they will then expire early."
        );
    }
    Some(text)
}
