//! Finds the nodes whose users or cluster-wide settings differ.

use crate::status::{NodeStatus, Role};

const USERS: &str = "users";

impl NodeStatus {
    /// The names and values of the settings that this node should share with the others. `users` has a digest as its
    /// value.
    pub fn shared_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let users = self.health.users_digest.as_deref().map(|digest| (USERS, digest));
        let is_voter = self.role == Role::Rw || self.keeps_log;
        let settings = self.health.voter_settings.iter().filter(move |_| is_voter);
        users.into_iter().chain(settings.map(|(name, value)| (name.as_str(), value.as_str())))
    }
}

/// Describes how `node` differs from the RW. If the RW does not report a setting, the first node that does takes its place.
pub(super) fn differences(node: &NodeStatus, responding: &[&NodeStatus]) -> Option<String> {
    let mut references =
        Vec::from_iter(responding.iter().filter(|other| other.cluster_id == node.cluster_id));
    references.sort_by_key(|other| (other.role != Role::Rw, std::cmp::Reverse(other.epoch), &other.name));
    let describe = |(name, value): (&str, &str)| {
        let (other, expected) = references.iter().find_map(|other| {
            other.shared_settings().find(|(its, _)| *its == name).map(|(_, value)| (&other.name, value))
        })?;
        (value != expected).then(|| match name {
            USERS => format!("its users differ from those of {other}"),
            _ => format!("`{name}` is {value}, but {expected} on {other}"),
        })
    };
    let found = Vec::from_iter(node.shared_settings().filter_map(describe));
    (!found.is_empty()).then(|| found.join("; "))
}
