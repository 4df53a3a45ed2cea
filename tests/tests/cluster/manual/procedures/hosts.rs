//! What the tests of exhausted or faulty hosts share.

use std::ops::Index;
use std::path::Path;

use headwater_protocol::status::NodeReport;
use headwater_security::Identity;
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

/// The credentials for a child process on the site's network.
pub(super) fn user_identity() -> Identity {
    let files = Path::new("etc/headwater");
    let identity = Identity::default().user_from_file("ann", &files.join("ann.secret")).unwrap();
    identity.trusting(&files.join("ca.pem")).unwrap()
}

pub(super) fn has(node: &NodeReport, problem: &str) -> bool {
    node.problems().iter().any(|found| found.kind.name() == problem)
}

impl Site {
    /// Enables fault injection from each node's next start.
    pub(super) fn faulty_hosts(&mut self) -> Hosts {
        let dir = tempfile::tempdir().unwrap();
        let hosts = Vec::from_iter(self.nodes.iter_mut().map(|node| {
            let host = FaultyHost::new(node.name(), dir.path());
            let variables = host.variables().map(|(name, value)| format!("{name}='{value}' "));
            node.program = format!("{}{}", variables.concat(), node.program).leak();
            host
        }));
        Hosts { hosts, _dir: dir }
    }

    pub(super) async fn until_problem_on(&mut self, node: usize, problem: &str) {
        let address = self.nodes[node].address().to_owned();
        let what = format!("node {node} has {problem}");
        self.until(&what, |status| has(status.node(&address)?, problem).then_some(())).await;
    }

    /// Overrides a setting on every node, from its next start.
    pub(super) fn set_everywhere(&mut self, key: &str, value: &str) {
        self.nodes.iter_mut().for_each(|node| _ = node.set(key, value));
    }
}
