//! Partitions: the faults of the links between hosts, one direction at a time.

use std::collections::BTreeMap;

use headwater_harness::Link;

/// The broken links.
#[derive(Clone, Default)]
pub(crate) struct Links(BTreeMap<(usize, usize), Link>);

impl Links {
    pub(crate) fn set(&mut self, from: usize, to: usize, link: Link) {
        self.0.insert((from, to), link);
    }

    pub(crate) fn are_open(&self, a: usize, b: usize) -> bool {
        !self.0.contains_key(&(a, b)) && !self.0.contains_key(&(b, a))
    }

    /// Whether packets pass from the client and from the server of a connection. If only one direction passes, its data
    /// arrives but is not acknowledged.
    pub(crate) fn passes(&self, client: usize, server: usize) -> [bool; 2] {
        let (forward, back) = (self.0.get(&(client, server)), self.0.get(&(server, client)));
        [
            forward.is_none(),
            forward.is_none_or(|link| *link == Link::DropsPackets) && back != Some(&Link::DropsPackets),
        ]
    }

    pub(crate) fn refuses(&self, client: usize, server: usize) -> bool {
        self.0.get(&(client, server)) == Some(&Link::RefusesConnections)
    }
}
