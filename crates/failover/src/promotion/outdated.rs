//! What the [floor](crate::floor) in etcd proves about a candidate (F22).

use headwater_protocol::Epoch;
use headwater_protocol::status::ElectionFloor;

use super::{Promise, Refusal, doubt};
use crate::quorum::Quorum;

/// What an election has read from etcd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Evidence {
    pub(super) floor: ElectionFloor,
    /// No later term has started.
    pub(super) latest: Epoch,
}

impl Evidence {
    /// Whether `candidate` may be outdated. It is refused unless no node can have more, as after a rollback of all disks.
    pub(super) fn check(
        self,
        candidate: &Promise,
        quorum: &Quorum,
        promises: &[Promise],
    ) -> Result<bool, Refusal> {
        let floor = self.floor.position;
        let reaches_floor = |promise: &Promise| promise.position() >= (floor.epoch, floor.lsn);
        let promised = promises.iter().map(|promise| &promise.node);
        if reaches_floor(candidate) {
            // The floor rises only for members that lag. A copy or a non-member can be far behind, and still reach it.
            let is_witness = |promise: &Promise| {
                reaches_floor(promise) && !promise.node.is_in_doubt(Epoch::MAX) && !promise.node.has_new_id()
            };
            if self.floor.is_final || quorum.fences() || promises.iter().any(is_witness) {
                return Ok(false);
            }
            let (node, absent) = (candidate.node.name.clone(), doubt::absent(quorum, promised));
            return if absent.is_empty() { Ok(true) } else { Err(Refusal::MayBeOutdated { node, absent }) };
        }
        if quorum.missing(promised.clone()).is_empty() && promised.into_iter().any(|node| node.id == floor.rw)
        {
            return Ok(true);
        }
        Err(Refusal::Outdated { node: candidate.node.name.clone(), epoch: floor.epoch, lsn: floor.lsn })
    }

    /// Whether a candidate that reaches the floor has every write: no RW has followed that of its last record, and it
    /// has that RW's final position, or `has_whole_log`.
    pub(super) fn proves_complete(self, candidate: &Promise, has_whole_log: bool) -> bool {
        let epoch = candidate.last.epoch;
        self.floor.position.epoch == epoch
            && self.latest < epoch.next_term()
            && (self.floor.is_final || has_whole_log)
    }
}
