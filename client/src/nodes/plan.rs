//! Decides which nodes a survey asks, and in which order.
//!
//! To route requests, a client needs the RW and a few ROs. The RW's status lists the others, so it asks the RW first.
//!
//! Invariants:
//!
//! - A survey skips only nodes that cannot have succeeded the RW: non-voters, and voters that the RW has just heard
//!   from. It trusts the RW about the voters only if every other node that responds is attached in the same epoch.
//! - It skips no node if two clusters respond, or if none of the client's ROs does.

use std::collections::{HashMap, HashSet};

use headwater_protocol::status::{NodeStatus, Role};
use tokio::time::Instant;

use super::pin::mentioned_by;
use super::readers::Choice;
use super::{Reports, TOPOLOGY_AGE_MAX};

/// What a survey is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The status of every node.
    All,
    /// The RW and this client's ROs.
    Routing,
}

/// The nodes to ask next. An empty round ends the survey.
pub(super) enum Round {
    /// The node whose status should make most others unnecessary. The survey continues without it if it is slow.
    Lead(String),
    Nodes(Vec<String>),
}

/// What the client knew at the start of a survey.
pub(super) struct Plan {
    pub(super) scope: Scope,
    /// The RW, or else the first seed.
    pub(super) lead: Option<String>,
    /// The nodes that the client reads from, whatever their role.
    pub(super) named: Vec<String>,
    pub(super) non_voters: Vec<String>,
    pub(super) choice: Choice,
    /// Whether the client has no ROs yet.
    pub(super) is_first: bool,
}

impl Plan {
    /// `known` and `discovered` have not been asked yet. The former come first, because they may be other addresses of
    /// the latter, and the only ones that this client can reach.
    pub(super) fn next(&mut self, known: &[String], discovered: &[String], reports: &Reports) -> Round {
        if let Some(lead) = self.lead.take().filter(|_| self.scope == Scope::Routing) {
            return Round::Lead(lead);
        }
        let statuses = Vec::from_iter(reports.iter().flat_map(|(_, status)| status));
        let skipped = self.skipped(&statuses, reports);
        let needed = |addresses: &[String]| {
            Vec::from_iter(addresses.iter().filter(|address| !skipped.contains(&address[..])).cloned())
        };
        let known = needed(known);
        let discovered = needed(discovered);
        let is_mentioned =
            |address| statuses.iter().flat_map(|status| mentioned_by(status)).any(|it| it == address);
        if self.scope == Scope::Routing
            && current_rw(&statuses).is_none()
            && let Some(latest) = statuses.iter().max_by_key(|status| status.epoch)
            && let Some(rw) = latest.upstream.as_ref().filter(|rw| rw.connected)
            && (known.contains(&rw.address)
                || (discovered.contains(&rw.address)
                    && known.iter().all(|address| is_mentioned(&address[..]))))
        {
            return Round::Lead(rw.address.clone());
        }
        Round::Nodes(if known.is_empty() { discovered } else { known })
    }

    /// The nodes that need not be asked, given the responses so far.
    fn skipped<'a>(&'a self, statuses: &[&'a NodeStatus], reports: &Reports) -> HashSet<&'a str> {
        let clusters: HashSet<_> = statuses.iter().filter_map(|status| status.cluster_id).collect();
        if self.scope == Scope::All || clusters.len() > 1 {
            return HashSet::new();
        }
        let rw = current_rw(statuses);
        let mut ros: HashSet<&str> = self.non_voters.iter().map(String::as_str).collect();
        ros.retain(|ro| !statuses.iter().any(|status| is_voter(status, ro)));
        ros.extend(rw.iter().flat_map(|rw| mentioned_by(rw).filter(|ro| rw.hears_from(ro))));

        let mut readers = self.choice.best(ros.iter().copied());
        let is_other_ro =
            |status: &&NodeStatus| status.role == Role::Ro && !readers.contains(&&status.address[..]);
        if self.is_first && statuses.iter().any(is_other_ro) {
            // The seed was an RO too. A client that makes only a few requests should not pay for a third.
            readers.truncate(1);
        }
        let has_failed =
            |ro: &&str| reports.iter().any(|(node, status)| node.address == *ro && status.is_err());
        if readers.iter().all(has_failed) {
            return HashSet::new();
        }
        ros.retain(|ro| !readers.contains(ro) && !self.named.iter().any(|named| named == ro));
        if let Some(rw) = rw.filter(|rw| !statuses.iter().all(|status| agrees_with(status, rw))) {
            ros.retain(|ro| !is_voter(rw, ro));
        }
        ros
    }
}

/// The RW, unless another node knows of a later epoch.
fn current_rw<'a>(statuses: &[&'a NodeStatus]) -> Option<&'a NodeStatus> {
    let latest = statuses.iter().map(|status| status.epoch).max()?;
    statuses.iter().copied().find(|status| status.role == Role::Rw && status.epoch == latest)
}

fn agrees_with(status: &NodeStatus, rw: &NodeStatus) -> bool {
    status.epoch == rw.epoch && status.upstream.as_ref().map_or(status.role == Role::Rw, |rw| rw.connected)
}

/// Whether the node at `address` can become the RW, as far as `status` shows. Without a member list, any RO can.
fn is_voter(status: &NodeStatus, address: &str) -> bool {
    (status.role == Role::Rw && status.members.nodes.is_empty())
        || status.members.nodes.iter().any(|member| member.address == address)
        || status.upstream.as_ref().is_some_and(|rw| rw.address == address)
}

/// The non-voters that an RW has listed, each with the time since which none has.
///
/// They outlast a change of RW, so that a client does not connect to them all while they attach again.
#[derive(Default)]
pub(super) struct NonVoters(HashMap<String, Option<Instant>>);

impl NonVoters {
    pub(super) fn update(&mut self, statuses: &[&NodeStatus], now: Instant) {
        let rw = current_rw(statuses);
        for missing_since in self.0.values_mut() {
            missing_since.get_or_insert(now);
        }
        let attached = rw.iter().flat_map(|rw| mentioned_by(rw).filter(|ro| rw.hears_from(ro)));
        self.0.extend(attached.map(|ro| (ro.to_owned(), None)));
        self.0.retain(|ro, missing_since| {
            missing_since.is_none_or(|since| now < since + TOPOLOGY_AGE_MAX)
                && !statuses.iter().any(|status| is_voter(status, ro))
        });
    }

    pub(super) fn contains(&self, address: &str) -> bool {
        self.0.contains_key(address)
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests;
