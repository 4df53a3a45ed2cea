//! Shared between this workspace's crates, without any promise of stability.

mod election;
mod fallback;
mod forwarding;
mod receipts;
mod standby;
mod write_attempt;

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::election::{ElectionMethod, ElectionPermit, EtcdMembers};
pub use self::fallback::{RdmaFallback, verbs_reason, with_verbs_reason};
pub use self::forwarding::{Author, Hop};
pub use self::receipts::{
    erase_shard_name, id_used_by, operation_failed, shard_of_receipt, unguarded_fingerprint,
};
pub use self::standby::{Fabric, PROOF_REGION, RDMA_FALLBACK, STANDBY_MAX, WithStandby};
pub use self::write_attempt::WriteAttempt;
use crate::{Epoch, EpochStart, Lsn};

const UNKNOWN_PREFIX: &str = "unknown-";

/// For how long RWs have been running since the log reached some LSNs (T5). No wall clock affects it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObservedAges {
    /// The last epoch of the log to which the LSNs refer.
    pub epoch: EpochStart,
    /// Each is an LSN, and the least age in ms of the records up to it. The oldest comes first.
    pub marks: Vec<(Lsn, u64)>,
}

/// The word that records and checkpoints store: the epoch's lease in the lower half, and its id or 0 in the upper half.
pub fn stored_lease(start: &EpochStart) -> u64 {
    let id = start.id().map_or(0, NonZeroU32::get);
    u64::from(id) << u32::BITS | u64::from(start.lease_ms as u32)
}

/// Sets an epoch's lease and id from a result of [`stored_lease`].
pub fn with_stored_lease(start: EpochStart, word: u64) -> EpochStart {
    EpochStart { lease_ms: word, ..start }.with_id(NonZeroU32::new((word >> u32::BITS) as u32))
}

/// Stands in a member list for the address of `node`, which the list's holder does not know (F24).
///
/// It has no port, so programs of every release fail to connect to it, without a name lookup. They then treat the member
/// as unreachable. An empty address would instead read as "there is no previous RW to fence".
pub fn unknown_address(node: Uuid) -> String {
    format!("{UNKNOWN_PREFIX}{node}")
}

/// Whether `address` is a result of [`unknown_address`].
pub fn is_unknown_address(address: &str) -> bool {
    address.starts_with(UNKNOWN_PREFIX) && !address.contains(':')
}

/// An RW's record that some members have confirmed none of its writes after `lsn` (F17).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Absence {
    /// The RW's epoch. The record says nothing about a later one.
    pub epoch: Epoch,
    /// The end of the RW's log when it stopped counting them.
    pub lsn: Lsn,
    /// Their ids.
    pub nodes: Vec<Uuid>,
}

impl Absence {
    /// An absence with these fields.
    pub fn new(epoch: Epoch, lsn: Lsn, nodes: Vec<Uuid>) -> Absence {
        Absence { epoch, lsn, nodes }
    }
}
