//! Control commands for promotion and membership, sent as JSON on a client connection. See `docs/internals/failover.md`.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::annotations::Annotations;
use crate::clock::ClockRecord;
use crate::replication::{MemberList, Members};
use crate::{CommitChoice, Epoch, LastRecord, Lsn};

/// A promise to one promotion attempt. A node promises each epoch to at most one attempt (F5).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Pledge {
    /// The epoch to start. The node follows no earlier one.
    pub epoch: Epoch,
    /// The attempt's random id. It is only ever compared for equality with another attempt's.
    pub by: Uuid,
}

/// A control command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case")]
pub enum Order {
    /// To the RW: step down. Reject writes, flush and ship the log, close it, and serve no earlier epoch than
    /// this.
    StandDown(Pledge),
    /// To an RO: promise to follow no RW of an earlier epoch, and keep the current replication position.
    Pledge(Pledge),
    /// To an RO that has promised: become the RW of the promised epoch.
    Reign {
        /// The promise.
        pledge: Pledge,
        /// The previous RW assigned no later LSN, as far as is known (E2).
        handed_out: Lsn,
        /// The latest member list among the nodes that promised.
        members: Members,
        /// What the promotion adds to that list's annotations (F23).
        #[serde(default, skip_serializing_if = "Annotations::is_empty")]
        annotations: Annotations,
        /// The part of the lease wait that has already passed (E3).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        waited_ms: Option<u64>,
    },
    /// To an RO: the attempt was aborted before any node was promoted, so the previous promise applies again.
    /// A later request to promise this attempt is rejected.
    Release(Pledge),
    /// To an RO that follows the list's epoch: persist it. To the RW of an earlier epoch: it is superseded.
    Members(MemberList),
    /// To the RW: remove a member that will never return. If that takes a new epoch, it responds before that starts.
    Forget {
        /// Its name, address or id.
        node: String,
        /// The operator guarantees that the absent members are down, and accepts the loss of what only they have.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    /// To an RO: follow this RW.
    Follow {
        /// Its address.
        rw: String,
    },
    /// To the RW: its wall clock is right, so entries may expire by it (T5).
    ConfirmClock,
    /// To an RO: store the RW's trusted time (T5). The acknowledgement is the [`ClockRecord`] that the RO then has.
    ShareClock {
        /// The RW's record.
        record: ClockRecord,
    },
    /// To the RW: continue in a new epoch with this default commit mode (F21). It responds before that epoch starts.
    SetCommitMode {
        /// The new mode.
        mode: CommitChoice,
        /// The operator guarantees that the absent members elect no other RW (F25).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    /// To the RW: stop reporting the writes that promotions have lost (F23).
    AcknowledgeLoss {
        /// The latest such promotion that the operator has seen.
        epoch: Epoch,
    },
    /// To the RW: log an erasure record, and respond once that is committed (X1).
    Erase,
}

/// A node's acknowledgement of a control command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Obeyed {
    /// The last record that the node has received and keeps. From an RW that steps down, it gives the LSN at
    /// which the log will end.
    pub received: LastRecord,
}
