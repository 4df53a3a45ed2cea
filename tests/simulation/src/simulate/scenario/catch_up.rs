//! Notices whether the ROs that a commit needs are catching up. With a slow disk, that can take minutes (H6).

use headwater_protocol::Lsn;
use headwater_protocol::status::NodeStatus;

/// The progress of the ROs during one outage.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The commit LSN when an RW first responded. Later records do not count, so that an RW which keeps shipping and never
    /// commits still fails the liveness check.
    target: Option<Lsn>,
    /// How much of the log up to `target` enough ROs have received.
    reached: Lsn,
}

impl CatchUp {
    /// Returns whether the best `needed` ROs that are attached have come closer to the target.
    pub(super) fn has_advanced(&mut self, reports: &[NodeStatus], needed: usize) -> bool {
        let Some(rw) = reports.iter().max_by_key(|report| report.positions.visible) else { return false };
        let Some(committed) = rw.positions.visible else { return false };
        let target = *self.target.get_or_insert(committed);
        let mut received = Vec::from_iter(rw.replicas.iter().map(|ro| ro.received.min(target)));
        received.sort();
        let slowest_needed = received.into_iter().rev().take(needed).next_back();
        let earlier = self.reached;
        self.reached = earlier.max(slowest_needed.unwrap_or(earlier));
        self.reached > earlier && earlier > Lsn::ZERO
    }
}
