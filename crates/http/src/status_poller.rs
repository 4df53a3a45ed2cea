//! Polls the cluster's status once a second for all viewers of the status page, and only while there is one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use headwater_client::{Client, Options};
use headwater_protocol::status::{NodeStatus, Problem, cluster_problems};
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long all nodes together may take to answer.
const ANSWERS_MAX: Duration = Duration::from_secs(2);
/// How long a node is shown that is gone, and that no other speaks of any more.
const REMEMBERED_MS: u64 = 5 * 60 * 1000;

/// The cluster status poller: the latest status, and its viewers.
#[derive(Default)]
pub(crate) struct StatusPoller {
    seen: watch::Sender<Arc<str>>,
    viewer_arrived: Notify,
}

/// The cluster at one time.
#[derive(Serialize)]
struct ClusterSnapshot<'a> {
    /// When, ms since 1970.
    at_ms: u64,
    /// Where native clients reach the polling node.
    by: &'a str,
    nodes: Vec<&'a Seen>,
    problems: Vec<Problem>,
}

/// A node as it was seen.
#[derive(Serialize)]
struct Seen {
    address: String,
    /// What it said of itself last.
    status: Option<Box<NodeStatus>>,
    /// Since when it does not answer, as far as the polls show; ms since 1970.
    silent_since_ms: Option<u64>,
    /// Why it does not.
    error: String,
}

impl StatusPoller {
    /// What is seen from now on, as JSON; empty at first.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<str>> {
        let mut seen = self.seen.subscribe();
        seen.mark_changed();
        self.viewer_arrived.notify_one();
        seen
    }

    /// Polls while there is a viewer, until the node stops.
    pub(crate) async fn run(&self, node: &Node) {
        loop {
            tokio::select! {
                () = self.viewer_arrived.notified() => {}
                () = node.stop.stopped() => return,
            }
            tokio::select! {
                () = self.poll(node) => {}
                () = node.stop.stopped() => return,
            }
            self.seen.send_replace(Arc::default());
        }
    }

    async fn poll(&self, node: &Node) {
        let options = Options {
            nodes: vec![node.address.clone()],
            identity: node.identity.clone(),
            deadline: ANSWERS_MAX,
            ..Options::default()
        };
        let client = Client::of(options);
        let mut nodes = BTreeMap::new();
        let mut second = tokio::time::interval(POLL_INTERVAL);
        second.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.seen.receiver_count() > 0 {
            second.tick().await;
            let answers = client.status().await;
            let (now, problems) = (now_ms(), cluster_problems(&answers));
            let answers =
                answers.into_iter().map(|(address, status)| (address, status.map_err(|e| e.to_string())));
            take_in(&mut nodes, answers.collect(), now);
            let view =
                ClusterSnapshot { at_ms: now, by: &node.address, nodes: nodes.values().collect(), problems };
            if let Ok(json) = serde_json::to_string(&view) {
                self.seen.send_replace(json.into());
            }
        }
    }
}

/// What was seen before stays, where a node does not answer now.
fn take_in(
    nodes: &mut BTreeMap<String, Seen>,
    answers: BTreeMap<String, Result<NodeStatus, String>>,
    now_ms: u64,
) {
    nodes.retain(|address, seen| {
        if answers.contains_key(address) {
            return true;
        }
        seen.error = "no other node lists it".into();
        now_ms - *seen.silent_since_ms.get_or_insert(now_ms) < REMEMBERED_MS
    });
    for (address, answer) in answers {
        match answer {
            Ok(status) => {
                // It may have moved.
                nodes.retain(|_, seen| seen.status.as_ref().is_none_or(|before| before.node != status.node));
                let status = Some(Box::new(status));
                let seen =
                    Seen { address: address.clone(), status, silent_since_ms: None, error: String::new() };
                nodes.insert(address, seen);
            }
            Err(error) => {
                let seen = nodes.entry(address.clone()).or_insert_with(|| Seen {
                    address,
                    status: None,
                    silent_since_ms: None,
                    error: String::new(),
                });
                seen.silent_since_ms.get_or_insert(now_ms);
                seen.error = error;
            }
        }
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use headwater_protocol::status::{NodeStatus, Role};
    use uuid::Uuid;

    use super::*;
    use crate::metrics::tests::status;

    type Answer = (String, Result<NodeStatus, String>);

    fn answers(address: &str, node: u128) -> Answer {
        (address.into(), Ok(NodeStatus { node: Uuid::from_u128(node), ..status(Role::Ro) }))
    }

    fn is_silent(address: &str) -> Answer {
        (address.into(), Err("refused".into()))
    }

    #[test]
    fn an_unreachable_node_keeps_its_last_status_until_it_returns_or_is_removed() {
        let mut nodes = BTreeMap::new();
        let mut look = |answers: Vec<Answer>, now_ms| -> Vec<(String, bool, Option<u64>)> {
            take_in(&mut nodes, answers.into_iter().collect(), now_ms);
            let seen = nodes.values();
            seen.map(|seen| (seen.address.clone(), seen.status.is_some(), seen.silent_since_ms)).collect()
        };
        let (a, b) = (|| answers("a:1", 1), || answers("b:1", 2));
        let seen = |address: &str, since| (address.to_owned(), true, since);

        assert_eq!(look(vec![a(), is_silent("b:1")], 1000)[1], ("b:1".into(), false, Some(1000)));
        assert_eq!(look(vec![a(), b()], 2000), [seen("a:1", None), seen("b:1", None)]);
        assert_eq!(look(vec![a(), is_silent("b:1")], 3000), [seen("a:1", None), seen("b:1", Some(3000))]);
        assert_eq!(look(vec![a(), is_silent("b:1")], 3500), [seen("a:1", None), seen("b:1", Some(3000))]);
        assert_eq!(look(vec![a()], 4000), [seen("a:1", None), seen("b:1", Some(3000))]);
        assert_eq!(
            look(vec![a(), answers("c:1", 2)], 5000),
            [seen("a:1", None), seen("c:1", None)],
            "it moved"
        );
        look(vec![a()], 6000);
        assert_eq!(look(vec![a()], 6000 + REMEMBERED_MS), [seen("a:1", None)]);
    }
}
