//! The table of embedded replicas.

use headwater_protocol::status::NodeStatus;
use headwater_protocol::text::Name;

use crate::output::Output;
use crate::units;

/// One row per embedded replica of `node`; `None` if it has none.
pub(super) fn table(out: Output, node: &NodeStatus) -> Option<String> {
    let embedded = node.embedded.as_ref().filter(|embedded| !embedded.replicas.is_empty())?;
    let mut replicas = Vec::from_iter(&embedded.replicas);
    replicas.sort_by_key(|replica| (&replica.name, &replica.peer));
    let header = ["embedded replica", "peer", "link", "unapplied", "silent", "lease"];
    let mut table = out.table(header, &header[3..5]).optional(&["link", "silent", "lease"]);
    for replica in &replicas {
        table.add_row([
            Name(&replica.name).to_string(),
            replica.peer.clone(),
            replica.transport.clone(),
            units::bytes(replica.lag_bytes),
            format!("{} ms", replica.silent_ms),
            if replica.read_lease { "held" } else { "-" }.into(),
        ]);
    }
    Some(format!(
        "{table}\n {} attached to {}; embedded_max is {}",
        replicas.len(),
        Name(&node.name),
        embedded.max
    ))
}
