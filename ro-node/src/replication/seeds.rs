//! Seed addresses for finding the RW: the configured addresses and the member list.

use headwater_protocol::replication::Members;
use uuid::Uuid;

/// Addresses of nodes, of which any may be the RW or know it.
pub(crate) struct SeedAddresses {
    configured: Vec<String>,
    members: Members,
    /// This node, and its address.
    own: (Uuid, String),
    /// Which one comes next, when nobody says who the RW is.
    turn: usize,
}

impl SeedAddresses {
    pub(crate) fn new(configured: Vec<String>, members: Members, own: (Uuid, String)) -> SeedAddresses {
        SeedAddresses { configured, members, own, turn: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.addresses().next().is_none()
    }

    /// The members as the RW tells them.
    pub(crate) fn learn(&mut self, members: Members) {
        self.members = members;
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// The next to ask.
    pub(crate) fn next(&mut self) -> Option<String> {
        let addresses: Vec<_> = self.addresses().cloned().collect();
        self.turn = self.turn.wrapping_add(1);
        (!addresses.is_empty()).then(|| addresses[self.turn % addresses.len()].clone())
    }

    fn addresses(&self) -> impl Iterator<Item = &String> {
        let (node, own) = &self.own;
        let members = || self.members.others(*node, own).map(|member| &member.address);
        let is_new =
            |configured: &&String| *configured != own && members().all(|address| address != *configured);
        self.configured.iter().filter(is_new).chain(members()).collect::<Vec<_>>().into_iter()
    }
}
