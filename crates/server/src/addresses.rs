//! Removes the stored addresses that a moved or copied node must not use (F24).

use headwater_failover::StartingNode;
use headwater_node::Host;
use headwater_protocol::replication::MemberList;
use headwater_wal::{DataDir, OpenError};
use tracing::warn;

use crate::config::Config;

/// Runs before anything else reads the member list. Every later reader can therefore trust its addresses.
///
/// Returns whether the node may be part of a drill.
pub(crate) fn confirm(host: &Host, config: &Config, dir: &DataDir) -> Result<bool, OpenError> {
    let node = StartingNode {
        id: dir.node(),
        name: &host.common.name,
        address: &host.address,
        configured: &host.configured_addresses,
        has_peers: config.ro.peers().next().is_some(),
        is_copy: dir.is_copied(),
    };
    let stored = dir.member_list()?;
    let confirmed = node.confirm_addresses(&stored.members);
    let may_be_in_drill = node.may_be_in_drill(&confirmed);
    if confirmed == stored.members {
        return Ok(may_be_in_drill);
    }
    if let Some(own) = stored.members.nodes.iter().find(|member| member.node == node.id) {
        warn!(
            before = own.address,
            now = node.address,
            "this node has a new address; finding the members only through `peers`, `rw` and etcd"
        );
    }
    dir.replace_members(&MemberList { members: confirmed, ..stored })?;
    Ok(may_be_in_drill)
}
