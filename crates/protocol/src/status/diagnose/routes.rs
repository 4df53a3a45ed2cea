//! Distinguishes a node that is down from one that only the observer cannot reach.

use std::time::Duration;

use crate::status::{NodeStatus, Role};

/// The shortest silence after which an attached RO may be down.
const SILENCE_MIN: Duration = Duration::from_secs(1);

impl NodeStatus {
    /// Whether this RO proves that an RW serves, although that RW is not among the `responding` nodes.
    pub fn follows_unreached_rw(&self, responding: &[&NodeStatus]) -> bool {
        // The epoch lease ends soon after the RW falls silent, even if the connection stays open.
        let Some(rw) = self.upstream.as_ref().filter(|rw| rw.connected && rw.lease_ms > 0) else {
            return false;
        };
        let contradicts = |other: &&NodeStatus| {
            other.address == rw.address
                || other.epoch > self.epoch
                || (other.role == Role::Rw && other.epoch == self.epoch)
        };
        !responding.iter().any(contradicts)
    }

    /// Whether the RO at `address` is attached to this RW, and has reported to it recently.
    pub fn hears_from(&self, address: &str) -> bool {
        // An idle RO reports twice per lease.
        let lease = self.shared_settings().find(|(name, _)| *name == "lease");
        let lease = lease.and_then(|(_, value)| humantime::parse_duration(value).ok()).unwrap_or_default();
        let is_recent = |silent_ms| Duration::from_millis(silent_ms) <= lease.max(SILENCE_MIN);
        self.replicas.iter().any(|ro| ro.address == address && is_recent(ro.silent_ms))
    }
}

pub(super) fn follower_of_unreached_rw<'a>(responding: &[&'a NodeStatus]) -> Option<&'a NodeStatus> {
    responding.iter().copied().find(|ro| ro.follows_unreached_rw(responding))
}

/// Why the node at `address` should not be taken for down, although it has not responded.
pub(super) fn why_not_down(address: &str, responding: &[&NodeStatus]) -> Option<String> {
    if let Some(ro) = follower_of_unreached_rw(responding) {
        if ro.upstream.as_ref()?.address == address {
            return Some(format!("it is the RW, and {} is attached to it", ro.name));
        }
        let is_member = ro.members.nodes.iter().any(|member| member.address == address);
        return is_member
            .then(|| "only the RW knows its state, and this client cannot reach the RW either".into());
    }
    let rw = responding.iter().filter(|node| node.role == Role::Rw).max_by_key(|rw| rw.epoch)?;
    let is_absent = rw.tolerance.as_ref().is_some_and(|it| it.absent.iter().any(|absent| absent == address));
    (rw.hears_from(address) && !is_absent).then(|| format!("it is attached to {}", rw.name))
}
