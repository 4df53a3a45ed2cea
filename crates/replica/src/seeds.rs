//! Seed addresses for finding the RW: the configured addresses and the member list.

use headwater_protocol::replication::{Members, is_unknown_address};
use uuid::Uuid;

/// Addresses of nodes, of which any may be the RW or know it.
pub struct SeedAddresses {
    configured: Vec<String>,
    members: Members,
    /// This node, and its address.
    own: (Uuid, String),
    /// The index of the next address to try.
    turn: usize,
}

impl SeedAddresses {
    /// `own` is the caller's id and address, which are left out.
    pub fn new(configured: Vec<String>, members: Members, own: (Uuid, String)) -> SeedAddresses {
        SeedAddresses { configured, members, own, turn: 0 }
    }

    /// Whether no other node is known.
    pub fn is_empty(&self) -> bool {
        self.addresses().next().is_none()
    }

    /// Stores the member list that the RW sent.
    pub fn learn(&mut self, members: Members) {
        self.members = members;
    }

    /// The member list.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The next address to try.
    pub fn next_address(&mut self) -> Option<String> {
        let addresses: Vec<_> = self.addresses().cloned().collect();
        self.turn = self.turn.wrapping_add(1);
        (!addresses.is_empty()).then(|| addresses[self.turn % addresses.len()].clone())
    }

    fn addresses(&self) -> impl Iterator<Item = &String> {
        let (node, own) = &self.own;
        let listed = || self.members.others(*node, own).map(|member| &member.address);
        let members = || listed().filter(|address| !is_unknown_address(address));
        let is_new =
            |configured: &&String| *configured != own && members().all(|address| address != *configured);
        self.configured.iter().filter(is_new).chain(members()).collect::<Vec<_>>().into_iter()
    }
}
