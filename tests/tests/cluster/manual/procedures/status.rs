//! What `headwater status`, the probes and the logs of a [`Site`] show.

use headwater_protocol::status::{NodeStatus, Role};
use serde_json::Value;

use super::site::Site;
use crate::manual::terminal::poll_commands;

/// A node accepts plaintext from its own host, which takes less CPU time.
const POLL: &str = "command headwater --secret-file /etc/headwater/secret status --json 2>/dev/null";

pub(super) struct Status {
    /// The nodes that have responded.
    pub(super) nodes: Vec<NodeStatus>,
    pub(super) problems: Vec<Value>,
}

impl Status {
    /// The RW, if there is exactly one.
    pub(super) fn rw(&self) -> Option<&NodeStatus> {
        let mut rws = self.nodes.iter().filter(|node| node.role == Role::Rw);
        rws.next().filter(|_| rws.next().is_none())
    }

    pub(super) fn node(&self, address: &str) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.address == address)
    }

    pub(super) fn has(&self, problem: &str) -> bool {
        self.problems.iter().any(|found| found["problem"] == problem)
    }
}

pub(super) fn has_problem(node: &NodeStatus, problem: &str) -> bool {
    node.problems().iter().any(|found| found.kind.name() == problem)
}

impl Site {
    /// Polls the status until `find` returns a value.
    pub(super) async fn until<T>(&mut self, what: &str, mut find: impl FnMut(&Status) -> Option<T>) -> T {
        self.note(&format!("until {what}"));
        let mut shown = String::new();
        poll_commands(what, async || {
            let (_, output) = self.terminal.run(POLL, "").await;
            let report: Value = serde_json::from_str(&output).ok()?;
            let nodes = report["nodes"].as_array()?.iter().filter(|node| node["status"].is_object());
            let status = Status {
                nodes: nodes.map(|node| serde_json::from_value(node["status"].clone()).unwrap()).collect(),
                problems: report["problems"].as_array()?.clone(),
            };
            let kinds =
                String::from_iter(status.problems.iter().map(|problem| problem["problem"].to_string()));
            if kinds != shown {
                println!("  problems: {}", report["problems"]);
                shown = kinds;
            }
            find(&status)
        })
        .await
    }

    pub(super) async fn until_problem(&mut self, problem: &str) {
        self.until(&format!("the status has {problem}"), |status| status.has(problem).then_some(())).await;
    }

    pub(super) async fn until_problem_on(&mut self, node: usize, problem: &str) {
        let address = self.nodes[node].address().to_owned();
        let what = format!("node {node} has {problem}");
        self.until(&what, |status| has_problem(status.node(&address)?, problem).then_some(())).await;
    }

    /// Waits until there are no problems, all running nodes respond, and the members are the running voters.
    /// Returns the RW.
    pub(super) async fn until_healthy(&mut self) -> usize {
        let running = Vec::from_iter(self.running().into_iter().map(|node| self.nodes[node].clone()));
        let voters = Vec::from_iter(running.iter().filter(|node| node.is_voter()));
        let address = self
            .until("the cluster is healthy", |status| {
                let rw = status.rw()?;
                let counted = Vec::from_iter(rw.members.nodes.iter().filter(|member| member.counts));
                let is_member = |address: &str| counted.iter().any(|member| member.address == address);
                let has_list =
                    |address: &str| status.node(address).is_some_and(|node| node.members == rw.members);
                (status.problems.is_empty()
                    && status.nodes.len() == running.len()
                    && status.nodes.iter().all(|node| node.epoch == rw.epoch)
                    && rw.commit.is_some_and(|mode| mode.to_string() == "flushed 1")
                    && rw.members.nodes.len() == voters.len()
                    && voters.iter().all(|voter| is_member(voter.address()) && has_list(voter.address())))
                .then(|| rw.address.clone())
            })
            .await;
        self.node_at(&address)
    }

    /// Waits until a running node is the only RW.
    pub(super) async fn rw(&mut self) -> usize {
        let address = self.until("there is one RW", |status| Some(status.rw()?.address.clone())).await;
        self.node_at(&address)
    }

    fn node_at(&self, address: &str) -> usize {
        self.running().into_iter().find(|&node| self.nodes[node].address() == address).unwrap()
    }

    /// The RW, and the other two running voters.
    pub(super) async fn voters(&mut self) -> [usize; 3] {
        let rw = self.rw().await;
        let ros = self.running().into_iter().filter(|&node| node != rw && self.nodes[node].is_voter());
        Vec::from_iter([rw].into_iter().chain(ros)).try_into().unwrap()
    }

    pub(super) async fn until_ready(&mut self, node: usize) {
        let url = self.nodes[node].url("/readyz");
        self.until_succeeds(&format!("curl -fsS --cacert /etc/headwater/ca.pem {url}")).await;
    }

    pub(super) async fn until_logged(&mut self, text: &str) {
        self.until_succeeds(&format!("grep -qF '{text}' ~/.log")).await;
    }

    /// Waits until the archive has all that the RW has committed so far.
    pub(super) async fn until_archived(&mut self) {
        let mut end = None;
        self.until("the RW has archived its log", |status| {
            let positions = status.rw()?.positions;
            (positions.archived? >= *end.get_or_insert(positions.visible?)).then_some(())
        })
        .await;
    }
}
