//! Which addresses a node may contact (F24).
//!
//! A copy of a data directory has its original's ids, so no handshake can tell the two apart. They stay apart only if the
//! copy never uses or reports the original's addresses. Those are stored in one place, the member list.

use headwater_protocol::replication::{Member, Members, is_unknown_address, unknown_address};
use uuid::Uuid;

use crate::NodeView;
use crate::quorum::Quorum;

/// What a node knows about itself when its process starts.
#[derive(Clone, Copy, Debug)]
pub struct StartingNode<'a> {
    /// The id in its data directory.
    pub id: Uuid,
    /// Its name.
    pub name: &'a str,
    /// The address that it advertises.
    pub address: &'a str,
    /// The addresses in its settings `peers` and `rw`.
    pub configured: &'a [String],
    /// Whether the setting `peers` has any.
    pub has_peers: bool,
    /// Whether its data directory is known to be a copy.
    pub is_copy: bool,
}

impl StartingNode<'_> {
    /// The list with which the node starts. If it has moved, only the addresses that its settings name stay.
    pub fn confirm_addresses(&self, stored: &Members) -> Members {
        let mut list = stored.clone();
        if self.may_have_moved(stored) {
            for member in list.nodes.iter_mut().filter(|member| !self.configured.contains(&member.address)) {
                member.address = unknown_address(member.node);
            }
        }
        list
    }

    /// Whether the node may be part of a drill, because its `peers` name no address of the `confirmed` list. A non-voter
    /// cannot tell whether it has moved, so it counts only as a known copy.
    pub fn may_be_in_drill(&self, confirmed: &Members) -> bool {
        let is_listed = confirmed.nodes.iter().any(|member| member.node == self.id);
        let is_copy_of_member = self.is_copy && !confirmed.nodes.is_empty();
        self.has_peers
            && (is_listed || is_copy_of_member)
            && confirmed.nodes.iter().all(|member| is_unknown_address(&member.address))
    }

    fn may_have_moved(&self, stored: &Members) -> bool {
        // The name identifies a node that has taken a new id (F3). A non-voter has no entry.
        let has_listed_id = stored.nodes.iter().any(|member| member.node == self.id);
        let is_own =
            |member: &&Member| if has_listed_id { member.node == self.id } else { member.name == self.name };
        let is_in_place = stored.nodes.iter().filter(is_own).any(|member| member.address == self.address);
        // Without `peers`, the list is the only way for a node with a new address to learn that it was superseded (F2).
        !is_in_place && (self.has_peers || self.is_copy)
    }
}

/// Where to look for `members`: at their addresses, and at the `configured` ones if any address is unknown.
pub fn addresses_to_ask<'a>(members: impl Iterator<Item = &'a Member>, configured: &[String]) -> Vec<String> {
    let mut addresses = Vec::new();
    for member in members {
        let candidates = if is_unknown_address(&member.address) {
            configured
        } else {
            std::slice::from_ref(&member.address)
        };
        for address in candidates {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
    }
    addresses
}

/// Whether both are the same list, apart from addresses that either holder does not know.
pub fn is_same_list(one: &Members, other: &Members) -> bool {
    let is_same_member = |(one, other): (&Member, &Member)| {
        let is_unknown = is_unknown_address(&one.address) || is_unknown_address(&other.address);
        one.node == other.node
            && one.name == other.name
            && one.counts == other.counts
            && (is_unknown || one.address == other.address)
    };
    one.version() == other.version()
        && one.nodes.len() == other.nodes.len()
        && one.nodes.iter().zip(&other.nodes).all(is_same_member)
}

/// Whether the last RW has discarded every address, and its settings give it none. It cannot ask its members (F2), and they
/// cannot find it (F9). With `local`, nothing else would keep it from acknowledging writes beside a successor.
pub fn is_isolated(own: &NodeView, configured: &[String]) -> bool {
    let members = &own.members.nodes;
    members.len() > 1
        && addresses_to_ask(members.iter(), configured).is_empty()
        && !Quorum::of([own].into_iter()).fences()
}

/// Replaces each unknown address in the views of one survey, if that member has responded or another node knows it.
pub(crate) fn locate_members(nodes: &mut [NodeView]) {
    let surveyed = nodes.to_vec();
    for node in nodes {
        let version = node.members.version();
        for member in node.members.nodes.iter_mut().filter(|member| is_unknown_address(&member.address)) {
            let responder =
                surveyed.iter().find(|other| other.is_member(member)).map(|other| &other.advertised);
            // An earlier list may have an address that the member has left, where a refused connection proves nothing.
            let lists = surveyed.iter().map(|other| &other.members).filter(|list| list.version() >= version);
            let entries = lists.flat_map(|list| &list.nodes).filter(|entry| entry.node == member.node);
            let listed = entries.map(|entry| &entry.address).find(|address| !is_unknown_address(address));
            let Some(found) = responder.or(listed) else { continue };
            if node.upstream.as_ref() == Some(&member.address) {
                node.upstream = Some(found.clone());
            }
            member.address.clone_from(found);
        }
    }
}
