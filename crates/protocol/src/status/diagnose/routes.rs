//! Distinguishes a node that is down from one that only the observer cannot reach.

use crate::status::{NodeReport, Role};

impl NodeReport {
    /// Whether this RO proves that an RW serves, although that RW is not among the `responding` nodes.
    #[doc(hidden)]
    pub fn follows_unreached_rw(&self, responding: &[&NodeReport]) -> bool {
        // The epoch lease ends soon after the RW falls silent, even if the connection stays open.
        let Some(rw) = self.upstream.as_ref().filter(|rw| rw.connected && rw.lease_ms > 0) else {
            return false;
        };
        let contradicts = |other: &&NodeReport| {
            other.address == rw.address
                || other.epoch > self.epoch
                || (other.role == Role::Rw && other.epoch == self.epoch)
        };
        !responding.iter().any(contradicts)
    }
}

pub(super) fn follower_of_unreached_rw<'a>(responding: &[&'a NodeReport]) -> Option<&'a NodeReport> {
    responding.iter().copied().find(|ro| ro.follows_unreached_rw(responding))
}

/// Why the node at `address` should not be taken for down, although it has not responded.
pub(super) fn why_not_down(address: &str, responding: &[&NodeReport]) -> Option<String> {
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
    let is_attached = rw.replicas.iter().any(|ro| ro.address == address && ro.silent_ms <= super::LAG_MAX_MS);
    (is_attached && !is_absent).then(|| format!("it is attached to {}", rw.name))
}
