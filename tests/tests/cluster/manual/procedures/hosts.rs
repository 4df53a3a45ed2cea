//! Fault injection for the hosts of a [`Site`].

use std::ops::Index;

use headwater_tests::faulty_host::FaultyHost;
use tempfile::TempDir;

use super::site::Site;

/// The host of each node, by the node's index.
pub(super) struct Hosts {
    hosts: Vec<FaultyHost>,
    _dir: TempDir,
}

impl Index<usize> for Hosts {
    type Output = FaultyHost;

    fn index(&self, node: usize) -> &FaultyHost {
        &self.hosts[node]
    }
}

impl Site {
    /// Enables fault injection from each node's next start.
    pub(super) fn faulty_hosts(&mut self) -> Hosts {
        let dir = tempfile::tempdir().unwrap();
        let hosts = Vec::from_iter(self.nodes.iter_mut().map(|node| {
            let host = FaultyHost::new(node.name(), dir.path());
            let variables = host.variables().map(|(name, value)| format!("{name}='{value}' "));
            node.environment = variables.concat();
            host
        }));
        Hosts { hosts, _dir: dir }
    }
}
