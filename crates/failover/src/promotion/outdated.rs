//! What the [floor](crate::floor) in etcd proves about a candidate (F22).

use headwater_protocol::Epoch;
use headwater_protocol::status::ElectionFloor;

use super::{Promise, Refusal};
use crate::quorum::Quorum;

/// What an election has read from etcd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Evidence {
    pub(super) floor: ElectionFloor,
    /// No later term has started.
    pub(super) latest: Epoch,
}

impl Evidence {
    /// Whether `candidate` lacks acknowledged writes. It is refused unless no node can have them any more, as after a
    /// rollback of all disks.
    pub(super) fn check(
        self,
        candidate: &Promise,
        quorum: &Quorum,
        promises: &[Promise],
    ) -> Result<bool, Refusal> {
        let floor = self.floor.position;
        if candidate.position() >= (floor.epoch, floor.lsn) {
            return Ok(false);
        }
        let promised = promises.iter().map(|promise| &promise.node);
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
